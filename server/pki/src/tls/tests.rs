//! Tests with complete handshakes in memory.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use rustls::{ClientConfig, HandshakeKind, RootCertStore, ServerConfig};
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

use super::*;
use crate::ca::tests::{Cluster, DAY, admin, client as user, cluster, member_subject};
use crate::crypto_provider::provider;
use crate::{
    CertificatePurpose, CertificateSubject, IdentityKind, KeyPairChain, ReloadableTls, RootPin,
    Serial, TrustStore, Validity,
};

fn now() -> i64 {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("after 1970");
    i64::try_from(since.as_secs()).expect("before the sun ends")
}

fn bundle(cluster: &Cluster, subject: &CertificateSubject) -> KeyPairChain {
    cluster.issue(subject, Validity::from_now(now(), DAY))
}

/// Returns the configuration of a client like etcdctl, which trusts the roots and verifies the server name.
fn client_config(cluster: &Cluster, client_cert: Option<&KeyPairChain>) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    roots.add(cluster.root.certificate.clone()).expect("a root");
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(roots);
    let mut config = match client_cert {
        None => builder.with_no_client_auth(),
        Some(client_cert) => builder
            .with_client_auth_cert(
                client_cert.chain.certificates.to_vec(),
                client_cert.key.private_der(),
            )
            .expect("a pair"),
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    config
}

type Ends = (
    client::TlsStream<DuplexStream>,
    server::TlsStream<DuplexStream>,
);

/// Performs a handshake and exchanges one byte in each direction, so that late rejections by a TLS 1.3 server are seen
/// too.
async fn handshake(
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    name: &str,
) -> Result<Ends, (String, String)> {
    let (near, far) = tokio::io::duplex(64 * 1024);
    let name = ServerName::try_from(name.to_owned()).expect("a name");
    let accept = async {
        let mut stream = TlsAcceptor::from(server).accept(far).await?;
        stream.write_all(b"s").await?;
        stream.flush().await?;
        stream.read_u8().await?;
        Ok::<_, std::io::Error>(stream)
    };

    let connect = async {
        let mut stream = TlsConnector::from(client).connect(name, near).await?;
        stream.write_all(b"c").await?;
        stream.flush().await?;
        stream.read_u8().await?;
        Ok::<_, std::io::Error>(stream)
    };
    match tokio::join!(accept, connect) {
        (Ok(server), Ok(client)) => Ok((client, server)),
        (server, client) => {
            let words = |error: Option<std::io::Error>| {
                error
                    .map(|error| describe_io_error(&error))
                    .unwrap_or_default()
            };
            Err((words(server.err()), words(client.err())))
        }
    }
}

fn identity_at_server(
    ends: &Ends,
    trust_store: &TrustStore,
    purpose: CertificatePurpose,
) -> IdentityKind {
    let presented = ends.1.get_ref().1.peer_certificates().unwrap_or_default();
    trust_store
        .verify_chain(presented, purpose)
        .expect("it was let in")
        .kind
}

