//! kvorum as a drop-in replacement for etcd: its flags, configuration files, data directory and runbooks.
//!
//! This file has the helpers and the tests of `kvorum migrate import` and `kvorum migrate shadow`. Start with `takeover`.

mod config_files;
mod data_dir;
mod flag_values;
mod limits;
mod members;
mod scripts;
mod takeover;

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read as _};
use std::net::TcpListener;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::etcdserverpb::alarm_request::AlarmAction;
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, kvorum_bin};
use kvorum_tests::reference;
use kvorum_tests::rpc::Rpc;
use kvorum_tests::until::until;
use rustix::process::{Pid, Signal, kill_process};

use crate::snapshot::content::{hash_kv, leases, range_all, write_mixed};
use crate::support::compare::{op, put, txn};

/// Creates a symlink named `etcd` to the kvorum binary.
fn link_as_etcd(dir: &TestDir) -> PathBuf {
    let link = dir.path().join("bin-etcd").join("etcd");
    std::fs::create_dir_all(link.parent().expect("a parent directory"))
        .expect("the link has a parent");
    symlink(kvorum_bin(), &link).expect("linked");
    link
}

/// Returns the flags in the help text with their default values.
fn flags(program: &Path) -> BTreeMap<String, String> {
    let output = Command::new(program).arg("--help").output();
    let output = output.expect("the binary starts").stdout;
    let text = String::from_utf8(output).expect("UTF-8");
    let lines = text.lines().filter_map(|line| line.strip_prefix("  --"));
    let lines =
        lines.filter(|line| !line.starts_with("config-file") && !line.starts_with("version"));
    lines
        .map(|line| {
            let (name, default) = line.split_once(' ').unwrap_or((line, ""));
            (name.to_owned(), default.trim_matches('\'').to_owned())
        })
        .collect()
}

#[test]
#[ignore = "slow tier: long"]
fn accepts_all_etcd_flags() {
    let Some(etcd) = reference::etcd() else {
        return;
    };

    let dir = TestDir::new("etcd-flags");
    let program = link_as_etcd(&dir);
    let theirs = flags(&etcd);
    let ours = flags(&program);
    assert!(theirs.len() > 60, "{theirs:?}");

    for (name, default) in theirs {
        // The version is printed only if all preceding flags were accepted.
        let known = Command::new(&program)
            .arg(format!("--{name}="))
            .arg("--version")
            .output();
        assert!(known.expect("the binary starts").status.success(), "{name}");

        let same = ours.get(&name);
        // Boolean flags have no default in the help text.
        let is_same = same.is_none_or(|ours| *ours == default || default.is_empty());
        assert!(
            is_same,
            "{name}: etcd's default is {default:?}, ours is {same:?}"
        );
    }
}

async fn content(server: &Member) -> impl PartialEq + std::fmt::Debug + use<> {
    let rpc = server.rpc().await;
    let (revision, pairs) = range_all(&rpc, 0).await;
    (hash_kv(&rpc, revision).await, leases(&rpc).await, pairs)
}

/// Runs a `kvorum` command that must succeed and returns its output.
fn run(args: &[&str]) -> String {
    let output = Command::new(kvorum_bin())
        .args(args)
        .output()
        .expect("the binary starts");
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{args:?}: {printed}{errors}");
    printed
}

/// Writes until the server rejects a request. Returns the last acknowledged value of each key.
async fn write_until_rejected(url: String, writer: usize) -> BTreeMap<String, String> {
    let rpc = Rpc::connect(&url).await.expect("the server is ready");
    let mut acknowledged = BTreeMap::new();
    for number in 0.. {
        let key = format!("w{writer}/{}", number % 40);
        let value = number.to_string();
        let written = match number % 10 {
            // Together these exceed the transaction limit, and a single range request deletes them.
            3 | 6 => {
                let keys = (0..100).map(|n| format!("many/{writer}/{}{n:02}", number % 10));
                let puts = keys.map(|key| op(put(&key, "1"))).collect();
                rpc.call(txn(puts)).await.map(drop)
            }
            9 => {
                let all = pb::DeleteRangeRequest {
                    key: format!("many/{writer}/").into(),
                    range_end: format!("many/{writer}0").into(),
                    ..Default::default()
                };
                rpc.call(all).await.map(drop)
            }
            _ => rpc.call(put(&key, &value)).await.map(drop),
        };
        match written {
            Ok(()) if matches!(number % 10, 3 | 6 | 9) => {}
            Ok(()) => drop(acknowledged.insert(key, value)),
            Err(_) => break,
        }

        // Throttle, so that an etcd target can keep up.
        tokio::time::sleep(Duration::from_millis(5)).await;
    }

    acknowledged
}

