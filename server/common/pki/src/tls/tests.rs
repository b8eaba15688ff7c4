//! Tests with complete handshakes in memory.

use std::sync::Arc;

use kvorum_types::Timestamp;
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

fn issue(cluster: &Cluster, subject: &CertificateSubject) -> KeyPairChain {
    cluster.issue(subject, Validity::from_now(Timestamp::now(), DAY))
}

/// Returns a check that accepts whatever this trust store does.
fn signed_by(trust_store: TrustStore) -> ClientCheck {
    Arc::new(move |chain, now| {
        let identity = trust_store.verify_chain(chain, CertificatePurpose::Client)?;
        if now > identity.not_after {
            return Err(CertificateError::expired(now, identity.not_after));
        }
        Ok(())
    })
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

type Streams = (
    client::TlsStream<DuplexStream>,
    server::TlsStream<DuplexStream>,
);

/// Performs a handshake and exchanges one byte in each direction, so that late rejections by a TLS 1.3 server are seen
/// too.
async fn handshake(
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    name: &str,
) -> Result<Streams, (String, String)> {
    let (client_io, server_io) = tokio::io::duplex(64 * 1024);
    let name = ServerName::try_from(name.to_owned()).expect("a name");
    let accept = async {
        let mut stream = TlsAcceptor::from(server).accept(server_io).await?;
        stream.write_all(b"s").await?;
        stream.flush().await?;
        stream.read_u8().await?;
        Ok::<_, std::io::Error>(stream)
    };

    let connect = async {
        let mut stream = TlsConnector::from(client).connect(name, client_io).await?;
        stream.write_all(b"c").await?;
        stream.flush().await?;
        stream.read_u8().await?;
        Ok::<_, std::io::Error>(stream)
    };
    match tokio::join!(accept, connect) {
        (Ok(server), Ok(client)) => Ok((client, server)),
        (server, client) => {
            let describe = |error: Option<std::io::Error>| {
                error
                    .map(|error| describe_io_error(&error))
                    .unwrap_or_default()
            };
            Err((describe(server.err()), describe(client.err())))
        }
    }
}

fn identity_at_server(
    streams: &Streams,
    trust_store: &TrustStore,
    purpose: CertificatePurpose,
) -> IdentityKind {
    let presented = streams
        .1
        .get_ref()
        .1
        .peer_certificates()
        .unwrap_or_default();
    trust_store
        .verify_chain(presented, purpose)
        .expect("accepted")
        .kind
}

#[tokio::test]
async fn client_cert_auth_is_enforced() {
    let cluster = cluster();
    let member_cert = issue(&cluster, &member_subject(1));
    let trust_store = Arc::new(cluster.trust_store());
    let alice = issue(&cluster, &user("alice"));
    let listen = |client_cert_auth| {
        Arc::new(
            client_server_config(
                &crate::tls::TlsPolicy::default(),
                &member_cert,
                signed_by(cluster.trust_store()),
                client_cert_auth,
                &[b"h2", b"http/1.1"],
            )
            .expect("a config"),
        )
    };

    let with_cert = Arc::new(client_config(&cluster, Some(&alice)));
    let without_cert = Arc::new(client_config(&cluster, None));
    for client_cert_auth in [true, false] {
        let streams = handshake(listen(client_cert_auth), with_cert.clone(), "node.example")
            .await
            .expect("accepted");
        assert_eq!(
            identity_at_server(&streams, &trust_store, CertificatePurpose::Client),
            IdentityKind::Client("alice".to_owned())
        );
        assert_eq!(streams.1.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
    }

    let streams = handshake(listen(false), without_cert.clone(), "127.0.0.1")
        .await
        .expect("accepted");
    assert!(streams.1.get_ref().1.peer_certificates().is_none());

    let (server, client) = handshake(listen(true), without_cert.clone(), "::1")
        .await
        .expect_err("rejected");
    assert!(server.contains("no certificate presented"), "{server}");
    assert!(client.contains("requires a certificate"), "{client}");

    let (_, client) = handshake(listen(false), without_cert, "other.example")
        .await
        .expect_err("wrong server name");
    assert!(client.contains("other.example"), "{client}");
}

#[tokio::test]
async fn supports_tls12_and_tls13() {
    let cluster = cluster();
    let member_cert = issue(&cluster, &member_subject(1));
    let listener = client_server_config(
        &crate::tls::TlsPolicy::default(),
        &member_cert,
        signed_by(cluster.trust_store()),
        true,
        &[b"h2"],
    );
    let listener = Arc::new(listener.expect("a config"));
    let alice = issue(&cluster, &user("alice"));

    for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
        let mut roots = RootCertStore::empty();
        roots.add(cluster.root.certificate.clone()).expect("a root");
        let client = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[version])
            .expect("a version")
            .with_root_certificates(roots)
            .with_client_auth_cert(alice.chain.certificates.to_vec(), alice.key.private_der())
            .expect("a pair");
        let streams = handshake(listener.clone(), Arc::new(client), "node.example")
            .await
            .expect("accepted");
        assert_eq!(
            streams.0.get_ref().1.protocol_version(),
            Some(version.version)
        );
    }
}