#[tokio::test]
async fn clients_come_in_as_the_listener_demands() {
    let cluster = cluster();
    let member_cert = bundle(&cluster, &member_subject(1));
    let trust_store = Arc::new(cluster.trust_store());
    let alice = bundle(&cluster, &user("alice"));
    let listen = |certs| {
        Arc::new(
            client_server_config(
                &crate::tls::TlsPolicy::default(),
                &member_cert,
                trust_store.clone(),
                certs,
                &[b"h2", b"http/1.1"],
            )
            .expect("a config"),
        )
    };

    let with = Arc::new(client_config(&cluster, Some(&alice)));
    let without = Arc::new(client_config(&cluster, None));
    for certs in [true, false] {
        let ends = handshake(listen(certs), with.clone(), "node.example")
            .await
            .expect("let in");
        assert_eq!(
            identity_at_server(&ends, &trust_store, CertificatePurpose::Client),
            IdentityKind::Client("alice".to_owned())
        );
        assert_eq!(ends.1.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
    }

    let ends = handshake(listen(false), without.clone(), "127.0.0.1")
        .await
        .expect("let in");
    assert!(ends.1.get_ref().1.peer_certificates().is_none());

    let (server, client) = handshake(listen(true), without.clone(), "::1")
        .await
        .expect_err("refused");
    assert!(server.contains("no certificate was shown"), "{server}");
    assert!(client.contains("demands a certificate"), "{client}");

    let (_, client) = handshake(listen(false), without, "other.example")
        .await
        .expect_err("not its name");
    assert!(client.contains("other.example"), "{client}");
}

#[tokio::test]
async fn both_versions_of_tls_are_spoken_to_clients() {
    let cluster = cluster();
    let member_cert = bundle(&cluster, &member_subject(1));
    let listener = client_server_config(
        &crate::tls::TlsPolicy::default(),
        &member_cert,
        Arc::new(cluster.trust_store()),
        true,
        &[b"h2"],
    );
    let listener = Arc::new(listener.expect("a config"));
    let alice = bundle(&cluster, &user("alice"));

    for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
        let mut roots = RootCertStore::empty();
        roots.add(cluster.root.certificate.clone()).expect("a root");
        let client = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[version])
            .expect("a version")
            .with_root_certificates(roots)
            .with_client_auth_cert(alice.chain.certificates.to_vec(), alice.key.private_der())
            .expect("a pair");
        let ends = handshake(listener.clone(), Arc::new(client), "node.example")
            .await
            .expect("let in");
        assert_eq!(ends.0.get_ref().1.protocol_version(), Some(version.version));
    }
}

#[tokio::test]
async fn rejected_clients_cause_messages_on_both_sides() {
    let ours = cluster();
    let theirs = cluster();
    let member_cert = bundle(&ours, &member_subject(1));
    let alice = bundle(&ours, &user("alice"));
    let refused = async |trust_store: TrustStore, presented: &KeyPairChain| {
        let listener = client_server_config(
            &crate::tls::TlsPolicy::default(),
            &member_cert,
            Arc::new(trust_store),
            true,
            &[b"h2"],
        );

        let client = Arc::new(client_config(&ours, Some(presented)));
        handshake(
            Arc::new(listener.expect("a config")),
            client,
            "node.example",
        )
        .await
        .expect_err("refused")
    };

    let mut trust_store = ours.trust_store();
    trust_store
        .revoked_serials
        .insert(alice.chain.serial.clone());

    let (server, client) = refused(trust_store, &alice).await;
    assert!(
        server.contains("was revoked") && client.contains("was revoked"),
        "{server} / {client}"
    );

    let mut trust_store = ours.trust_store();
    trust_store.revoked_users.insert("alice".to_owned());
    let (server, _) = refused(trust_store, &alice).await;
    assert!(
        server.contains("every certificate of user \"alice\" was revoked"),
        "{server}"
    );

    let (server, _) = refused(ours.trust_store(), &bundle(&theirs, &user("alice"))).await;
    assert!(server.contains("another cluster"), "{server}");
    let over = ours.issue(&user("alice"), Validity::from_now(now() - DAY, DAY / 2));
    let (server, client) = refused(ours.trust_store(), &over).await;
    assert!(
        server.contains("expired at") && server.contains("kvorum cert renew"),
        "{server}"
    );
    assert!(client.contains("expired"), "{client}");

    let stranger = Cluster {
        domain: ours.domain,
        root: theirs.root,
        issuer: theirs.issuer,
    };
    let (server, client) = refused(ours.trust_store(), &bundle(&stranger, &user("alice"))).await;
    assert!(server.contains("does not trust"), "{server}");
    assert!(client.contains("does not trust the authority"), "{client}");
}

