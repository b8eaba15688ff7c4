//! Certificates issued in the past or future. `unattended::clocks` covers members with skewed clocks.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::process::Stdio;

use kvorum_pki::{CertificateSubject, JoinToken, RootPin, Validity};
use kvorum_tests::process::{Server, TestDir};
use kvorum_tests::until::until;
use rustls::{ServerConnection, StreamOwned};

use super::known_ca::{DAY_S, KnownCa, now};
use super::{MemberFlags, join_command, text};

/// Creates a member whose certificate was issued at `unix_s`.
fn with_known_authority(options: &MemberFlags, unix_s: i64) {
    let client = format!("http://127.0.0.1:{}", options.client_port);
    let peer = format!("127.0.0.1:{}", options.peer_port);
    let mut command = std::process::Command::new(kvorum_tests::process::kvorum_bin());
    command
        .args(["serve", "--log-format", "json", "--name", &options.name])
        .arg("--data-dir")
        .arg(&options.data_dir)
        .args([
            "--listen-client-urls",
            &client,
            "--client-allow-plaintext=true",
        ])
        .args(["--listen-peer-urls", &format!("http://{peer}")])
        .args(["--initial-advertise-peer-urls", &format!("https://{peer}")])
        .args(["--peer-allow-plaintext=true", "--listen-metrics-urls=none"])
        .args(["--listen-console-url=none"]);

    let mut server = Server::spawn_on(command, "kvorum", options.client_port);
    assert!(server.wait_ready_or_exit(), "{}", server.log());
    assert!(server.terminate().success());

    let known = KnownCa::generate();
    let bundle = known.node(&options.data_dir, Validity::from_now(unix_s, 30 * DAY_S));
    known.install(&options.data_dir, &bundle);
}

#[test]
fn renews_certificates_after_long_downtime() {
    let dir = TestDir::new("long-off");
    let options = MemberFlags::new(&dir, "a");
    with_known_authority(&options, now() - 400 * DAY_S);

    let member = options.start();

    let cert = member.pki("admin.crt");
    let key = member.pki("admin.key");
    until(|| match member.etcdctl(&cert, &key, &["put", "k", "v"]) {
        Some(put) if !put.status.success() => Err(text(&put)),
        _ => Ok(()),
    });
}

#[test]
fn join_tolerates_clock_skew() {
    for ahead_s in [-400 * DAY_S, 400 * DAY_S] {
        let dir = TestDir::new("join-clock");
        let known = KnownCa::generate();
        let validity = Validity::from_now(now() + ahead_s, DAY_S);
        let config = known.join_server(&known.sign(&CertificateSubject::JoinServer, validity));
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback exists");
        let address = listener.local_addr().expect("bound").to_string();
        let pin = RootPin::from_certificate(&known.root.certificate).expect("a root");
        let token = JoinToken::generate(pin, &[address]).expect("random");

        let mut joining = join_command(&token.to_text(), &MemberFlags::new(&dir, "b"));
        let mut joining = joining.stderr(Stdio::null()).spawn().expect("starts");
        let (socket, _) = listener.accept().expect("the host connects");
        let mut stream = StreamOwned::new(ServerConnection::new(config).expect("valid"), socket);

        // The client sends data only after the server does, and only if it accepts the certificate.
        let exchange = stream
            .write_all(&[0])
            .and_then(|()| stream.read_exact(&mut [0]));

        joining.kill().expect("running");
        joining.wait().expect("the process exits");
        exchange.expect("the handshake succeeds");
    }
}
