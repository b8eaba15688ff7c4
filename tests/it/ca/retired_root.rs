//! Once a rotation has switched the issuer, the old CA key signs nothing that a member accepts.

use std::fs;
use std::io::Read as _;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use kvorum_pki::{
    CertificateSubject, KeyPair, KeyPairChain, TrustDomain, TrustStore, Validity, csr, tls,
};
use kvorum_tests::access::{Denial, is_served};
use kvorum_tests::cli::{run_cli, succeeded};
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, free_port, write_private};
use kvorum_tests::tls::{Files, certificates};
use kvorum_tests::until::{WAIT_TIMEOUT, until};
use kvorum_types::Timestamp;
use rustls::{ClientConnection, StreamOwned};

use super::clock_skew::with_known_authority;
use super::known_ca::DAY;

/// Returns `true` if the member completes the handshake of a peer, and `false` if it rejects the certificate.
pub(super) fn accepts_peer(member: &Member, domain: TrustDomain, peer: &KeyPairChain) -> bool {
    let trust = TrustStore::new(domain, certificates(&member.pki("ca.pem")));
    let configs = tls::peer_tls_configs(peer, Arc::new(trust)).expect("valid");
    let at = member.peer_address();

    is_served(Denial::Certificate, || {
        let connection = ClientConnection::new(configs.client.clone(), at.ip().into());
        let socket = TcpStream::connect(at)?;
        socket.set_read_timeout(Some(WAIT_TIMEOUT))?;

        // After the handshake, the member sends its HTTP/2 settings.
        StreamOwned::new(connection.expect("valid"), socket).read_exact(&mut [0])
    })
}

#[test]
fn rotation_rejects_forgeries_and_keeps_recorded_keys() {
    let dir = TestDir::new("retired-root");
    let console = SocketAddr::from(([127, 0, 0, 1], free_port()));
    // From level 5 on, a forged client is rejected anyway.
    let mut member = Member::with_ca(&dir, "a").flag("--max-feature-level=4");
    let ca = with_known_authority(&mut member, Timestamp::now());
    member.set_flags([format!("--listen-console-url=https://{console}")]);
    member.start();
    let app_dir = dir.path().join("app");
    let app = member.issue(&app_dir, "app", &[]);

    // The thief signs an administrator certificate and a new key for the member.
    let validity = Validity::from_now(Timestamp::now(), DAY);
    let user = "root".to_owned();
    let forged = ca.sign(&CertificateSubject::Admin { user }, validity);
    let admin = Files::in_dir(&app_dir, "root");
    write_private(&admin.key, forged.key.to_pem().as_bytes());
    fs::write(&admin.cert, forged.chain.to_pem()).expect("written");
    let peer = ca.node(&member.data_dir, validity);

    // A forgery must not even get past the handshake of a renewal.
    let reaches_renewal = |member: &Member| {
        let addresses = [member.address().to_string()];
        let roots = certificates(&app.roots);
        is_served(Denial::Certificate, || {
            let request = csr::create(&KeyPair::generate().expect("random")).expect("signed");
            let renewed = kvorum_trust::renew(&forged, &roots, &addresses, request, true);
            let error = renewed.expect_err("not listed").to_string();
            error
                .contains("expired too long ago")
                .then_some(())
                .ok_or(error)
        })
    };
    let forgeries = |member: &Member| {
        [
            admin.is_accepted(member.address(), "/admin/v1/ca"),
            admin.is_accepted(console, "/"),
            accepts_peer(member, ca.domain, &peer),
            reaches_renewal(member),
        ]
    };
    assert_eq!(forgeries(&member), [true; 4]);
    let own = fs::read(member.pki("node.pem")).expect("exists");
    let own = KeyPairChain::from_pem(&own).expect("valid");
    assert!(accepts_peer(&member, ca.domain, &own));

    member.run_ok(&["ca", "rotate"]);
    until(|| {
        let status = member.run_ok(&["ca", "status"]);
        let is_done = status.contains("no rotation in progress");
        is_done.then_some(()).ok_or(status)
    });
    assert_eq!(forgeries(&member), [false; 4]);
    assert!(app.is_accepted(member.address(), "/version"));

    member.kill();
    member.start();
    assert_eq!(forgeries(&member), [false; 4]);
    assert!(app.is_accepted(member.address(), "/version"));

    let out_dir = format!("--out-dir={}", app_dir.display());
    succeeded(&run_cli(dir.path(), &["app", "renew", "app", &out_dir])).expect("on record");
}