#[tokio::test]
async fn a_session_resumes_until_the_configuration_is_swapped() {
    let cluster = cluster();
    let own = bundle(&cluster, &member_subject(1));
    let alice = bundle(&cluster, &user("alice"));
    let make = |trust_store| {
        client_server_config(
            &crate::tls::TlsPolicy::default(),
            &own,
            Arc::new(trust_store),
            true,
            &[b"h2"],
        )
        .expect("a config")
    };
    let live = ReloadableTls::new(Arc::new(make(cluster.trust_store())));

    let client = Arc::new(client_config(&cluster, Some(&alice)));
    let kind = async || {
        let ends = handshake(live.borrow().clone(), client.clone(), "node.example").await?;
        let presented = ends
            .1
            .get_ref()
            .1
            .peer_certificates()
            .expect("also in a resumed session");
        assert_eq!(
            Serial::from_certificate(&presented[0]).expect("a serial"),
            alice.chain.serial
        );
        Ok::<_, (String, String)>(ends.1.get_ref().1.handshake_kind())
    };
    assert_eq!(kind().await, Ok(Some(HandshakeKind::Full)));
    assert_eq!(
        kind().await,
        Ok(Some(HandshakeKind::Resumed)),
        "else the rest proves nothing"
    );

    live.send_replace(Arc::new(make(cluster.trust_store())));
    assert_eq!(
        kind().await,
        Ok(Some(HandshakeKind::Full)),
        "what came before the swap is not taken"
    );
    assert_eq!(kind().await, Ok(Some(HandshakeKind::Resumed)));

    let mut denying = cluster.trust_store();
    denying.revoked_serials.insert(alice.chain.serial.clone());
    live.send_replace(Arc::new(make(denying)));
    let (server, _) = kind()
        .await
        .expect_err("revoked, and a session is no way round it");
    assert!(server.contains("was revoked"), "{server}");
}

#[tokio::test]
async fn members_meet_members_only_and_never_resume() {
    let cluster = cluster();
    let trust_store = Arc::new(cluster.trust_store());
    let one = bundle(&cluster, &member_subject(1));
    let two = bundle(&cluster, &member_subject(2));
    let at = |own: &KeyPairChain| peer_tls_configs(own, trust_store.clone()).expect("configs");
    let one = at(&one);
    let two = at(&two);
    for _ in 0..2 {
        let ends = handshake(one.server.clone(), two.client.clone(), "any.name")
            .await
            .expect("members");
        assert_eq!(
            identity_at_server(&ends, &trust_store, CertificatePurpose::Peer),
            IdentityKind::Member(2)
        );

        let presented = ends
            .0
            .get_ref()
            .1
            .peer_certificates()
            .expect("both show one");
        let server = trust_store
            .verify_chain(presented, CertificatePurpose::Peer)
            .expect("a member");
        assert_eq!(server.member_id(), Some(1));
        assert_eq!(
            ends.1.get_ref().1.handshake_kind(),
            Some(HandshakeKind::Full)
        );
        assert_eq!(
            ends.1.get_ref().1.protocol_version(),
            Some(rustls::ProtocolVersion::TLSv1_3)
        );
        assert_eq!(ends.1.get_ref().1.alpn_protocol(), Some(PEER_PROTOCOL));
    }

    for subject in [user("alice"), admin("root"), CertificateSubject::JoinServer] {
        let stranger = at(&bundle(&cluster, &subject));
        let (server, _) = handshake(one.server.clone(), stranger.client, "any.name")
            .await
            .expect_err("no member");
        assert!(server.contains("member"), "{server}");

        let (_, client) = handshake(stranger.server, one.client.clone(), "any.name")
            .await
            .expect_err("no member");
        assert!(
            client.contains("not a member's") || client.contains("not meant for members"),
            "{client}"
        );
    }

    let other = crate::ca::tests::cluster();
    let other = peer_tls_configs(
        &bundle(&other, &member_subject(2)),
        Arc::new(other.trust_store()),
    )
    .expect("configs");
    let (server, client) = handshake(one.server.clone(), other.client, "any.name")
        .await
        .expect_err("another cluster");
    assert!(
        server.contains("another cluster") || client.contains("another cluster"),
        "{server} / {client}"
    );
}

#[tokio::test]
async fn a_client_that_is_no_member_does_not_reach_members_by_any_protocol() {
    let cluster = cluster();
    let own = peer_tls_configs(
        &bundle(&cluster, &member_subject(1)),
        Arc::new(cluster.trust_store()),
    )
    .expect("configs");

    let mut client = client_config(&cluster, None);
    client.alpn_protocols = vec![PEER_PROTOCOL.to_vec()];
    let (server, _) = handshake(own.server.clone(), Arc::new(client.clone()), "node.example")
        .await
        .expect_err("empty trust store");
    assert!(server.contains("no certificate"), "{server}");

    client.alpn_protocols = vec![b"h2".to_vec()];
    let (server, client) = handshake(own.server, Arc::new(client), "node.example")
        .await
        .expect_err("another protocol");
    assert!(server.contains("no protocol in common") && client.contains("no protocol in common"));
}

