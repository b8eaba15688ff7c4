//! `kvorum demo`: the printed example works, and nothing is left running.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{Command, ExitStatus};

use kvorum_pki::local_socket;
use kvorum_tests::cli::{run_cli, text};
use kvorum_tests::process::{Process, TestDir, kvorum_bin, send_signal};
use kvorum_tests::until::until;
use rustix::process::Signal;

/// Starts the demo with a variable that would break a member. Returns it with the members' data directories.
fn start(dir: &TestDir) -> (Process, [PathBuf; 3]) {
    let mut command = Command::new("env");
    command.env("TMPDIR", dir.path());
    command.arg("KVORUM_CONFIG=/nonexistent");
    command.arg(kvorum_bin()).arg("demo");
    let demo = Process::spawn(command, "kvorum demo");
    demo.wait_log(|line| line.contains("Press Ctrl-C"));

    let mut entries = fs::read_dir(dir.path()).expect("the directory exists");
    let root = entries.next().expect("an entry").expect("readable").path();
    let mode = fs::metadata(&root).expect("exists").permissions().mode();
    assert_eq!(mode & 0o777, 0o700);
    (
        demo,
        ["demo-1", "demo-2", "demo-3"].map(|name| root.join(name)),
    )
}

/// Signals only the demo process. `Process::kill` and `Process::signal` would target its children.
fn stop(demo: &mut Process, signal: Signal) -> ExitStatus {
    send_signal(demo.pid(), signal).expect("the demo runs");
    demo.wait_exit()
}

#[test]
fn serves_sample_data_and_cleans_up() {
    let dir = TestDir::new("demo");
    let (mut demo, members) = start(&dir);
    demo.wait_log(|line| line.contains("http://127.0.0.1:") && line.contains("/setup#"));

    let example = demo.wait_log(|line| line.contains(" get "));
    let output = Command::new("sh").args(["-c", &example]).output();
    let output = text(&output.expect("the shell starts"));
    assert!(output.contains("/config/log-level\ninfo"), "{output}");

    until(|| {
        let keys = text(&run_cli(&members[2], &["get", "--prefix", "/services/"]));
        if keys.contains("/services/till/till-4") && keys.contains("/services/gateway/") {
            Ok(())
        } else {
            Err(keys)
        }
    });

    assert!(stop(&mut demo, Signal::TERM).success(), "{}", demo.log());
    assert_eq!(fs::read_dir(dir.path()).expect("exists").count(), 0);
}

#[test]
fn members_exit_when_demo_is_killed() {
    let dir = TestDir::new("demo-killed");
    let (mut demo, members) = start(&dir);
    let running = || {
        let sockets = members
            .iter()
            .map(|member| local_socket::connect(member, "admin.sock"));
        sockets.filter(Result::is_ok).count()
    };
    assert_eq!(running(), 3);

    stop(&mut demo, Signal::KILL);
    until(|| match running() {
        0 => Ok(()),
        count => Err(format!("{count} members are running")),
    });
}
