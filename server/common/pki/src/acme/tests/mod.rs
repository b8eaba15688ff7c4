//! Tests without a CA: invalid settings, restarts, selection of the certificate, and a CA that does not respond.

use std::path::Path;

use kvorum_test_support::TempDir;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::{CertificateDer, ServerName};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;
use crate::ca::tests::{SECOND, cluster};
use crate::crypto_provider::provider;
use crate::tls::{console_server_config, static_resolver};
use crate::{CertificateSubject, KeyPairChain, Validity};

mod pebble;

pub(super) fn options(dir: &Path, directory_url: &str, ca_pem: &str) -> AcmeOptions {
    AcmeOptions {
        directory_url: directory_url.to_owned(),
        names: vec!["B.kvorum.test".to_owned(), "a.kvorum.test".to_owned()],
        contacts: vec!["mailto:admin@kvorum.test".to_owned()],
        cache_dir: dir.join("acme"),
        directory_ca_pem: Some(ca_pem.as_bytes().to_vec()),
        retry_delay: SECOND,
    }
}

/// Returns a certificate for `names` and the PEM of its newly generated root CA.
pub(super) fn server(names: &[&str], lifetime_s: u32) -> (KeyPairChain, String) {
    server_valid(
        names,
        Validity::from_now(Timestamp::now(), lifetime_s * SECOND),
    )
}

fn server_valid(names: &[&str], validity: Validity) -> (KeyPairChain, String) {
    let cluster = cluster();
    let names = names.iter().map(|name| (*name).to_owned()).collect();
    let key_pair_chain = cluster.issue(&CertificateSubject::Console { names }, validity);
    let root = std::slice::from_ref(&cluster.root.certificate);
    (key_pair_chain, crate::certificates_to_pem(root))
}

pub(super) fn fallback() -> (ReloadableTls, CertificateDer<'static>) {
    let (fallback, _) = server(&["own.kvorum.test"], 3600);
    let config = console_server_config(
        &crate::tls::TlsPolicy::default(),
        static_resolver(&fallback).expect("a pair"),
        None,
        &[],
    )
    .expect("a config");
    (
        ReloadableTls::new(Arc::new(config)),
        fallback.chain.leaf().clone(),
    )
}

/// Returns the configuration of a client that accepts any certificate.
pub(super) fn client_config(protocols: &[&[u8]]) -> Arc<ClientConfig> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth();
    config
        .dangerous()
        .set_certificate_verifier(Arc::new(AcceptAll));
    config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
    Arc::new(config)
}

/// Returns the certificate that the resolver selects for this name and these protocols.
async fn selected(
    resolver: &Arc<AcmeResolver>,
    name: &str,
    protocols: &[&[u8]],
) -> Option<CertificateDer<'static>> {
    let listener = console_server_config(
        &crate::tls::TlsPolicy::default(),
        resolver.clone(),
        None,
        &[b"h2", ACME_TLS_ALPN_NAME],
    );

    let (client_io, server_io) = tokio::io::duplex(64 * 1024);
    let name = ServerName::try_from(name.to_owned()).expect("a name");
    let (accepted, connected) = tokio::join!(
        TlsAcceptor::from(Arc::new(listener.expect("a config"))).accept(server_io),
        TlsConnector::from(client_config(protocols)).connect(name, client_io),
    );
    accepted.ok()?;
    let connected = connected.ok()?;
    Some(connected.get_ref().1.peer_certificates()?.first()?.clone())
}

#[derive(Debug)]
struct AcceptAll;