#[tokio::test]
async fn a_joining_machine_accepts_only_the_pinned_cluster() {
    let ours = cluster();
    let theirs = cluster();
    let door =
        |cluster: &Cluster, subject: &CertificateSubject, roots: &[CertificateDer<'static>]| {
            Arc::new(
                join_server_config(
                    &bundle(cluster, subject),
                    Arc::new(TrustStore::new(cluster.domain, roots.to_vec())),
                )
                .expect("a config"),
            )
        };

    let pinned = RootPin::from_certificate(&ours.root.certificate).expect("a root");
    let client = Arc::new(pinned.client_config().expect("a config"));
    let roots = [ours.root.certificate.clone()];
    let ends = handshake(
        door(&ours, &CertificateSubject::JoinServer, &roots),
        client.clone(),
        "10.0.0.1",
    )
    .await
    .expect("pinned");
    let presented = ends.0.get_ref().1.peer_certificates().expect("a chain");
    assert_eq!(pinned.verify(presented), Ok(ours.domain));

    // A man in the middle with a CA of its own, first alone and then with our public root certificate added to its
    // chain.
    let their_root = [theirs.root.certificate.clone()];
    let both = [
        theirs.root.certificate.clone(),
        ours.root.certificate.clone(),
    ];

    let (_, words) = handshake(
        door(&theirs, &CertificateSubject::JoinServer, &their_root),
        client.clone(),
        "a.b",
    )
    .await
    .expect_err("not pinned");
    assert!(words.contains("not the one that the token pins"), "{words}");

    handshake(
        door(&theirs, &CertificateSubject::JoinServer, &both),
        client.clone(),
        "a.b",
    )
    .await
    .expect_err("not signed by it");
    handshake(
        door(&ours, &CertificateSubject::JoinServer, &[]),
        client.clone(),
        "a.b",
    )
    .await
    .expect_err("no root to see");

    // A client or member of the cluster that impersonates the join listener.
    for subject in [
        member_subject(1),
        user("alice"),
        CertificateSubject::Console {
            names: vec!["a.b".to_owned()],
        },
    ] {
        handshake(door(&ours, &subject, &roots), client.clone(), "a.b")
            .await
            .expect_err("no join listener");
    }
}

#[tokio::test]
async fn the_console_asks_no_browser_for_a_certificate() {
    let cluster = cluster();
    let names = vec!["console.example".to_owned(), "10.0.0.7".to_owned()];
    let own = bundle(&cluster, &CertificateSubject::Console { names });
    let listener = console_server_config(
        &crate::tls::TlsPolicy::default(),
        static_resolver(&own).expect("a pair"),
        None,
        &[b"h2", b"http/1.1"],
    )
    .expect("a config");
    let listener = Arc::new(listener);
    let admin = bundle(&cluster, &admin("root"));
    for (name, own) in [("console.example", None), ("10.0.0.7", Some(&admin))] {
        let ends = handshake(
            listener.clone(),
            Arc::new(client_config(&cluster, own)),
            name,
        )
        .await
        .expect("let in");
        assert!(ends.1.get_ref().1.peer_certificates().is_none());
    }
}

#[test]
fn the_peer_port_knows_members_from_machines_that_join() {
    let of = |names: &[&'static [u8]]| PeerAlpn::from_client_hello(Some(names.iter().copied()));
    assert_eq!(of(&[PEER_PROTOCOL]), PeerAlpn::Peer);
    assert_eq!(of(&[JOIN_PROTOCOL]), PeerAlpn::Join);
    assert_eq!(of(&[b"h2", JOIN_PROTOCOL]), PeerAlpn::Join);
    assert_eq!(of(&[b"h2"]), PeerAlpn::Other);
    assert_eq!(of(&[]), PeerAlpn::Other);

    assert_eq!(
        PeerAlpn::from_client_hello(None::<std::iter::Empty<&[u8]>>),
        PeerAlpn::Other
    );
}