/// Revokes a lease with more keys than the transaction limit, interleaved with unleased keys. Also leaves a lease
/// without keys.
async fn revoke_large_lease(server: &Member) {
    let rpc = server.rpc().await;
    let id = 4711;

    // With ID 0, the server chooses the ID.
    for id in [id, 0] {
        let grant = pb::LeaseGrantRequest { id, ttl: 5000 };
        rpc.call(grant).await.expect("grant");
    }

    for number in 0..400 {
        let leased = pb::PutRequest {
            lease: if number % 2 == 0 { id } else { 0 },
            ..put(&format!("leased/{number:03}"), "1")
        };
        rpc.call(leased).await.expect("put");
    }

    let revoke = pb::LeaseRevokeRequest { id };
    rpc.call(revoke).await.expect("revoked");
}

/// Starts a cut-over while another `shadow` process is running, which it must wait for. Returns its output.
fn cut_over_after_other_shadow(args: &[String]) -> String {
    let start = |extra_args: &[&str]| {
        let mut command = Command::new(kvorum_bin());
        command.args(args).args(extra_args).stdout(Stdio::piped());
        command
            .stderr(Stdio::piped())
            .spawn()
            .expect("the binary starts")
    };
    let line = |from: &mut dyn BufRead| {
        let mut line = String::new();
        from.read_line(&mut line).expect("valid UTF-8");
        line
    };

    let mut first = start(&[]);
    let mut printed = BufReader::new(first.stdout.take().expect("piped"));
    assert!(line(&mut printed).contains("identical"));

    let mut second = start(&["--cut-over", "--", "true"]);
    let mut errors = BufReader::new(second.stderr.take().expect("piped"));
    assert!(line(&mut errors).contains("waiting for its lock to expire"));

    kill_process(Pid::from_child(&first), Signal::INT).expect("the process is running");
    first.wait().expect("the process exits");
    let moved = second.wait_with_output().expect("the process exits");
    let mut stderr = String::new();
    errors.read_to_string(&mut stderr).expect("valid UTF-8");
    assert!(moved.status.success(), "{stderr}");
    String::from_utf8_lossy(&moved.stdout).into_owned()
}

