//! Backups after the loss of all hosts, after a reverted disk or a recovery, and on a target that does not respond.

use std::fs;
use std::io::Read as _;
use std::net::TcpListener;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::{output, succeeded, text};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::{Process, TestDir, free_ports};
use kvorum_tests::requests::get;
use kvorum_tests::skip::program_or_skip;
use kvorum_tests::until::until;
use serde_json::Value;

const SAVED: &str = "saved and verified backup snapshot";

fn eventually(member: &Member, args: &[&str]) -> String {
    until(|| succeeded(&member.run_cli(args)))
}

#[tokio::test]
#[ignore = "slow tier"]
async fn target_and_recovery_key_bring_the_site_back() {
    let Some(minio) = program_or_skip("minio") else {
        return;
    };

    let [hosts, dir] = ["lost-hosts", "total-loss"].map(TestDir::new);
    let path = |name: &str| dir.path().join(name).display().to_string();
    let [s3_port, webhook_port] = free_ports();
    let endpoint = format!("http://127.0.0.1:{s3_port}");
    fs::create_dir_all(path("s3/bucket")).expect("writes");
    fs::write(path("secret"), "the secret key").expect("writes");
    let mut command = Command::new(minio);
    command.args([
        "server",
        &format!("--address=127.0.0.1:{s3_port}"),
        &path("s3"),
    ]);
    command.envs([
        ("MINIO_ROOT_USER", "kvorum"),
        ("MINIO_ROOT_PASSWORD", "the secret key"),
        ("MINIO_BROWSER", "off"),
        ("MINIO_UPDATE", "off"),
    ]);
    let _minio = Process::spawn(command, "minio");

    let cluster = Cluster::with_ca(&hosts, 3, &[]);
    let first = &cluster.members[0];
    let key = format!("--recovery-key={}", path("recovery.key"));
    let secret = format!("--from-file=backup-s3-secret-key={}", path("secret"));
    first.run_ok(&[
        "config",
        "set",
        "cluster-name=harbor",
        &format!("backup-s3-endpoint={endpoint}"),
        "backup-s3-access-key=kvorum",
        &secret,
    ]);
    first.run_ok(&["backup", "setup", "s3://bucket/kv", &key]);
    eventually(first, &["backup", "now"]);

    // All of this is later than the snapshot, and the removal replaces the cluster key.
    first.run_ok(&[
        "notify",
        "add",
        "ops",
        "--webhook",
        &format!("http://127.0.0.1:{webhook_port}/hook"),
    ]);
    eventually(first, &["member", "remove", "c"]);
    let app = first.issue(&dir.path().join("app"), "app", &["--all-keys"]);
    eventually(first, &["put", "greeting", "hello"]);
    let restore = |member: &Member, flag: &str| {
        let mut command =
            member.cli_with_settings(&["restore", "--from=s3://bucket/kv", &key, flag]);
        command.envs([
            ("AWS_ENDPOINT_URL", &*endpoint),
            ("AWS_ACCESS_KEY_ID", "kvorum"),
            ("AWS_SECRET_ACCESS_KEY", "the secret key"),
        ]);
        succeeded(&output(&mut command)).expect("the backups are intact")
    };
    let mut member = Member::with_ca(&dir, "new");
    until(|| {
        Some(restore(&member, "--dry-run"))
            .filter(|plan| plan.contains("revision 2 of"))
            .ok_or("not archived yet")
    });
    drop((cluster, hosts));

    // A drill leaves the target alone.
    let restored = restore(&member, "--bump-revision=1000");
    assert!(
        restored.contains("(harbor)") && restored.contains("restore-drill"),
        "{restored}"
    );
    member.start();
    let rpc = app
        .connect(member.address())
        .await
        .expect("the CA is the same");
    assert_eq!(
        rpc.call(get("greeting")).await.expect("is served").kvs[0].value,
        "hello"
    );
    until(|| {
        Some(text(&member.run_cli(&["backup", "list"])))
            .filter(|list| list.contains("paused in a restore drill"))
            .ok_or("no report")
    });

    member.run_ok(&["config", "unset", "restore-drill"]);
    member.wait_log(|line| line.contains(SAVED));
    assert_eq!(
        member
            .run_ok(&["backup", "list"])
            .matches("Restorable:")
            .count(),
        2
    );

    let webhook = TcpListener::bind(("127.0.0.1", webhook_port)).expect("is free");
    let _test = Process::spawn(member.cli(&["notify", "test", "ops"]), "notify test");
    let mut request = [0; 10];
    webhook
        .accept()
        .and_then(|(mut socket, _)| socket.read_exact(&mut request))
        .expect("a request");
    assert_eq!(&request, b"POST /hook");
}

