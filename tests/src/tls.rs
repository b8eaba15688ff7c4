//! TLS client with certificate files, as users of a cluster have them. It records the certificates that servers
//! present.

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::{fs, io};

use kvorum_proto::etcdserverpb::RangeRequest;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{
    ClientConfig, ClientConnection, DigitallySignedStruct, RootCertStore, SignatureScheme,
    StreamOwned,
};

use crate::access::{Denial, is_served, is_served_async};
use crate::http::{self, Response};
use crate::rpc::Rpc;
use crate::until::{WAIT_TIMEOUT, until, until_async};

/// All certificates that a server has presented.
#[derive(Clone, Debug, Default)]
pub struct PresentedCertificates(Arc<Mutex<BTreeSet<Vec<u8>>>>);

impl PresentedCertificates {
    fn record(&self, leaf: &CertificateDer<'_>) {
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        seen.insert(leaf.to_vec());
    }

    pub fn count(&self) -> usize {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).len()
    }
}

/// Paths of a client's certificate, its key and its trusted roots.
#[derive(Clone, Debug)]
pub struct Files {
    pub cert: PathBuf,
    pub key: PathBuf,
    pub roots: PathBuf,
}

impl Files {
    /// Files created by `kvorum app add USER --out-dir DIR`.
    pub fn in_dir(dir: &Path, user: &str) -> Self {
        Self {
            cert: dir.join(format!("{user}.crt")),
            key: dir.join(format!("{user}.key")),
            roots: dir.join("ca.crt"),
        }
    }

    /// Returns the flags with which `kvorum` and etcdctl use these files.
    pub fn flags(&self) -> [String; 3] {
        let flags = [
            ("cacert", &self.roots),
            ("cert", &self.cert),
            ("key", &self.key),
        ];
        flags.map(|(flag, path)| format!("--{flag}={}", path.display()))
    }

    /// Returns the certificate file's content, to detect renewals.
    pub fn state(&self) -> Vec<u8> {
        fs::read(&self.cert).unwrap_or_default()
    }

    /// Loads the files, retrying if a concurrent renewal made key and certificate mismatch.
    pub fn load_config(&self, seen: &PresentedCertificates) -> Arc<ClientConfig> {
        until(|| self.config(seen))
    }

    fn config(&self, seen: &PresentedCertificates) -> Result<Arc<ClientConfig>, rustls::Error> {
        let mut roots = RootCertStore::empty();
        for root in certificates(&self.roots) {
            roots.add(root).expect("a root");
        }

        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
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

    /// Sends an HTTP request, such as `GET /metrics`, on a new connection; see [`http::request`].
    pub fn request(
        &self,
        address: SocketAddr,
        method_and_path: &str,
        headers: &[&str],
        body: &str,
    ) -> io::Result<Response> {
        http::request(self.connect_http1(address)?, method_and_path, headers, body)
    }

    /// Returns `true` if a GET of this path succeeds, and `false` if the member rejects the certificate; see [`is_served`].
    #[track_caller]
    pub fn is_accepted(&self, address: SocketAddr, path: &str) -> bool {
        let request = format!("GET {path}");
        let host = format!("Host: {address}");
        is_served(Denial::Certificate, || {
            self.request(address, &request, &[&host], "")?.ok()
        })
    }

    /// Returns `true` if a new gRPC connection can read the key, and `false` after this denial; see [`is_served`].
    pub async fn can_read(&self, address: SocketAddr, key: &str, denial: Denial) -> bool {
        let request = RangeRequest {
            key: key.to_owned().into(),
            ..RangeRequest::default()
        };

        is_served_async(denial, async || {
            let rpc = self.connect(address).await?;
            anyhow::Ok(rpc.with_tls_alert(rpc.call(request.clone())).await?)
        })
        .await
    }

    /// Waits until the member rejects the certificate on a new gRPC connection.
    pub async fn wait_until_rejected(&self, address: SocketAddr) {
        until_async(async || {
            let is_served = self.can_read(address, "k", Denial::Certificate).await;
            (!is_served)
                .then_some(())
                .ok_or("a new connection is served")
        })
        .await;
    }

    /// Opens a connection for HTTP/1.
    ///
    /// # Errors
    /// Returns an error if nothing listens at the address.
    pub fn connect_http1(
        &self,
        address: SocketAddr,
    ) -> io::Result<StreamOwned<ClientConnection, TcpStream>> {
        let mut config = ClientConfig::clone(&self.load_config(&PresentedCertificates::default()));
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let tls = ClientConnection::new(Arc::new(config), ServerName::from(address.ip()));

        let socket = TcpStream::connect(address)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(WAIT_TIMEOUT))?;
        Ok(StreamOwned::new(tls.map_err(io::Error::other)?, socket))
    }

    /// Opens a gRPC connection.
    pub async fn connect(&self, address: SocketAddr) -> Result<Rpc, tonic::transport::Error> {
        let config = self.load_config(&PresentedCertificates::default());
        Rpc::connect_tls(address, config).await
    }
}

pub fn certificates(path: &Path) -> Vec<CertificateDer<'static>> {
    let read = CertificateDer::pem_file_iter(path).expect("a file");
    read.map(|c| c.expect("a certificate")).collect()
}

/// Performs standard verification and records the server's certificate.
#[derive(Debug)]
struct RecordingVerifier {
    inner: Arc<WebPkiServerVerifier>,
    seen: PresentedCertificates,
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