/// Cuts over from `source` to `target` under load. `direction` is `--from` or `--to`.
async fn cut_over_under_load(source: &Member, target: &Member, direction: &str) {
    let (other, own) = match direction {
        "--from" => (source.url(), target.url()),
        _ => (target.url(), source.url()),
    };
    revoke_large_lease(source).await;

    let writers: Vec<_> = (0..3)
        .map(|writer| tokio::spawn(write_until_rejected(source.url(), writer)))
        .collect();
    let args = ["migrate", "shadow", direction, &other, "--endpoints", &own].map(str::to_owned);
    let cut_over = tokio::task::spawn_blocking(move || cut_over_after_other_shadow(&args));
    let printed = cut_over.await.expect("the cut-over succeeds");
    assert!(printed.contains("moved at revision"), "{printed}");

    let rpc = target.rpc().await;
    let (_, pairs) = range_all(&rpc, 0).await;
    for writer in writers {
        for (key, value) in writer.await.expect("the writer finishes") {
            let found = pairs.iter().find(|kv| kv.key == key.as_bytes());
            assert_eq!(
                found.map(|kv| &kv.value[..]),
                Some(value.as_bytes()),
                "{key}"
            );
        }
    }

    assert_eq!(content(target).await, content(source).await);
    rpc.call(put("after", "1"))
        .await
        .expect("the target accepts writes");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow tier: long"]
async fn cut_over_and_rollback_lose_no_writes() {
    let (Some(etcd), Some(etcdutl)) = (reference::etcd(), reference::etcdutl()) else {
        return;
    };

    let [first, second, third] =
        ["one", "two", "three"].map(|name| TestDir::new(&format!("move-{name}")));
    let program = link_as_etcd(&first);
    let old = Member::etcd(&etcd, &first)
        .flag("--unsafe-no-fsync")
        .started();
    write_mixed(&old.rpc().await).await;

    let path = |dir: &TestDir, name: &str| dir.path().join(name).display().to_string();
    run(&[
        "migrate",
        "import",
        &old.url(),
        "--data-dir",
        &path(&second, "etcd"),
    ]);
    let new = Member::etcd(&program, &second).started();
    cut_over_under_load(&old, &new, "--from").await;

    let snapshot = path(&third, "snapshot");
    let data = path(&third, "etcd");
    run(&[
        "ctl",
        "--endpoints",
        &new.url(),
        "snapshot",
        "save",
        &snapshot,
    ]);
    crate::snapshot::run_tool(
        &etcdutl,
        &["snapshot", "restore", &snapshot, "--data-dir", &data],
    );
    let rolled_back = Member::etcd(&etcd, &third)
        .flag("--unsafe-no-fsync")
        .started();
    cut_over_under_load(&new, &rolled_back, "--to").await;
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn shadow_reports_differing_key() {
    let Some(etcd) = reference::etcd() else {
        return;
    };

    let first = TestDir::new("differ-1");
    let second = TestDir::new("differ-2");
    let source = Member::etcd(&etcd, &first)
        .flag("--unsafe-no-fsync")
        .started();
    let target = Member::etcd(&link_as_etcd(&second), &second).started();
    for (server, value) in [(&source, "right"), (&target, "wrong")] {
        let rpc = server.rpc().await;
        for number in 0..2000 {
            let value = if number == 1500 { value } else { "same" };
            rpc.call(put(&format!("key{number:04}"), value))
                .await
                .expect("put");
        }
    }

    let args = [
        "migrate",
        "shadow",
        "--from",
        &source.url(),
        "--endpoints",
        &target.url(),
    ];
    let output = Command::new(kvorum_bin())
        .args(args)
        .output()
        .expect("the binary starts");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        errors.contains("differ at revision 2001: key \"key1500\""),
        "{errors}"
    );
}

#[tokio::test]
async fn failed_cut_over_preserves_alarms() {
    let first = TestDir::new("alarm-1");
    let second = TestDir::new("alarm-2");
    let source = Member::etcd(&link_as_etcd(&first), &first).started();
    let target = Member::etcd(&link_as_etcd(&second), &second).started();
    let rpc = source.rpc().await;
    let alarm = async |action: AlarmAction| {
        let request = pb::AlarmRequest {
            action: action.into(),
            member_id: 1,
            alarm: pb::AlarmType::Corrupt.into(),
        };
        rpc.call(request).await.expect("alarm").alarms
    };

    for is_raised in [false, true] {
        if is_raised {
            alarm(AlarmAction::Activate).await;
        }

        let from = source.url();
        let to = target.url();
        let output = Command::new(kvorum_bin())
            .args([
                "migrate",
                "shadow",
                "--from",
                &from,
                "--endpoints",
                &to,
                "--cut-over",
            ])
            .args(["--", "false"])
            .output()
            .expect("the binary starts");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(errors.contains("cutover failed"), "{errors}");
        assert_eq!(alarm(AlarmAction::Get).await.len(), usize::from(is_raised));
    }
}

#[tokio::test]
async fn rejects_cut_over_with_shorter_lease() {
    let first = TestDir::new("lease-1");
    let second = TestDir::new("lease-2");
    let source = Member::etcd(&link_as_etcd(&first), &first).started();
    let target = Member::etcd(&link_as_etcd(&second), &second).started();
    for (server, ttl) in [(&source, 3600), (&target, 100)] {
        let rpc = server.rpc().await;
        let grant = pb::LeaseGrantRequest { id: 4711, ttl };
        rpc.call(grant).await.expect("grant");
        let leased = pb::PutRequest {
            lease: 4711,
            ..put("leased", "1")
        };
        rpc.call(leased).await.expect("put");
    }

    let from = source.url();
    let to = target.url();
    let output = Command::new(kvorum_bin())
        .args([
            "migrate",
            "shadow",
            "--from",
            &from,
            "--endpoints",
            &to,
            "--cut-over",
        ])
        .args(["--", "true"])
        .output()
        .expect("the binary starts");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{errors}");
    assert!(
        errors.contains("lease 1267 has a TTL of 3600 s"),
        "{errors}"
    );
}

#[test]
fn rejects_data_dir_of_killed_import() {
    let dir = TestDir::new("killed-import");
    let data = dir.path().join("data");

    // Accepts the connection, and sends nothing.
    let unresponsive = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", unresponsive.local_addr().expect("an address"));
    let mut import = Command::new(kvorum_bin())
        .args(["migrate", "import", &url, "--data-dir"])
        .arg(&data)
        .stderr(Stdio::null())
        .spawn()
        .expect("the binary starts");
    until(|| data.join("restoring").metadata());
    import.kill().expect("the process is running");
    import.wait().expect("the process exits");

    let (status, log) = Member::plain(&dir).in_dir(data).start_failing();
    assert_eq!(status.code(), Some(3), "{log}");
    assert!(log.contains("import into"), "{log}");
}
