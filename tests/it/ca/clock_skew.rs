//! Certificates issued in the past or future. `unattended::clocks` covers members with skewed clocks.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::process::Stdio;

use kvorum_pki::{CertificateSubject, JoinToken, RootPin, Validity};
use kvorum_tests::cli::succeeded;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::until;
use kvorum_types::Timestamp;
use rustls::{ServerConnection, StreamOwned};

use super::known_ca::{DAY, KnownCa};

/// Creates a member whose certificate was issued at `issued`.
pub(super) fn with_known_authority(member: &mut Member, issued: Timestamp) -> KnownCa {
    let peer = member.peer_address();
    member.spawn_with([
        format!("--listen-client-urls=http://{}", member.address()),
        format!("--listen-peer-urls=http://{peer}"),
        format!("--initial-advertise-peer-urls=https://{peer}"),
        "--client-allow-plaintext=true".to_owned(),
        "--peer-allow-plaintext=true".to_owned(),
    ]);
    member.wait_ready();
    member.stop();

    let known = KnownCa::generate();
    let bundle = known.node(&member.data_dir, Validity::from_now(issued, 30 * DAY));
    known.install(&member.data_dir, &bundle);
    known
}

#[test]
fn renews_certificates_after_long_downtime() {
    let dir = TestDir::new("long-off");
    let mut member = Member::with_ca(&dir, "a");
    with_known_authority(&mut member, Timestamp::now() - 400 * DAY);

    member.start();

    let admin = member.admin_files();
    until(|| succeeded(&member.etcdctl(&admin, &["put", "k", "v"])));
}

#[test]
fn join_tolerates_clock_skew() {
    let now = Timestamp::now();
    for issued in [now - 400 * DAY, now + 400 * DAY] {
        let dir = TestDir::new("join-clock");
        let known = KnownCa::generate();
        let validity = Validity::from_now(issued, DAY);
        let config = known.join_server(&known.sign(&CertificateSubject::JoinServer, validity));
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback exists");
        let address = listener.local_addr().expect("bound").to_string();
        let pin = RootPin::from_certificate(&known.root.certificate).expect("a root");
        let token = JoinToken::generate(pin, &[address]).expect("random");

        let mut joining = Member::with_ca(&dir, "b")
            .cli_with_settings(&["join", &token.to_text()])
            .stderr(Stdio::null())
            .spawn()
            .expect("starts");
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
