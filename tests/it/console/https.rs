//! Browser connections over TLS, with the server's certificates.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_tests::process::TestDir;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{
    ClientConfig, ClientConnection, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    StreamOwned,
};

use super::Response;

/// Files of a test CA and of a server certificate that it issued.
pub(super) struct Files {
    pub(super) ca: PathBuf,
    pub(super) cert: PathBuf,
    pub(super) key: PathBuf,
}

impl Files {
    /// Generates a CA and a certificate for these names.
    pub(super) fn new(dir: &TestDir, name: &str, names: &[&str]) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        let issuer = CertifiedIssuer::self_signed(params, key).expect("a certificate");
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let leaf = CertificateParams::new(names).expect("names");
        let key = KeyPair::generate().expect("a key");
        let leaf = leaf.signed_by(&key, &issuer).expect("a certificate");

        let write = |kind: &str, text: &str| {
            let path = dir.path().join(format!("{name}.{kind}"));
            kvorum_tests::process::write_private(&path, text.as_bytes());
            path
        };
        Self {
            ca: write("ca", &issuer.pem()),
            cert: write("crt", &leaf.pem()),
            key: write("key", &key.serialize_pem()),
        }
    }
}

/// Address of a console, and the TLS configuration of a browser.
#[derive(Clone)]
pub(super) struct Https {
    pub(super) address: String,
    config: Arc<ClientConfig>,
}

pub(super) type Stream = StreamOwned<ClientConnection, TcpStream>;

impl Https {
    /// Creates a client that trusts `ca`, optionally with a client certificate and key.
    pub(super) fn new(address: &str, ca: &Path, identity: Option<(&Path, &Path)>) -> Self {
        let mut roots = RootCertStore::empty();
        for root in certificates(ca) {
            roots.add(root).expect("a root");
        }

        let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_root_certificates(roots);
        let mut config = match identity {
            Some((cert, key)) => {
                let key = PrivateKeyDer::from_pem_file(key).expect("a key");
                builder
                    .with_client_auth_cert(certificates(cert), key)
                    .expect("a valid pair")
            }
            None => builder.with_no_client_auth(),
        };

        // Offer both protocols, as browsers do.
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Self {
            address: address.to_owned(),
            config: Arc::new(config),
        }
    }

    /// Connects with this SNI name.
    pub(super) fn connect(&self, name: &str) -> std::io::Result<Stream> {
        let socket = TcpStream::connect(&self.address)?;
        socket.set_nodelay(true)?;
        let name = ServerName::try_from(name.to_owned()).expect("a name");
        let session = ClientConnection::new(Arc::clone(&self.config), name);
        let mut stream = StreamOwned::new(session.expect("a config"), socket);
        while stream.conn.is_handshaking() {
            stream.conn.complete_io(&mut stream.sock)?;
        }
        Ok(stream)
    }

    /// Sends one request on a new connection. `host` is used for SNI and the Host header.
    pub(super) fn send(
        &self,
        method: &str,
        path: &str,
        host: &str,
        cookie: &str,
        body: &str,
    ) -> std::io::Result<Response> {
        let mut stream = self.connect(host)?;
        let port = self.address.rsplit(':').next().expect("a port");
        let length = body.len();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nhost: {host}:{port}\r\norigin: https://{host}:{port}\r\nx-kvorum: 1\r\n\
             content-type: application/json\r\ncookie: {cookie}\r\nconnection: close\r\n\
             content-length: {length}\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes())?;

        let mut response = Vec::new();
        // The response is valid even if the server closes without a TLS close_notify.
        let read = stream.read_to_end(&mut response);
        match (read, response.is_empty()) {
            (Err(error), true) => Err(error),
            (_, true) => Err(std::io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(Response::read(&String::from_utf8_lossy(&response))),
        }
    }
}

pub(super) fn certificates(path: &Path) -> Vec<CertificateDer<'static>> {
    let read = CertificateDer::pem_file_iter(path).expect("the file exists");
    read.collect::<Result<_, _>>().expect("PEM")
}

/// Returns the unverified certificate that a listener presents for an SNI name.
pub(super) fn presented_certificate(
    address: &str,
    name: &str,
) -> std::io::Result<CertificateDer<'static>> {
    let stream = insecure_client(address).connect(name)?;
    let chain = stream
        .conn
        .peer_certificates()
        .expect("the server presents a certificate");
    Ok(chain[0].clone())
}

/// Returns a client that does not verify server certificates.
pub(super) fn insecure_client(address: &str) -> Https {
    let provider = Arc::new(default_provider());
    let config = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .expect("versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(NoVerification(provider)))
        .with_no_client_auth();

    Https {
        address: address.to_owned(),
        config: Arc::new(config),
    }
}

/// Accepts every server certificate.
#[derive(Debug)]
struct NoVerification(Arc<CryptoProvider>);

impl ServerCertVerifier for NoVerification {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
