//! `kvorum keys export --follow`: a folder that follows its keys.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use kvorum_tests::cli::{Host, output, succeeded, text};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::{Process, TestDir, kvorum_bin};
use kvorum_tests::skip::can_unshare_or_skip;
use kvorum_tests::until::until;
use rustix::process::Signal;

use super::doubts::run;
use super::files::{printed_undo, run_as_printed, write};

pub(super) const FOLLOW: [&str; 5] = ["keys", "export", "/f/", "--follow", "--out-dir=out"];

pub(super) fn follow_command(member: &Member, flags: &[&str]) -> Command {
    let mut command = member.cli(&[&FOLLOW, flags].concat());
    command.current_dir(member.dir().path());
    command
}

/// Starts an exporter of `/f/` to the directory `out`.
pub(super) fn follow(member: &Member, flags: &[&str]) -> Process {
    Process::spawn(follow_command(member, flags), "exporter")
}

/// Returns the path and text of each file but the exporter's marker.
pub(super) fn files(dir: &Path) -> io::Result<BTreeMap<String, String>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().display().to_string();
        if entry.file_type()?.is_dir() {
            let below = files(&entry.path())?.into_iter();
            found.extend(below.map(|(path, text)| (format!("{name}/{path}"), text)));
        } else if name != ".kvorum-export" {
            found.insert(name, fs::read_to_string(entry.path())?);
        }
    }
    Ok(found)
}

/// Returns the files of `out` as `PATH=TEXT`, separated by spaces.
pub(super) fn exported(dir: &TestDir) -> String {
    let files = match files(&dir.path().join("out")) {
        Ok(files) => files,
        // An update is in progress, or none has been made yet.
        Err(error) => return error.to_string(),
    };
    Vec::from_iter(files.iter().map(|(path, text)| format!("{path}={text}"))).join(" ")
}

#[track_caller]
pub(super) fn wait_for(expected: &str, read: impl Fn() -> String) {
    until(|| match read() {
        found if found == expected => Ok(()),
        found => Err(format!("expected {expected:?}, found {found:?}")),
    });
}

pub(super) fn read(dir: &TestDir, name: &str) -> String {
    fs::read_to_string(dir.path().join(name)).unwrap_or_default()
}

pub(super) fn wait_log(exporter: &Process, part: &str) {
    exporter.wait_log(|line| line.contains(part));
}

/// Sends SIGTERM, and returns the exit code.
pub(super) fn terminate(mut process: Process) -> Option<i32> {
    process.signal(Signal::TERM);
    process.wait_exit().code()
}

