//! TLS client with certificate files, as users of a cluster have them. It records the certificates that servers
//! present.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use kvorum_pki::Serial;
use kvorum_tests::rpc::Rpc;
use kvorum_tests::until::until;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};

use super::Member;

/// Serial numbers of all certificates that a server has presented.
#[derive(Clone, Debug, Default)]
pub(crate) struct PresentedSerials(Arc<Mutex<BTreeSet<String>>>);

impl PresentedSerials {
    fn record(&self, leaf: &CertificateDer<'_>) {
        let serial = Serial::from_certificate(leaf)
            .expect("a certificate")
            .to_string();
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        seen.insert(serial);
    }

    pub(crate) fn count(&self) -> usize {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).len()
    }
}

/// Paths of a client's certificate, its key and its trusted roots.
#[derive(Clone, Debug)]
pub(crate) struct Files {
    pub(crate) cert: PathBuf,
    pub(crate) key: PathBuf,
    pub(crate) roots: PathBuf,
}

impl Files {
    /// Files created by `kvorum cert client USER --out-dir DIR`.
    pub(crate) fn in_dir(dir: &Path, user: &str) -> Self {
        Self {
            cert: dir.join(format!("{user}.crt")),
            key: dir.join(format!("{user}.key")),
            roots: dir.join("ca.crt"),
        }
    }

    /// Issues a client certificate with the CLI.
    pub(crate) fn issue(member: &Member, dir: &Path, user: &str, extra_args: &[&str]) -> Self {
        let out = dir.to_string_lossy();
        let args = ["cert", "client", user, "--out-dir", &*out];
        member.run_ok(&[&args[..], extra_args].concat());
        Self::in_dir(dir, user)
    }

    /// A member's local admin certificate.
    pub(crate) fn admin(member: &Member) -> Self {
        Self {
            cert: member.pki("admin.crt"),
            key: member.pki("admin.key"),
            roots: member.pki("ca.pem"),
        }
    }

    /// Returns the certificate file's content, to detect renewals.
    pub(crate) fn state(&self) -> Vec<u8> {
        fs::read(&self.cert).unwrap_or_default()
    }

    /// Loads the files, retrying if a concurrent renewal made key and certificate mismatch.
    pub(crate) fn load_config(&self, seen: &PresentedSerials) -> Arc<ClientConfig> {
        until(|| self.config(seen))
    }

    fn config(&self, seen: &PresentedSerials) -> Result<Arc<ClientConfig>, rustls::Error> {
        let mut roots = RootCertStore::empty();
        for root in certificates(&self.roots) {
            roots.add(root).expect("a root");
        }

        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let inner = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone());
        let verifier = Arc::new(RecordingVerifier {
            inner: inner.build().expect("roots"),
            seen: seen.clone(),
        });
        let key = PrivateKeyDer::from_pem_file(&self.key).expect("a key");

        let mut config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the default TLS versions")
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_client_auth_cert(certificates(&self.cert), key)?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config))
    }

    pub(crate) async fn connect(
        &self,
        address: SocketAddr,
    ) -> Result<Rpc, tonic::transport::Error> {
        let config = self.load_config(&PresentedSerials::default());
        Rpc::connect_tls(address, config).await
    }
}

pub(crate) fn certificates(path: &Path) -> Vec<CertificateDer<'static>> {
    let read = CertificateDer::pem_file_iter(path).expect("a file");
    read.map(|c| c.expect("a certificate")).collect()
}

/// Returns the client address of a member.
pub(crate) fn address(member: &Member) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], member.server.port()))
}

/// Performs standard verification and records the server's certificate.
#[derive(Debug)]
struct RecordingVerifier {
    inner: Arc<WebPkiServerVerifier>,
    seen: PresentedSerials,
}

impl ServerCertVerifier for RecordingVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let verified = self
            .inner
            .verify_server_cert(leaf, intermediates, name, ocsp, now)?;
        self.seen.record(leaf);
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner.verify_tls12_signature(message, leaf, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner.verify_tls13_signature(message, leaf, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

/// Sends an HTTP/1.1 GET request and returns the raw response.
pub(crate) async fn http_get(at: SocketAddr, files: &Files, path: &str) -> String {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let config = files.load_config(&PresentedSerials::default());
    let mut config = ClientConfig::clone(&config);
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let socket = tokio::net::TcpStream::connect(at)
        .await
        .expect("the server is listening");
    let name = ServerName::from(at.ip());
    let mut stream = connector.connect(name, socket).await.expect("accepted");
    let request = format!("GET {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("sent");

    let mut response = Vec::new();
    // Treat a close without a TLS close_notify as end of stream.
    let _ended = stream.read_to_end(&mut response).await;
    String::from_utf8_lossy(&response).into_owned()
}