#[test]
#[ignore = "slow tier: long"]
fn revert_and_recovery_start_new_timelines() {
    let dir = TestDir::new("timelines");
    let (keys, target) = (
        BackupKeys::new(&dir),
        dir.path().join("backups").display().to_string(),
    );
    fs::create_dir(&target).expect("writes");
    let mut member = Member::plain(&dir).flag(keys.member_flag());
    let flag = format!("--backup-target={target}");
    let run = |member: &mut Member, flags: &[&str], args: &[&[&str]]| {
        member.spawn_with(flags);
        member.wait_ready();
        args.iter().for_each(|args| drop(eventually(member, args)));
        member.stop();
    };
    run(&mut member, &[&flag], &[&["backup", "now"]]);

    let image = dir.path().join("image");
    succeeded(&output(
        Command::new("cp")
            .arg("-a")
            .args([&member.data_dir, &image]),
    ))
    .expect("copies");
    run(
        &mut member,
        &[&flag],
        &[&["put", "lost", "1"], &["backup", "now"]],
    );

    // The reverted member passes the target's revision before it reaches the target again.
    member.data_dir = image;
    run(
        &mut member,
        &[],
        &[&["put", "kept", "1"], &["put", "kept", "2"]],
    );
    run(&mut member, &[&flag], &[&["backup", "now"]]);

    let mut restored = Member::plain(&dir).named("restored");
    succeeded(&output(&mut restored.cli_with_settings(&[
        "restore",
        "--from",
        &target,
        &keys.recovery_flag(),
    ])))
    .expect("restores");
    restored.start();
    assert_eq!(restored.run_ok(&["get", "", "--prefix"]), "kept\n2\n");

    // A second voter that never starts costs the quorum.
    member.start();
    member.run_ok(&["member", "add", "lost", "--peer-urls=http://127.0.0.1:1"]);
    member.stop();
    member.run_ok(&["recover", "force-single", "--sole-survivor"]);
    member.spawn_with([&flag]);
    member.wait_log(|line| line.contains(SAVED));
    let list = member.run_ok(&["backup", "list"]);
    let timelines: Vec<_> = list
        .lines()
        .filter_map(|line| line.strip_suffix(')')?.rsplit_once("timeline "))
        .collect();
    assert_eq!(timelines.len(), 3, "{list}");
    assert!(
        member
            .run_ok(&["backup", "browse", "--timeline", timelines[2].1])
            .contains("lost")
    );

    // A revision from before the recovery is found without naming its timeline.
    let earlier = member.run_ok(&["backup", "browse", "--revision=3"]);
    assert!(earlier.contains("kept"), "{earlier}");
}

