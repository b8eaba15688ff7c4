//! Member with a cluster CA, and clients with its certificates.

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kvorum_member::{Member, MemberHandle, MemberOptions};
use kvorum_peer::{PeerOptions, Peers};
use kvorum_pki::{KeyPair, csr, secret_files};
use kvorum_proto::kvorumpb::client_key::IssuedBy;
use kvorum_proto::kvorumpb::revocation::Subject;
use kvorum_proto::kvorumpb::{CertificateIssueRequest, CertificateKind};
use kvorum_test_support::TempDir;
use kvorum_tests::rpc::Rpc;
use kvorum_tests::until::{WAIT_TIMEOUT, until_async};
use kvorum_trust::{
    CaChange, CaOptions, CertificateLifetimes, CertificateManager, KeyOrigin, MemberCa as _,
    create_ca,
};
use kvorum_v3rpc::{ClientServer, Listener, ListenerScope, ServerOptions};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::administrators::add_application;

/// Waits until the member has a certificate from the cluster CA.
async fn wait_for_ca(handle: &MemberHandle) {
    let id = handle.identity().member_id;
    until_async(async || {
        let is_ready = handle.ca_state().member_statuses.contains_key(&id);
        is_ready.then_some(()).ok_or("the cluster CA is not ready")
    })
    .await;
}

/// Waits for `future`, and panics if it does not complete in time.
pub(crate) async fn expect_end<T>(what: &str, future: impl Future<Output = T>) -> T {
    let result = tokio::time::timeout(WAIT_TIMEOUT, future).await;
    result.unwrap_or_else(|_| panic!("{what} did not end"))
}

/// Certificate chain and key of a client.
pub(crate) struct ClientCredentials {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    pub(crate) serial: Vec<u8>,
}

/// A single member inside the test process, so that tests can reach its handle. It stops when dropped.
pub(crate) struct InProcessMember {
    pub(crate) address: SocketAddr,
    /// Addresses of the HTTP and metrics listeners.
    pub(crate) other_addresses: [SocketAddr; 2],
    pub(crate) handle: MemberHandle,
    pki_dir: PathBuf,
    _directory: TempDir,
    server: Option<ClientServer>,
    member: Option<Member>,
}

impl InProcessMember {
    /// Starts a member that also accepts clients without a certificate.
    pub(crate) async fn start() -> Self {
        let directory = TempDir::new();
        let pki_dir = directory.join("pki");
        let mut options = MemberOptions {
            data_dir: directory.path().to_owned(),
            log_segment_bytes: 1 << 20,
            ..MemberOptions::default()
        };
        // On a busy host, a hash of the default cost can take longer than the login limit needs to refill.
        options.auth.bcrypt_cost = 4;

        let peers = Peers::start(PeerOptions::default()).expect("a thread");
        let member = Member::start(options, peers).expect("a member starts");
        let handle = member.handle().expect("a port");
        let options = CaOptions {
            tls_policy: kvorum_pki::tls::TlsPolicy::default(),
            pki_dir: pki_dir.clone(),
            member_id: handle.identity().member_id,
            lifetimes: CertificateLifetimes {
                node: Duration::from_secs(3600),
                client: Duration::from_secs(3600),
                console: Duration::from_secs(3600),
            },
            names: vec!["127.0.0.1".into()],
            client_cert_auth: false,
            serves_clients: true,
            clock: kvorum_peer::WallClock::default(),
        };
        create_ca(&options, "a").expect("a CA");

        let manager = CertificateManager::open(options).expect("the CA files are valid");
        let mut addresses = Vec::new();
        let listeners = [
            ListenerScope::Client,
            ListenerScope::Http,
            ListenerScope::Metrics,
        ]
        .map(|scope| {
            let socket = TcpListener::bind("127.0.0.1:0").expect("a free port");
            addresses.push(socket.local_addr().expect("bound"));
            Listener {
                socket,
                tls: Some(manager.listeners.client.subscribe()),
                allow_plaintext: false,
                scope,
            }
        });

        let options = ServerOptions {
            client_authenticator: Some(manager.listeners.authenticator.clone()),
            ..ServerOptions::default()
        };
        manager
            .run(member.handle().expect("a handle"))
            .expect("a thread");

        let handles = (0..2).map(|_| member.handle().expect("a port")).collect();
        let server = ClientServer::start(listeners.into(), handles, options).expect("threads");
        tokio::spawn(handle.run());
        member.ready().await;
        wait_for_ca(&handle).await;

        Self {
            address: addresses[0],
            other_addresses: [addresses[1], addresses[2]],
            handle,
            pki_dir,
            _directory: directory,
            server: Some(server),
            member: Some(member),
        }
    }

