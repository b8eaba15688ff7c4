//! Output and exit codes of the binary.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Output, Stdio};

use kvorum_test_support::TempDir;
use rustix::process::{Pid, Signal, kill_process};

fn kvorum(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_kvorum"));
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("KVORUM_") {
            command.env_remove(name);
        }
    }
    command.args(arguments).stdin(Stdio::null());
    command
}

/// Returns the command for a member on free ports with its data in `dir`.
fn member(dir: &TempDir, extra: &[&str]) -> Command {
    let any = "http://127.0.0.1:0";
    let mut command = kvorum(&["--listen-metrics-urls", any, "--listen-console-url", any]);
    command.args([
        "--client-allow-plaintext=true",
        "--console-allow-plaintext=true",
    ]);
    if !extra.contains(&"--listen-client-urls") {
        command.args(["--listen-client-urls", any]);
    }

    command
        .arg("--data-dir")
        .arg(dir.join("member"))
        .args(extra);
    command
}

fn run(mut command: Command) -> (Option<i32>, String) {
    let Output { status, stderr, .. } = command.output().expect("the binary starts");
    (status.code(), String::from_utf8_lossy(&stderr).into_owned())
}

/// Starts a member and waits until it logs that it serves requests.
fn start_ready(mut command: Command) -> (Child, String) {
    let mut child = command
        .stderr(Stdio::piped())
        .spawn()
        .expect("the binary starts");
    let log = child.stderr.take().expect("is a pipe");
    let mut lines = BufReader::new(log).lines().map_while(Result::ok);
    let line = lines.find(|line| line.contains("ready to serve client requests"));
    std::thread::spawn(move || lines.for_each(drop));
    (child, line.expect("the member becomes ready"))
}

#[test]
fn invalid_settings_exit_with_2() {
    for (arguments, part) in [
        (vec!["--data-dri", "x"], "--data-dir"),
        (vec!["--name"], "a value is required for '--name"),
        (vec!["start"], "unrecognized subcommand 'start'"),
        (
            vec!["--max-txn-ops", "-1"],
            "must be an integer from 1 to 100000",
        ),
        (vec!["--config", "no/such"], "No such file"),
        (
            vec!["serve", "--data-dir", "x", "--heartbeat-interval", "1s"],
            "use 5s or more",
        ),
    ] {
        let (code, text) = run(kvorum(&arguments));
        assert_eq!(code, Some(2), "{arguments:?}: {text}");
        assert!(
            text.contains(part),
            "{arguments:?}: {part:?} is not in {text}"
        );
    }

    let mut command = kvorum(&["--name", "a"]);
    command
        .env("KVORUM_NAME", "b")
        .env("KVORUM_LOG_LEVLE", "info");
    let (code, text) = run(command);
    assert_eq!(code, Some(2), "{text}");
    assert!(
        text.contains("flag --name sets \"a\" but variable KVORUM_NAME sets \"b\""),
        "{text}"
    );

    assert!(
        text.contains("unknown variable KVORUM_LOG_LEVLE; did you mean KVORUM_LOG_LEVEL?"),
        "{text}"
    );
}

#[test]
fn address_in_use_exits_with_4() {
    let dir = TempDir::new();
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = taken.local_addr().expect("is bound");
    let url = format!("http://{address}");
    let (code, text) = run(member(&dir, &["--listen-client-urls", &url]));
    assert_eq!(code, Some(4), "{text}");

    assert!(
        text.contains("--listen-client-urls") && text.contains(&format!("uses {address}")),
        "{text}"
    );
}

#[test]
fn logs_urls_and_exits_with_0_on_signal() {
    let dir = TempDir::new();
    for signal in [Signal::TERM, Signal::INT] {
        let (mut child, line) = start_ready(member(&dir, &[]));
        assert!(line.starts_with("{\"level\":\"info\",\"ts\":\"2"), "{line}");
        assert!(
            line.contains("\"client_urls\":[\"http://127.0.0.1:"),
            "{line}"
        );
        assert!(
            line.contains("\"console_url\":\"http://127.0.0.1:"),
            "{line}"
        );
        assert!(
            line.contains("\"metrics_urls\":[\"http://127.0.0.1:"),
            "{line}"
        );
        assert!(!line.contains(":0\""), "{line}");

        let (code, text) = run(member(&dir, &[]));
        assert_eq!(code, Some(3), "{text}");
        assert!(text.contains(&format!("pid {}", child.id())), "{text}");

        kill_process(Pid::from_child(&child), signal).expect("owned by this test");
        assert_eq!(child.wait().expect("owned by this test").code(), Some(0));
    }
}

#[test]
fn disables_core_dumps() {
    let dir = TempDir::new();
    let (mut child, _) = start_ready(member(&dir, &[]));
    let limits = fs::read_to_string(format!("/proc/{}/limits", child.id())).expect("it runs");
    let core = limits
        .lines()
        .find(|line| line.starts_with("Max core file size"));
    let values: Vec<&str> = core.expect("is listed").split_whitespace().collect();
    assert_eq!(values[4..6], ["0", "0"], "{limits}");

    kill_process(Pid::from_child(&child), Signal::TERM).expect("owned by this test");
    assert_eq!(child.wait().expect("owned by this test").code(), Some(0));
}

#[test]
fn doctor_exits_with_1_on_failed_check() {
    let dir = TempDir::new();
    let data_dir = dir.path_of("missing");
    let url = "http://127.0.0.1:0";
    let settings = ["--data-dir", &data_dir, "--listen-client-urls", url];
    let mut command = kvorum(&["doctor", "--client-allow-plaintext", "true"]);
    let output = command.args(settings).output().expect("the binary starts");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(
        text.starts_with("checked with the settings passed to this command"),
        "{text}"
    );
    assert!(text.contains("FAIL disk: "), "{text}");
    assert!(text.contains("SKIP encryption: "), "{text}");

    let (code, text) = run(kvorum(&["doctor", "--max-txn-ops", "x"]));
    assert_eq!(code, Some(2), "{text}");
}

#[test]
fn prints_version_and_completions() {
    for (arguments, part) in [
        (
            vec!["version"],
            concat!("kvorum ", env!("CARGO_PKG_VERSION")),
        ),
        (vec!["completions", "bash"], "--data-dir"),
        (vec!["serve", "--help"], "Exit codes:"),
    ] {
        let output = kvorum(&arguments).output().expect("the binary starts");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(
            output.status.success() && text.contains(part),
            "{arguments:?}: {text}"
        );
    }
}

#[test]
fn etcdutl_defrag_needs_no_running_member() {
    let mut command = kvorum(&["defrag", "--data-dir", "stopped"]);
    let output = command.arg0("etcdutl").output().expect("kvorum starts");

    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{output:?}");
    assert!(stdout.starts_with("finished defragmenting"), "{stdout}");
}