#[tokio::test]
async fn two_exporters_switch_once_per_good_deployment_while_the_leader_is_killed() {
    let dir = TestDir::new("exporter-acceptance");
    let mut cluster = Cluster::with_ca(&dir, 3, &[]);
    let leader = cluster.leader().await;
    let survivor = (leader + 1) % 3;
    let application = cluster.members[leader].issue(
        &dir.path().join("web"),
        "web",
        &["--prefix=/f/", "--read-only"],
    );
    let deploy = |cluster: &Cluster, version: &str| {
        write(&dir, "config/main.conf", version);
        write(&dir, "config/sites/shop.conf", version);
        let line = "keys import config --prefix /f/ --prune --yes";
        printed_undo(&until(|| run(&cluster.members[survivor], line)))
    };
    deploy(&cluster, "1");

    // Both start on the leader.
    let mut urls = cluster.urls();
    urls.rotate_left(leader);
    let hosts = ["one", "two"];
    let exporters = hosts.map(|host| {
        let mut command = Host::LOCAL.kvorum(&["keys", "export", "/f/", "--follow"]);
        command.current_dir(dir.path()).args(application.flags());
        command.args(["--out-dir", host, "--endpoints", &urls.join(",")]);
        command.arg(r#"--check=! grep -r broken "$KVORUM_DIR""#);
        command.arg(r#"--exec=cd "$KVORUM_DIR" && cmp main.conf sites/shop.conf && cat main.conf >>"$KVORUM_DIR.reloads""#);
        Process::spawn(command, host)
    });
    let wait_for_reloads = |versions: &str| {
        for host in hosts {
            wait_for(versions, || read(&dir, &format!("{host}.reloads")));
        }
    };
    wait_for_reloads("1");

    let is_done = Arc::new(AtomicBool::new(false));
    let readers = hosts.map(|host| {
        let (path, is_done) = (dir.path().join(host), Arc::clone(&is_done));
        thread::spawn(move || {
            while !is_done.load(Ordering::Relaxed) {
                for name in ["main.conf", "sites/shop.conf"] {
                    let text = fs::read_to_string(path.join(name)).expect("the file exists");
                    assert!(["1", "2", "3"].contains(&&*text), "{name} has {text:?}");
                }
                thread::yield_now();
            }
        })
    });

    deploy(&cluster, "2");
    cluster.kill(leader);
    cluster.leader_other_than(leader).await;
    wait_for_reloads("12");

    let undo = deploy(&cluster, "broken");
    for exporter in &exporters {
        wait_log(exporter, "--check failed");
    }
    run_as_printed(&undo).expect("rolls back");
    for exporter in &exporters {
        wait_log(exporter, "up to date");
    }

    let undo = deploy(&cluster, "3");
    wait_for_reloads("123");
    run_as_printed(&undo).expect("rolls back");
    wait_for_reloads("1232");

    is_done.store(true, Ordering::Relaxed);
    for reader in readers {
        reader.join().expect("sees only whole and checked files");
    }
    assert_eq!(exporters.map(terminate), [Some(0); 2]);
}

#[test]
fn each_read_of_masked_values_is_audited_before_it_becomes_a_file() {
    let dir = TestDir::new("exporter-audit");
    let member = Member::with_ca(&dir, "a").started();
    let flags = ["--prefix=/f/", "--read-only"];
    let application = member.issue(&dir.path().join("web"), "web", &flags);
    member.run_ok(&["config", "set", r#"masked-prefixes=["/f/secret"]"#]);
    member.run_ok(&["put", "/f/plain", "1"]);

    let start = || {
        let mut command = Host::LOCAL.kvorum(&FOLLOW);
        command.current_dir(dir.path()).args(application.flags());
        command.args(["--endpoints", &member.url()]);
        Process::spawn(command, "exporter")
    };
    let audited = || {
        let events = member.run_ok(&["events"]);
        let lines = events
            .lines()
            .filter(|line| line.contains("by a file exporter"));
        lines.filter(|line| line.contains("web")).count()
    };

    let exporter = start();
    wait_for("plain=1", || exported(&dir));
    assert_eq!(audited(), 0);

    for (key, value, files, events) in [
        ("/f/secret", "1", "plain=1 secret=1", 1),
        ("/f/plain", "2", "plain=2 secret=1", 1),
        ("/f/secret", "2", "plain=2 secret=2", 2),
    ] {
        member.run_ok(&["put", key, value]);
        wait_for(files, || exported(&dir));
        assert_eq!(audited(), events, "{files}");
    }

    terminate(exporter);
    wait_log(&start(), "up to date");
    assert_eq!(audited(), 3);
}

#[test]
fn invalid_selection_is_a_usage_error_so_that_systemd_gives_up() {
    let dir = TestDir::new("exporter-usage");
    for selection in [&[""][..], &["/f"], &["/f/", "--exclude=a"]] {
        let mut command = Host::LOCAL.kvorum(&["keys", "export", "--follow", "--out-dir=out"]);
        command.current_dir(dir.path()).arg("--data-dir=none");

        let result = output(command.args(selection));
        assert_eq!(result.status.code(), Some(2), "{}", text(&result));
    }
}

#[test]
fn keys_that_cannot_be_files_are_skipped() {
    let dir = TestDir::new("exporter-names");
    let member = Member::plain(&dir).started();
    let (long, deep) = ("x".repeat(256), "x/".repeat(600) + "x");
    let skipped = ["../escape", "/absolute", "end/", ".env", "db", &long, &deep];
    for name in skipped
        .iter()
        .chain(&["db/pool", "$(touch ran)", "tls/key"])
    {
        member.run_ok(&["put", &format!("/f/{name}"), "1"]);
    }

    let exporter = follow(&member, &["--exclude=/f/tls", "--exec=true"]);
    wait_for("$(touch ran)=1 db/pool=1", || exported(&dir));
    for name in skipped {
        wait_log(&exporter, &format!("skipped /f/{name} "));
    }

    member.run_ok(&["del", "/f/db/pool"]);
    wait_for("$(touch ran)=1 db=1", || exported(&dir));
    assert!(!dir.path().join("escape").exists() && !dir.path().join("ran").exists());

    member.run_ok(&["del", "--prefix", "/f/"]);
    wait_for("", || exported(&dir));
}

#[test]
fn only_changed_files_are_written_and_only_for_their_owner() {
    let dir = TestDir::new("exporter-files");
    let member = Member::plain(&dir).started();
    let metadata = |name: &str| fs::metadata(dir.path().join(name)).expect("exists");
    let modes = || ["out", "out/sub", "out/sub/b"].map(|name| metadata(name).mode() & 0o777);
    member.run_ok(&["put", "/f/a", "1"]);
    member.run_ok(&["put", "/f/sub/b", "1"]);

    let exporter = follow(&member, &[]);
    wait_for("a=1 sub/b=1", || exported(&dir));
    assert_eq!(modes(), [0o700, 0o700, 0o600]);

    let unchanged = metadata("out/sub/b").ino();
    member.run_ok(&["put", "/f/a", "2"]);
    wait_for("a=2 sub/b=1", || exported(&dir));
    assert_eq!(metadata("out/sub/b").ino(), unchanged);

    write(&dir, "out/sub/b", "edited");
    write(&dir, "out/stray", "1");
    member.run_ok(&["put", "/f/a", "3"]);
    wait_for("a=3 sub/b=1", || exported(&dir));
    assert_eq!(terminate(exporter), Some(0));

    wait_log(&follow(&member, &["--mode=640"]), "switched");
    assert_eq!(modes(), [0o750, 0o750, 0o640]);
}

#[test]
fn foreign_directory_is_never_replaced() {
    let dir = TestDir::new("exporter-foreign");
    let member = Member::plain(&dir).started();
    let out = dir.path().join("out");
    let assert_rejected = |flags: &[&str], reason: &str| {
        let error = succeeded(&output(&mut follow_command(&member, flags))).expect_err(reason);
        assert!(error.contains(reason), "{error}");
    };
    member.run_ok(&["put", "/f/a", "1"]);

    assert_rejected(&["--exclude=a"], "specify the whole key");
    assert_rejected(&["--mode=666"], "only the owner");
    assert_rejected(&["--revision=2"], "cannot be used with");
    symlink(".", &out).expect("links");
    assert_rejected(&[], "it is a link");
    fs::remove_file(&out).expect("removes");

    // The systemd unit passes empty commands if none are set.
    let mut exporter = follow(&member, &["--check=", "--exec="]);
    wait_log(&exporter, "switched");
    assert_rejected(&[], "another exporter is running");

    fs::remove_dir_all(&out).expect("removes");
    write(&dir, "out/mine", "1");
    member.run_ok(&["put", "/f/a", "2"]);
    wait_log(&exporter, "was not created by --follow");
    assert_eq!(exporter.wait_exit().code(), Some(7));
    assert_rejected(&[], "was not created by --follow");
    assert_eq!(exported(&dir), "mine=1");
}

#[test]
fn failed_command_is_repeated_after_a_restart_without_a_cluster() {
    let dir = TestDir::new("exporter-exec");
    let mut member = Member::plain(&dir).started();
    let exec = ["--exec=test -e works && cat out/a >>reloads"];
    member.run_ok(&["put", "/f/a", "1"]);

    let mut exporter = follow(&member, &exec);
    wait_log(&exporter, "--exec failed");
    member.run_ok(&["put", "/f/a", "2"]);
    wait_for("a=2", || exported(&dir));
    exporter.kill();
    member.stop();

    let exporter = follow(&member, &exec);
    wait_log(&exporter, "--exec failed");
    write(&dir, "works", "");
    wait_log(&exporter, "--exec succeeded");
    assert_eq!(exported(&dir), "a=2");

    member.start();
    wait_log(&exporter, "up to date");
    assert_eq!(terminate(exporter), Some(0));
    wait_log(&follow(&member, &exec), "up to date");
    assert_eq!(read(&dir, "reloads"), "2");
}

#[test]
fn following_resumes_after_a_compaction_and_on_a_new_cluster() {
    let dir = TestDir::new("exporter-resume");
    let mut member = Member::plain(&dir).started();
    member.run_ok(&["put", "/f/a", "1"]);
    member.run_ok(&["put", "/f/b", "1"]);
    let exporter = follow(&member, &[]);
    wait_for("a=1 b=1", || exported(&dir));

    exporter.signal(Signal::STOP);
    member.kill();
    member.start();
    for line in ["del /f/b", "put /f/c 1", "put /other 1", "compaction 6"] {
        run(&member, line).expect(line);
    }
    exporter.signal(Signal::CONT);
    wait_for("a=1 c=1", || exported(&dir));

    member.kill();
    fs::remove_dir_all(&member.data_dir).expect("removes");
    member.start();
    member.run_ok(&["put", "/f/a", "new"]);
    wait_for("a=new", || exported(&dir));
}

#[test]
fn revoked_exporter_gets_no_changes_until_its_certificate_is_replaced() {
    let dir = TestDir::new("exporter-revoked");
    let member = Member::with_ca(&dir, "a").started();
    member.wait_for_ca();
    let access = ["--prefix=/f/", "--read-only"];
    let tls = dir.path().join("tls");
    let application = member.issue(&tls, "web", &access);
    member.run_ok(&["put", "/f/a", "1"]);

    let mut command = Host::LOCAL.kvorum(&FOLLOW);
    command.args(["--endpoints", &member.url()]);
    command.args(application.flags()).current_dir(dir.path());
    let exporter = Process::spawn(command, "exporter");
    wait_for("a=1", || exported(&dir));

    member.run_ok(&["app", "remove", "web"]);
    member.run_ok(&["put", "/f/a", "2"]);
    wait_log(&exporter, "failed to read the keys");
    assert_eq!(exported(&dir), "a=1");

    fs::remove_dir_all(&tls).expect("removes");
    member.issue(&tls, "web", &access);
    wait_for("a=2", || exported(&dir));
}

#[test]
fn files_survive_a_full_disk() {
    if !can_unshare_or_skip("mount namespaces", "-rm") {
        return;
    }
    let dir = TestDir::new("exporter-full");
    let member = Member::plain(&dir).started();
    member.run_ok(&["put", "/f/a", "1"]);

    let script = r#"mkdir disk && mount -t tmpfs -o size=64k none disk && cd disk && exec "$@""#;
    let mut command = Host::LOCAL.command("unshare");
    command.args(["-rm", "sh", "-c", script, "sh"]);
    command.arg(kvorum_bin()).args(FOLLOW).arg("--data-dir");
    command.arg(&member.data_dir).current_dir(dir.path());
    let exporter = Process::spawn(command, "exporter");
    wait_log(&exporter, "switched");

    let disk = Path::new("/proc").join(format!("{}/cwd", exporter.pid()));
    let value = || fs::read_to_string(disk.join("out/a")).expect("the file stays");
    fs::write(disk.join("filler"), [0; 64 * 1024]).expect_err("fills the disk");
    member.run_ok(&["put", "/f/a", "2"]);
    wait_log(&exporter, "No space left");
    assert_eq!(value(), "1");

    fs::remove_file(disk.join("filler")).expect("removes");
    wait_for("2", value);
}

#[test]
fn commands_that_wait_end_on_sigterm_as_pid_1() {
    if !can_unshare_or_skip("PID namespaces", "-rpf") {
        return;
    }
    let dir = TestDir::new("pid-1");
    let member = Member::plain(&dir).started();
    member.run_ok(&["put", "/f/a", "1"]);
    let granted = text(&member.run_cli(&["lease", "grant", "600"]));
    let keep_alive = [
        "lease",
        "keep-alive",
        granted.split(' ').nth(1).expect("an ID"),
    ];
    let export = [&FOLLOW[..], &["--exec=echo reloading; exec sleep 600"]].concat();

    // Those that clean up first report success.
    for (args, started, code) in [
        (&["watch", "/f/a", "--rev=1"][..], "PUT", 143),
        (&keep_alive[..], "keepalived", 143),
        (&["logs", "--follow"][..], "", 143),
        (&["lock", "/lock"][..], "/lock/", 0),
        (&export[..], "reloading", 0),
    ] {
        let mut command = Host::LOCAL.command("unshare");
        command.arg("-rpf").arg(kvorum_bin()).args(args);
        command.arg("--data-dir").arg(&member.data_dir);
        command.current_dir(dir.path());

        let process = Process::spawn(command, args[0]);
        wait_log(&process, started);
        assert_eq!(terminate(process), Some(code), "{args:?}");
    }
}