impl rustls::client::danger::ServerCertVerifier for AcceptAll {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: rustls_pki_types::UnixTime,
    ) -> Result<rustls::client::danger::ServerCertVerified, rustls::Error> {
        Ok(rustls::client::danger::ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &rustls::DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        Ok(rustls::client::danger::HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &rustls::DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        Ok(rustls::client::danger::HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
        provider()
            .signature_verification_algorithms
            .supported_schemes()
    }
}

pub(super) async fn wait_for(
    status: &mut watch::Receiver<AcmeStatus>,
    condition: impl FnMut(&AcmeStatus) -> bool,
) -> AcmeStatus {
    let found = tokio::time::timeout(Duration::from_secs(120), status.wait_for(condition)).await;
    found.expect("in time").expect("manager is running").clone()
}

/// Runs a manager for one order, which fails, and returns the error.
pub(super) async fn order_error(options: &AcmeOptions) -> String {
    let mut options = options.clone();
    options.retry_delay = RETRY_DELAY;
    let manager = AcmeManager::new(options, fallback().0);
    let mut status = manager.status();
    let is_finished = |status: &AcmeStatus| status.next_attempt > Timestamp::now().whole_second();
    assert!(!is_finished(&status.borrow()), "an order is due");

    let failed = tokio::select! {
        () = manager.run() => unreachable!("run never returns"),
        failed = wait_for(&mut status, is_finished) => failed,
    };
    failed.last_error.expect("an error")
}

#[test]
fn rejects_non_public_names() {
    let error = |names: &[String]| check_names(names).expect_err("rejected").to_string();
    for name in [
        "10.0.0.1",
        "*.example.net",
        "localhost",
        "a b.example",
        "",
        "::1",
        "a.example.",
    ] {
        let error = error(&[name.to_owned()]);
        assert!(error.contains("not a DNS name"), "{name}: {error}");
    }

    assert!(error(&[]).contains("not 0"));
    assert!(error(&vec!["a.example".to_owned(); 101]).contains("not 101"));
}

#[tokio::test]
async fn selects_certificate_by_server_name() {
    let dir = TempDir::new();
    let (fallback, fallback_leaf) = fallback();
    let options = options(dir.path(), "https://ca.example/dir", "");
    let manager = AcmeManager::new(options, fallback);
    let resolver = manager.resolver();
    let names = &manager.options.names;
    let h2: &[&[u8]] = &[b"h2"];
    let fallback_leaf = Some(fallback_leaf);
    assert_eq!(
        selected(&resolver, "a.kvorum.test", h2).await,
        fallback_leaf
    );

    let (public, _) = server(&["a.kvorum.test", "b.kvorum.test"], 3600);
    resolver.install(names, &public).expect("a pair");
    let public_leaf = Some(public.chain.leaf().clone());

    // A client sends no name if it connects to an address.
    for (name, expected) in [
        ("a.kvorum.test", &public_leaf),
        ("B.Kvorum.Test", &public_leaf),
        ("own.kvorum.test", &fallback_leaf),
        ("10.0.0.1", &fallback_leaf),
    ] {
        assert_eq!(selected(&resolver, name, h2).await, *expected, "{name}");
    }

    // Only a validating CA offers just this protocol, and no order is in progress.
    let acme_only: &[&[u8]] = &[ACME_TLS_ALPN_NAME];
    assert_eq!(selected(&resolver, "a.kvorum.test", acme_only).await, None);

    let both: &[&[u8]] = &[ACME_TLS_ALPN_NAME, b"h2"];
    assert_eq!(
        selected(&resolver, "a.kvorum.test", both).await,
        public_leaf
    );

    let past = Validity::from_now(Timestamp::now() - 120 * SECOND, 60 * SECOND);
    let (expired, _) = server_valid(&["a.kvorum.test"], past);
    resolver.install(names, &expired).expect("a pair");
    assert_eq!(
        selected(&resolver, "a.kvorum.test", h2).await,
        fallback_leaf
    );
}

#[tokio::test]
async fn restart_restores_certificate_and_failure_count() {
    let dir = TempDir::new();
    let options = options(dir.path(), "https://ca.example/dir", "");
    let start = || AcmeManager::new(options.clone(), fallback().0);
    let status = |manager: &AcmeManager| manager.status().borrow().clone();
    let first = start();
    let due_now = |options: &AcmeOptions| AcmeStatus {
        names: options.names.clone(),
        directory_url: options.directory_url.clone(),
        ..AcmeStatus::default()
    };
    assert_eq!(status(&first), due_now(&options));

    let store = &first.store;
    // A timestamp from a wrong clock must not delay the next order for years.
    let soon = Timestamp::now().whole_second() + 3000 * SECOND;
    for next in [soon, Timestamp::MAX] {
        store.write_next_order(next, 4).await.expect("stored");
        let earliest = next.min(Timestamp::now().whole_second() + RETRY_DELAY_MAX);
        let status = status(&start());
        let latest = next.min(Timestamp::now().whole_second() + RETRY_DELAY_MAX);
        assert_eq!(status.failures, 4);
        assert!((earliest..=latest).contains(&status.next_attempt));
    }

    let (public, _) = server(&["a.kvorum.test", "b.kvorum.test"], 90 * 24 * 3600);
    let validity = public.chain.validity;
    let pem = public.to_pem();
    let stored = rustls_acme::CertCache::store_cert(store, &[], "", pem.as_bytes()).await;
    stored.expect("stored");

    let second = start();
    let expected = AcmeStatus {
        not_after: Some(validity.not_after),
        next_attempt: validity.renew_at(0),
        ..due_now(&options)
    };
    assert_eq!(status(&second), expected);

    let leaf = selected(&second.resolver(), "a.kvorum.test", &[b"h2"]).await;
    assert_eq!(leaf.as_ref(), Some(public.chain.leaf()));

    // Other names need another certificate.
    let mut others = options.clone();
    others.names.push("c.kvorum.test".to_owned());
    let third = AcmeManager::new(others.clone(), fallback().0);
    assert_eq!(status(&third), due_now(&others));

    // A corrupt certificate is reported and ordered again.
    let corrupt = rustls_acme::CertCache::store_cert(store, &[], "", b"-----BEGIN").await;
    corrupt.expect("stored");
    let error = status(&start()).last_error.expect("an error");
    assert!(error.contains("certificate-"), "{error}");
}

#[tokio::test]
async fn retries_unreachable_ca_and_rejects_untrusted_ca() {
    let dir = TempDir::new();
    let (fallback, fallback_leaf) = fallback();

    // Nothing listens on this port.
    let options_for = |url: &str| options(dir.path(), url, &server(&["x.test"], 60).1);
    let manager = AcmeManager::new(options_for("https://127.0.0.1:1/dir"), fallback);
    let mut status = manager.status();
    let resolver = manager.resolver();
    let task = tokio::spawn(manager.run());
    let failed = wait_for(&mut status, |status| status.failures >= 2).await;
    let error = failed.last_error.expect("an error");
    assert!(
        error.contains("failed to connect to the CA at https://127.0.0.1:1/dir"),
        "{error}"
    );
    assert!(failed.next_attempt >= Timestamp::now().whole_second());

    let leaf = selected(&resolver, "a.kvorum.test", &[b"h2"]).await;
    assert_eq!(leaf, Some(fallback_leaf));
    task.abort();

    // This server's certificate is issued by an untrusted CA.
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0")
        .await
        .expect("a port");
    let port = listener.local_addr().expect("bound").port();
    let (untrusted, _) = server(&["127.0.0.1"], 3600);
    let tls = console_server_config(
        &crate::tls::TlsPolicy::default(),
        static_resolver(&untrusted).expect("a pair"),
        None,
        &[],
    );
    let tls = TlsAcceptor::from(Arc::new(tls.expect("a config")));

    let ca = tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let _ = tls.accept(socket).await;
        }
    });
    let mut options = options_for(&format!("https://127.0.0.1:{port}/dir"));
    options.cache_dir = dir.join("other");

    let error = order_error(&options).await;
    assert!(
        error.contains("console-acme-ca-file") && error.contains("UnknownIssuer"),
        "{error}"
    );
    ca.abort();
}

#[tokio::test]
async fn skips_order_if_schedule_cannot_be_stored() {
    let dir = TempDir::new();
    let options = options(dir.path(), "https://127.0.0.1:1/dir", "");
    std::fs::write(&options.cache_dir, "in the way").expect("written");
    let error = order_error(&options).await;
    assert!(
        error.contains("order skipped") && error.contains("not a directory"),
        "{error}"
    );
}

#[test]
fn delays_double_up_to_six_hours() {
    let delays =
        [0, 1, 2, 6, 7, u32::MAX].map(|failures| retry_delay(RETRY_DELAY, failures).as_secs());
    assert_eq!(delays, [300, 600, 1200, 19200, 21600, 21600]);
}
