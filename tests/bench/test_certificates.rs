//! Certificates for one server and its clients, generated for each run.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr},
    os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    sync::Arc,
};

use std::io::Write as _;

use anyhow::{Context as _, Result};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType};
use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    server::WebPkiClientVerifier,
};

/// Certificate files for a server, and the TLS configuration for its clients.
#[derive(Clone, Debug)]
pub(crate) struct TestCertificates {
    dir: PathBuf,
    pub(crate) client: Arc<ClientConfig>,
}

const CHAIN: &str = "server.crt";
const KEY: &str = "server.key";
const CA: &str = "ca.crt";
/// Common name of the client certificate.
pub(crate) const USER: &str = "bench";

impl TestCertificates {
    /// Generates a CA, a server certificate for 127.0.0.1 and a client certificate, all with P-256 keys.
    pub(crate) fn generate(dir: &Path) -> Result<Self> {
        fs::create_dir_all(dir).with_context(|| format!("failed to create {}", dir.display()))?;
        fs::set_permissions(dir, fs::Permissions::from_mode(0o700))?;
        let mut params = CertificateParams::new([])?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);

        let ca = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;
        let signed = || -> Result<(String, CertificateDer<'static>, KeyPair)> {
            let mut params = CertificateParams::new([])?;
            params.distinguished_name.push(DnType::CommonName, USER);
            let address = IpAddr::V4(Ipv4Addr::LOCALHOST);
            params.subject_alt_names = vec![SanType::IpAddress(address)];
            let key = KeyPair::generate()?;
            let leaf = params.signed_by(&key, &ca)?;
            Ok((leaf.pem(), leaf.der().clone(), key))
        };
        let (server_pem, _, server_key) = signed()?;
        let (_, client_der, client_key) = signed()?;
        write(&dir.join(CHAIN), &server_pem)?;
        write(&dir.join(KEY), &server_key.serialize_pem())?;
        write(&dir.join(CA), &ca.pem())?;

        let key = PrivateKeyDer::try_from(client_key.serialize_der())
            .map_err(|reason| anyhow::anyhow!("invalid client key: {reason}"))?;
        Self::new(dir, vec![client_der], key)
    }

    /// Reads the client's files that `kvorum app add` has written to `dir`.
    pub(crate) fn of_application(dir: &Path) -> Result<Self> {
        let chain = CertificateDer::pem_file_iter(dir.join(format!("{USER}.crt")))?;
        let key = PrivateKeyDer::from_pem_file(dir.join(format!("{USER}.key")))?;
        Self::new(dir, chain.collect::<Result<_, _>>()?, key)
    }

    fn new(
        dir: &Path,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<Self> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots(dir)?)
            .with_client_auth_cert(chain, key)?;
        client.alpn_protocols = vec![b"h2".to_vec()];

        Ok(Self {
            dir: dir.to_path_buf(),
            client: Arc::new(client),
        })
    }

    /// Returns the TLS flags, which are the same for etcd and kvorum.
    pub(crate) fn flags(&self) -> [(&'static str, String); 3] {
        let path = |name| self.dir.join(name).display().to_string();
        [
            ("--cert-file", path(CHAIN)),
            ("--key-file", path(KEY)),
            ("--trusted-ca-file", path(CA)),
        ]
    }
}

/// Returns the configuration of a server with the certificates in `dir`. It requires a client certificate.
pub(crate) fn server_config(dir: &Path) -> Result<ServerConfig> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let clients = WebPkiClientVerifier::builder_with_provider(roots(dir)?.into(), provider.clone());
    let chain = vec![CertificateDer::from_pem_file(dir.join(CHAIN))?];
    let key = PrivateKeyDer::from_pem_file(dir.join(KEY))?;

    let builder =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    Ok(builder
        .with_client_cert_verifier(clients.build()?)
        .with_single_cert(chain, key)?)
}

fn roots(dir: &Path) -> Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(dir.join(CA))?)?;
    Ok(roots)
}

fn write(path: &Path, text: &str) -> Result<()> {
    let file = fs::File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path);
    file.and_then(|mut file| file.write_all(text.as_bytes()))
        .with_context(|| format!("failed to write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;

    use kvorum_test_support::TempDir;
    use rustls::{ServerConnection, Stream};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    use super::*;
    use crate::client::start_tls;

    /// Echo server that requires a client certificate, like the real servers.
    fn echo(certificates: &TestCertificates, listener: TcpListener) {
        let config = server_config(&certificates.dir).expect("a configuration");
        let (mut socket, _) = listener.accept().expect("a client");
        let mut tls = ServerConnection::new(Arc::new(config)).expect("a configuration");
        let mut stream = Stream::new(&mut tls, &mut socket);
        let mut received = [0; 4];
        stream.read_exact(&mut received).expect("four bytes");
        stream.write_all(&received).expect("written");
        assert!(tls.peer_certificates().is_some(), "no client certificate");
    }

    #[tokio::test]
    async fn connects_with_mutual_tls() {
        let temp = TempDir::new();
        let dir = temp.join("bench-tls");
        let certificates = TestCertificates::generate(&dir).expect("certificates");
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let address = listener.local_addr().expect("bound");
        let server = certificates.clone();
        let server = std::thread::spawn(move || echo(&server, listener));

        let socket = TcpStream::connect(address).await.expect("connect");
        let mut stream = start_tls(socket, certificates.client.clone())
            .await
            .expect("handshake");
        stream.write_all(b"ping").await.expect("write");
        stream.flush().await.expect("flush");

        let mut received = [0; 4];
        stream.read_exact(&mut received).await.expect("read");
        assert_eq!(&received, b"ping");

        server.join().expect("server thread");
    }
}