#[test]
#[ignore = "slow tier: long"]
fn revisions_before_the_first_snapshot_of_a_new_key_can_be_restored() {
    let dir = TestDir::new("new-key");
    let path = |name: &str| dir.path().join(name).display().to_string();
    let allowed = format!("--backup-allowed-paths={}", dir.path().display());
    let member = Member::with_ca(&dir, "a").flag(allowed).started();
    let (target, keys) = (path("backups"), ["old.key", "new.key"].map(path));
    member.run_ok(&["backup", "setup", &target, "--recovery-key", &keys[0]]);
    eventually(&member, &["backup", "now"]);
    let snapshots = || member.log().matches(SAVED).count();
    let earlier_snapshots = snapshots();

    let is_replaced = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let replaced = member.run_cli(&["backup", "setup", "--recovery-key", &keys[1]]);
            is_replaced.store(true, Ordering::Relaxed);
            succeeded(&replaced).expect("replaces the key");
        });
        while !is_replaced.load(Ordering::Relaxed) {
            member.run_ok(&["put", "key", "value"]);
        }
    });

    // The new key gets a snapshot without a request.
    until(|| {
        (snapshots() > earlier_snapshots)
            .then_some(())
            .ok_or("no new snapshot")
    });
    eventually(&member, &["backup", "now"]);
    let listed = member.run_ok(&["backup", "list", "--json"]);
    let listed: Value = serde_json::from_str(&listed).expect("is JSON");
    let [range] = &listed["ranges"].as_array().expect("has ranges")[..] else {
        panic!("the timeline does not continue: {listed}");
    };

    // This is the last revision that needs a snapshot of the old key.
    let mut snapshots = listed["snapshots"].as_array().into_iter().flatten();
    let first = &range["from_revision"];
    let later = snapshots.rfind(|snapshot| snapshot["revision"] != *first);
    let revision = later.expect("is listed")["revision"]
        .as_i64()
        .expect("a number")
        - 1;
    let point = format!("--revision={revision}");
    let source = ["restore", "--dry-run", "--from", &target, &point];
    member.run_ok(&[&source[..], &["--recovery-key", &keys[1]]].concat());
}

#[test]
#[ignore = "slow tier: long"]
fn replaced_recovery_key_loses_no_backup() {
    let dir = TestDir::new("replaced-key");
    let path = |name: &str| dir.path().join(name).display().to_string();
    let allowed = format!("--backup-allowed-paths={}", dir.path().display());
    let setup = |member: &Member, target: &str, key: &str| {
        succeeded(&member.run_cli(&[
            "backup",
            "setup",
            &path(target),
            "--recovery-key",
            &path(key),
        ]))
    };
    let restore = |name: &str, key: &str, point: &[&str]| {
        let member = Member::with_ca(&dir, name).flag(&allowed);
        let args = [
            "restore",
            "--from",
            &path("first"),
            "--recovery-key",
            &path(key),
        ];
        succeeded(&output(
            &mut member.cli_with_settings(&[&args, point].concat()),
        ))
        .expect("restores");
        member.started()
    };

    let mut member = Member::with_ca(&dir, "a").flag(&allowed).started();
    member.run_ok(&["put", "k", "old"]);
    setup(&member, "first", "1.key").expect("sets up");
    eventually(&member, &["backup", "now"]);
    setup(&member, "second", "2.key").expect("replaces");
    member.stop();

    // The former target still opens with its key. A drill writes nothing, so the next key takes effect only after it.
    let mut member = restore("drill", "1.key", &[]);
    let error = setup(&member, "first", "3.key").expect_err("is paused");
    assert!(error.contains("Keep any previous recovery key"), "{error}");
    member.run_ok(&["config", "unset", "restore-drill"]);
    member.run_ok(&["put", "k", "new"]);
    eventually(&member, &["backup", "now"]);
    member.stop();

    let member = restore("earlier", "3.key", &["--revision=2"]);
    assert_eq!(member.run_ok(&["get", "k"]), "k\nold\n");
}

#[test]
#[ignore = "slow tier"]
fn serves_while_the_share_does_not_respond() {
    let Some(_) = program_or_skip("unshare") else {
        return;
    };
    if fs::File::open("/dev/fuse").is_err() {
        return kvorum_tests::skip::skip("FUSE", "this user cannot open /dev/fuse");
    }

    // Every access to a FUSE mount without a server blocks, as on a hard NFS mount.
    let dir = TestDir::new("dead-share");
    let share = dir.path().join("share").display().to_string();
    fs::create_dir(&share).expect("writes");
    let mount = r#"exec 9<>/dev/fuse && mount -i -t fuse -o fd=9,rootmode=40000,user_id=0,group_id=0 dead "$0" && exec "$@""#;
    let member = Member::plain(&dir)
        .under(["unshare", "--mount", "sh", "-c", mount, &share])
        .flags([
            "--backup-target",
            &share,
            &BackupKeys::new(&dir).member_flag(),
        ])
        .started();

    member.run_ok(&["put", "k", "v"]);
    until(|| {
        Some(text(&member.run_cli(&["status"])))
            .filter(|status| status.contains("does not respond"))
            .ok_or("no report")
    });
}