#[tokio::test]
async fn rejected_clients_cause_messages_on_both_sides() {
    let ours = cluster();
    let theirs = cluster();
    let member_cert = issue(&ours, &member_subject(1));
    let alice = issue(&ours, &user("alice"));
    let rejected = async |trust_store: TrustStore, presented: &KeyPairChain| {
        let listener = client_server_config(
            &crate::tls::TlsPolicy::default(),
            &member_cert,
            signed_by(trust_store),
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
        .expect_err("rejected")
    };

    let mut trust_store = ours.trust_store();
    trust_store
        .revoked_serials
        .insert(alice.chain.serial.clone());

    let (server, client) = rejected(trust_store, &alice).await;
    assert!(
        server.contains("was revoked") && client.contains("was revoked"),
        "{server} / {client}"
    );

    let (server, _) = rejected(ours.trust_store(), &issue(&theirs, &user("alice"))).await;
    assert!(server.contains("another cluster"), "{server}");
    let expired = ours.issue(
        &user("alice"),
        Validity::from_now(Timestamp::now() - DAY, DAY / 2),
    );
    let (server, client) = rejected(ours.trust_store(), &expired).await;
    assert!(
        server.contains("expired at") && server.contains("kvorum app add"),
        "{server}"
    );
    assert!(client.contains("expired"), "{client}");

    let impostor = Cluster {
        domain: ours.domain,
        root: theirs.root,
        issuer: theirs.issuer,
    };
    let (server, client) = rejected(ours.trust_store(), &issue(&impostor, &user("alice"))).await;
    assert!(server.contains("does not trust"), "{server}");
    assert!(client.contains("does not trust the CA"), "{client}");
}

#[tokio::test]
async fn reload_invalidates_sessions() {
    let cluster = cluster();
    let own = issue(&cluster, &member_subject(1));
    let alice = issue(&cluster, &user("alice"));
    let new_config = |trust_store| {
        client_server_config(
            &crate::tls::TlsPolicy::default(),
            &own,
            signed_by(trust_store),
            true,
            &[b"h2"],
        )
        .expect("a config")
    };
    let reloadable = ReloadableTls::new(Arc::new(new_config(cluster.trust_store())));

    let client = Arc::new(client_config(&cluster, Some(&alice)));
    let kind = async || {
        let streams =
            handshake(reloadable.borrow().clone(), client.clone(), "node.example").await?;
        let presented = streams
            .1
            .get_ref()
            .1
            .peer_certificates()
            .expect("also in a resumed session");
        assert_eq!(
            Serial::from_certificate(&presented[0]).expect("a serial"),
            alice.chain.serial
        );
        Ok::<_, (String, String)>(streams.1.get_ref().1.handshake_kind())
    };
    assert_eq!(kind().await, Ok(Some(HandshakeKind::Full)));
    assert_eq!(
        kind().await,
        Ok(Some(HandshakeKind::Resumed)),
        "resumption must work for this test to be meaningful"
    );

    reloadable.send_replace(Arc::new(new_config(cluster.trust_store())));
    assert_eq!(
        kind().await,
        Ok(Some(HandshakeKind::Full)),
        "sessions from before the reload are not resumed"
    );
    assert_eq!(kind().await, Ok(Some(HandshakeKind::Resumed)));

    let mut revoking = cluster.trust_store();
    revoking.revoked_serials.insert(alice.chain.serial.clone());
    reloadable.send_replace(Arc::new(new_config(revoking)));
    let (server, _) = kind()
        .await
        .expect_err("resumption must not bypass revocation");
    assert!(server.contains("was revoked"), "{server}");
}

#[tokio::test]
async fn peers_require_member_certificates_and_never_resume() {
    let cluster = cluster();
    let trust_store = Arc::new(cluster.trust_store());
    let one = issue(&cluster, &member_subject(1));
    let two = issue(&cluster, &member_subject(2));
    let configs = |own: &KeyPairChain| peer_tls_configs(own, trust_store.clone()).expect("configs");
    let one = configs(&one);
    let two = configs(&two);
    for _ in 0..2 {
        let streams = handshake(one.server.clone(), two.client.clone(), "any.name")
            .await
            .expect("members");
        assert_eq!(
            identity_at_server(&streams, &trust_store, CertificatePurpose::Peer),
            IdentityKind::Member(2)
        );

        let presented = streams
            .0
            .get_ref()
            .1
            .peer_certificates()
            .expect("mutual TLS");
        let server = trust_store
            .verify_chain(presented, CertificatePurpose::Peer)
            .expect("a member");
        assert_eq!(server.member_id(), Some(1));
        assert_eq!(
            streams.1.get_ref().1.handshake_kind(),
            Some(HandshakeKind::Full)
        );
        assert_eq!(
            streams.1.get_ref().1.protocol_version(),
            Some(rustls::ProtocolVersion::TLSv1_3)
        );
        assert_eq!(streams.1.get_ref().1.alpn_protocol(), Some(PEER_PROTOCOL));
    }

    for subject in [user("alice"), admin("root"), CertificateSubject::JoinServer] {
        let impostor = configs(&issue(&cluster, &subject));
        let (server, _) = handshake(one.server.clone(), impostor.client, "any.name")
            .await
            .expect_err("not a member");
        assert!(server.contains("member"), "{server}");

        let (_, client) = handshake(impostor.server, one.client.clone(), "any.name")
            .await
            .expect_err("not a member");
        assert!(
            client.contains("expected a member certificate")
                || client.contains("not valid for members"),
            "{client}"
        );
    }

    let other = crate::ca::tests::cluster();
    let other = peer_tls_configs(
        &issue(&other, &member_subject(2)),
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
async fn peer_port_rejects_non_members() {
    let cluster = cluster();
    let own = peer_tls_configs(
        &issue(&cluster, &member_subject(1)),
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
    assert!(
        server.contains("no common application protocol")
            && client.contains("no common application protocol")
    );
}

#[tokio::test]
async fn joining_host_accepts_only_pinned_cluster() {
    let ours = cluster();
    let theirs = cluster();
    let join_listener =
        |cluster: &Cluster, subject: &CertificateSubject, roots: &[CertificateDer<'static>]| {
            Arc::new(
                join_server_config(
                    &issue(cluster, subject),
                    &TrustStore::new(cluster.domain, roots.to_vec()),
                    signed_by(cluster.trust_store()),
                )
                .expect("a config"),
            )
        };

    let pinned = RootPin::from_certificate(&ours.root.certificate).expect("a root");
    let client = Arc::new(pinned.client_config().expect("a config"));
    let roots = [ours.root.certificate.clone()];
    let streams = handshake(
        join_listener(&ours, &CertificateSubject::JoinServer, &roots),
        client.clone(),
        "10.0.0.1",
    )
    .await
    .expect("pinned");
    let presented = streams.0.get_ref().1.peer_certificates().expect("a chain");
    assert_eq!(pinned.verify(presented), Ok(ours.domain));

    // A man in the middle with a CA of its own, first alone and then with our public root certificate added to its
    // chain.
    let their_root = [theirs.root.certificate.clone()];
    let both = [
        theirs.root.certificate.clone(),
        ours.root.certificate.clone(),
    ];

    let (_, error) = handshake(
        join_listener(&theirs, &CertificateSubject::JoinServer, &their_root),
        client.clone(),
        "a.b",
    )
    .await
    .expect_err("not pinned");
    assert!(error.contains("does not match the pin"), "{error}");

    handshake(
        join_listener(&theirs, &CertificateSubject::JoinServer, &both),
        client.clone(),
        "a.b",
    )
    .await
    .expect_err("not signed by the pinned root");
    handshake(
        join_listener(&ours, &CertificateSubject::JoinServer, &[]),
        client.clone(),
        "a.b",
    )
    .await
    .expect_err("no root in the chain");

    // A client or member of the cluster that impersonates the join listener.
    for subject in [
        member_subject(1),
        user("alice"),
        CertificateSubject::Console {
            names: vec!["a.b".to_owned()],
        },
    ] {
        handshake(
            join_listener(&ours, &subject, &roots),
            client.clone(),
            "a.b",
        )
        .await
        .expect_err("no join listener");
    }
}

#[tokio::test]
async fn console_requests_no_client_certificate() {
    let cluster = cluster();
    let names = vec!["console.example".to_owned(), "10.0.0.7".to_owned()];
    let own = issue(&cluster, &CertificateSubject::Console { names });
    let listener = console_server_config(
        &crate::tls::TlsPolicy::default(),
        static_resolver(&own).expect("a pair"),
        None,
        &[b"h2", b"http/1.1"],
    )
    .expect("a config");
    let listener = Arc::new(listener);
    let admin = issue(&cluster, &admin("root"));
    for (name, own) in [("console.example", None), ("10.0.0.7", Some(&admin))] {
        let streams = handshake(
            listener.clone(),
            Arc::new(client_config(&cluster, own)),
            name,
        )
        .await
        .expect("accepted");
        assert!(streams.1.get_ref().1.peer_certificates().is_none());
    }
}

#[test]
fn classifies_alpn_offers() {
    let alpn = |names: &[&'static [u8]]| PeerAlpn::from_client_hello(Some(names.iter().copied()));
    assert_eq!(alpn(&[PEER_PROTOCOL]), PeerAlpn::Peer);
    assert_eq!(alpn(&[JOIN_PROTOCOL]), PeerAlpn::Join);
    assert_eq!(alpn(&[b"h2", JOIN_PROTOCOL]), PeerAlpn::Join);
    assert_eq!(alpn(&[b"h2"]), PeerAlpn::Other);
    assert_eq!(alpn(&[]), PeerAlpn::Other);

    assert_eq!(
        PeerAlpn::from_client_hello(None::<std::iter::Empty<&[u8]>>),
        PeerAlpn::Other
    );
}