    /// Issues a certificate with a lifetime of `ttl_s`; 0 means the default.
    pub(crate) async fn issue(
        &self,
        kind: CertificateKind,
        user: &str,
        ttl_s: i64,
    ) -> ClientCredentials {
        let key = KeyPair::generate().expect("a key");
        let csr = csr::create(&key).expect("a request");
        let request = CertificateIssueRequest {
            csr_der: csr.into(),
            kind: kind.into(),
            user: user.to_owned(),
            ttl_s,
            ..CertificateIssueRequest::default()
        };
        let by = IssuedBy::Administrator("test".into());
        let issued = self
            .handle
            .ca()
            .issue_certificate(by, KeyOrigin::ThisHost, &request)
            .await
            .expect("signed");
        let key = PrivateKeyDer::try_from(key.pkcs8().to_vec()).expect("a key");

        ClientCredentials {
            chain: issued.chain_der.iter().map(|c| c.to_vec().into()).collect(),
            key,
            serial: issued.serial.to_vec(),
        }
    }

    /// Issues a certificate for a user with access to all keys. The user's password is its name.
    pub(crate) async fn application(&self, user: &str) -> ClientCredentials {
        if self.handle.auth().store().user(user).is_none() {
            let admin = self.issue(CertificateKind::Admin, "boss", 0).await;
            add_application(&self.rpc(Some(&admin)).await, user).await;
        }
        self.client(user).await
    }

    /// Issues a certificate without creating its user.
    pub(crate) async fn client(&self, user: &str) -> ClientCredentials {
        self.issue(CertificateKind::Client, user, 0).await
    }

    /// Returns the member's own certificate and key.
    pub(crate) fn node(&self) -> ClientCredentials {
        let pem = std::fs::read(self.pki_dir.join(secret_files::MEMBER_PEM)).expect("readable");
        let chain = CertificateDer::pem_slice_iter(&pem).map(|c| c.expect("readable"));
        ClientCredentials {
            chain: chain.collect(),
            key: PrivateKeyDer::from_pem_slice(&pem).expect("a key"),
            serial: Vec::new(),
        }
    }

    pub(crate) fn tls(
        &self,
        credentials: Option<&ClientCredentials>,
        protocol: &[u8],
    ) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        for root in self.handle.ca_state().roots.values() {
            let root = CertificateDer::from(root.der.to_vec());
            roots.add(root).expect("a root");
        }

        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the default protocol versions")
            .with_root_certificates(roots);
        let mut config = match credentials {
            None => config.with_no_client_auth(),
            Some(credentials) => config
                .with_client_auth_cert(credentials.chain.clone(), credentials.key.clone_key())
                .expect("a pair"),
        };
        config.alpn_protocols = vec![protocol.to_vec()];
        Arc::new(config)
    }

    /// Opens a gRPC connection.
    pub(crate) async fn rpc(&self, credentials: Option<&ClientCredentials>) -> Rpc {
        let tls = self.tls(credentials, b"h2");
        Rpc::connect_tls(self.address, tls)
            .await
            .expect("the client is accepted")
    }

    /// Opens a raw TLS connection to the client listener.
    pub(crate) async fn raw(
        &self,
        config: Arc<ClientConfig>,
    ) -> std::io::Result<TlsStream<TcpStream>> {
        Self::raw_at(self.address, config).await
    }

    pub(crate) async fn raw_at(
        address: SocketAddr,
        config: Arc<ClientConfig>,
    ) -> std::io::Result<TlsStream<TcpStream>> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let name = ServerName::from(address.ip());
        TlsConnector::from(config).connect(name, socket).await
    }

    pub(crate) async fn revoke(&self, subject: Subject) {
        let revoked = self.handle.ca().change("test", CaChange::Revoke(subject));
        revoked.await.expect("revoked");
    }

    pub(crate) async fn revoke_certificate(&self, credentials: &ClientCredentials) {
        self.revoke(Subject::Serial(credentials.serial.clone().into()))
            .await;
    }

    pub(crate) async fn revoke_user(&self, user: &str) {
        self.revoke(Subject::User(user.into())).await;
    }
}

impl Drop for InProcessMember {
    fn drop(&mut self) {
        if let Some(server) = self.server.take() {
            server.stop();
            server.join();
        }
        if let Some(member) = self.member.take() {
            member.stop();
        }
    }
}
