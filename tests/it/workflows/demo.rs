//! `kvorum demo`: the printed example works, and nothing is left running.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};

use kvorum_admin_api::deliveries::Deliveries;
use kvorum_pki::local_socket;
use kvorum_tests::admission::Reservation;
use kvorum_tests::cli::{output, run_cli, succeeded, text};
use kvorum_tests::http;
use kvorum_tests::process::{Process, TestDir, kvorum_bin, send_signal};
use kvorum_tests::until::until;
use rustix::process::Signal;

/// Starts the demo with a variable that would break a member. Returns it with the members' data directories.
fn start(dir: &TestDir, input: &Path, flags: &str) -> (Process, [PathBuf; 3]) {
    let mut command = Command::new("sh");
    command.env("TMPDIR", dir.path());
    command.args([
        "-c",
        r#"exec env KVORUM_CONFIG=/nonexistent "$0" demo $2 <>"$1""#,
    ]);
    command.arg(kvorum_bin()).arg(input).arg(flags);
    let _members = Reservation::new(3);
    let demo = Process::spawn(command, "kvorum demo");

    // The start takes long on a busy host, so the cluster and its sample data each get a timeout of their own.
    let root = until(|| {
        let entries = fs::read_dir(dir.path()).expect("the directory exists");
        let mut roots = entries.map(|entry| entry.expect("readable").path());
        let formed = roots.find(|root| root.join("shop.crt").exists());
        formed.ok_or_else(|| demo.log())
    });
    demo.wait_log(|line| line.contains("Press Ctrl-C"));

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

/// Signs in to the console with what the demo has printed, and returns its address.
fn sign_in(demo: &Process) -> SocketAddr {
    let printed = |label: &str| {
        let line = demo.wait_log(|line| line.contains(label));
        let (_, value) = line.split_once(label).expect("the line has the label");
        value.trim().to_owned()
    };
    let address = printed("http://");
    let address = address.trim_end_matches('/');
    let login = serde_json::json!({"user": printed("User:"), "password": printed("Password:")});

    let (host, origin) = (
        format!("Host: {address}"),
        format!("Origin: http://{address}"),
    );
    let headers = [
        &*host,
        &*origin,
        "Content-Type: application/json",
        "X-Kvorum: 1",
    ];
    let console = TcpStream::connect(address).expect("the console listens");
    let response = http::request(
        console,
        "POST /admin/v1/login",
        &headers,
        &login.to_string(),
    );
    assert_eq!(
        response.expect("the console responds").body["signed_in"]["is_root"],
        true
    );
    address.parse().expect("an address")
}

/// Returns `true` if the console's port is also open on another address.
fn is_published(console: SocketAddr) -> bool {
    TcpStream::connect(("127.255.255.254", console.port())).is_ok()
}

/// Returns the users of the instances that lack the latest change under `/config/`.
fn behind_on_config(data_dir: &Path) -> Vec<String> {
    let socket = local_socket::connect(data_dir, "admin.sock").expect("the member runs");
    let request = "GET /admin/v1/watches/deliveries";
    let response = http::request(socket, request, &["Host: localhost"], "");
    let body = response.expect("the member responds").body;
    let deliveries: Deliveries = serde_json::from_value(body).expect("a valid response");

    let mut users = Vec::new();
    for range in deliveries.ranges {
        if let Some(latest) = range.latest.filter(|_| range.key.bytes() == b"/config/") {
            let instances = range.instances.into_iter();
            let behind = instances.filter(|instance| instance.delivered_revision < latest.revision);
            users.extend(behind.map(|instance| instance.user));
        }
    }
    users
}

#[test]
#[ignore = "slow tier"]
fn serves_sample_data_and_cleans_up() {
    let [dir, input_dir] = ["demo", "demo-input"].map(TestDir::new);
    let keyboard = input_dir.path().join("keyboard");
    succeeded(&output(Command::new("mkfifo").arg(&keyboard))).expect("the pipe is created");
    let (mut demo, members) = start(&dir, &keyboard, "");
    assert!(!is_published(sign_in(&demo)));

    let example = demo.wait_log(|line| line.contains(" get "));
    let output = Command::new("sh").args(["-c", &example]).output();
    let output = text(&output.expect("the shell starts"));
    assert!(output.contains("/config/log-level\ninfo"), "{output}");

    let example = demo.wait_log(|line| line.contains(" keys history "));
    let output = Command::new("sh").args(["-c", &example]).output();
    let output = text(&output.expect("the shell starts"));
    assert!(
        output.contains("created") && output.contains("09:00-18:00"),
        "{output}"
    );
    let first = run_cli(&members[0], &["get", "/config/opening-hours", "--rev=2"]);
    assert!(text(&first).contains("compacted"), "{first:?}");

    until(|| {
        let keys = text(&run_cli(&members[2], &["get", "--prefix", "/services/"]));
        if keys.contains("/services/till/till-4") && keys.contains("/services/gateway/") {
            Ok(())
        } else {
            Err(keys)
        }
    });

    until(|| {
        let users = text(&run_cli(&members[0], &["user", "list"]));
        users.contains("support").then_some(()).ok_or(users)
    });
    until(|| match behind_on_config(&members[0]) {
        users if users == ["kiosk"] => Ok(()),
        users => Err(users),
    });

    let is_running = || local_socket::connect(&members[1], "admin.sock").is_ok();
    fs::write(&keyboard, "\n").expect("the demo reads");
    demo.wait_log(|line| line.contains("Killed demo-2"));
    assert!(!is_running());
    fs::write(&keyboard, "\n").expect("the demo reads");
    until(|| is_running().then_some(()).ok_or("demo-2 is down"));

    assert!(stop(&mut demo, Signal::TERM).success(), "{}", demo.log());
    assert_eq!(fs::read_dir(dir.path()).expect("exists").count(), 0);
}

#[test]
#[ignore = "slow tier"]
fn publishes_console_and_members_exit_when_demo_is_killed() {
    let dir = TestDir::new("demo-killed");
    let (mut demo, members) = start(&dir, Path::new("/dev/null"), "--publish-console=0");
    assert!(is_published(sign_in(&demo)));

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
