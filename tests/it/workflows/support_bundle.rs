//! The support bundle of `kvorum doctor` and of the console: the archive is useful, private, and free of planted secrets.

use std::fs;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use kvorum_tests::cli::{text, token_of};
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, free_port};

#[test]
fn bundle_contains_no_keys_values_or_secrets() {
    let dir = TestDir::new("bundle");
    let flags = [
        "--initial-cluster-token=canary-token",
        "--log-level=debug",
        "--listen-console-url=https://127.0.0.1:0",
    ];
    let member = Member::with_ca(&dir, "a").flags(flags).started();
    member.wait_for_ca();

    member.run_ok(&["put", "/canary-key", "canary-value"]);
    member.run_ok(&["ctl", "user", "add", "canary-user:canary-password"]);
    let webhook = format!("http://127.0.0.1:{}/canary-webhook", free_port());
    member.run_ok(&["notify", "add", "canary-channel", "--webhook", &webhook]);
    let failed = member.run_cli(&["notify", "test", "canary-channel"]);
    assert!(!failed.status.success(), "{}", text(&failed));
    let link = member.run_ok(&["admin", "login-link"]);
    let link_secret = link.split(['#', '\n']).nth(1).expect("a link");
    let token = member.run_ok(&["token", "create"]);

    // The backup target is a setting, part of the status, a finding and a log field.
    let target = dir.path().join("a-backups/canary-target");
    let key = format!(
        "--recovery-key={}",
        dir.path().join("recovery.key").display()
    );
    member.run_ok(&["backup", "setup", &target.to_string_lossy(), &key]);
    member.wait_log(|line| line.contains("canary-target"));

    let path = dir.path().join("support.tar.gz");
    let doctor = || {
        let mut command =
            member.cli_with_settings(&["doctor", "--bundle", &path.to_string_lossy()]);
        text(&command.output().expect("starts"))
    };
    let report = doctor();
    assert!(!report.contains("not included"), "{report}");
    let mode = fs::metadata(&path).expect("written").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    assert!(doctor().contains("failed to create"));

    let downloaded = dir.path().join("downloaded.tar.gz");
    fs::write(&downloaded, download(&member)).expect("writes");

    for (archive, own_part) in [(path, "median fsync latency"), (downloaded, "\"version\"")] {
        let content = Command::new("tar").arg("-xzOf").arg(archive).output();
        let content = text(&content.expect("tar starts"));
        for expected in [
            own_part,
            "\"kernel\"",
            "\"leader_id\"",
            "\"checks\"",
            "\"log-level\": \"debug\"",
            "etcd_server_has_leader 1",
            "leader elected leader=a ",
        ] {
            assert!(content.contains(expected), "{expected}: {content}");
        }

        assert!(!content.contains(" daemon: <omitted>"), "{content}");

        let token_parts = token_of(&token).split('.').skip(1).take(2);
        for secret in token_parts.chain(["canary", "PRIVATE KEY", link_secret]) {
            assert!(!content.contains(secret), "{secret}: {content}");
        }
    }
}

/// Returns the bundle that the console offers.
fn download(member: &Member) -> Vec<u8> {
    let mut socket = member.admin_socket();
    let request =
        b"GET /admin/v1/support-bundle HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    socket.write_all(request).expect("sends");
    let mut response = Vec::new();
    socket.read_to_end(&mut response).expect("receives");

    let head_end = memchr::memmem::find(&response, b"\r\n\r\n").expect("a response");
    response.split_off(head_end + 4)
}
