//! Member with a cluster CA, and clients with its certificates.

use std::{
    net::{SocketAddr, TcpListener},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use kvorum_member::peer::{PeerOptions, Peers};
use kvorum_member::{
    Member, MemberHandle, MemberOptions,
    ca::{CaChange, CaOptions, CertificateLifetimes, CertificateManager, create_ca},
};
use kvorum_pki::{KeyPair, csr, secret_files};
use kvorum_proto::kvorumpb::{
    CertificateIssueRequest, CertificateKind, revocation::Subject as Denied,
};
use kvorum_v3rpc::{ClientServer, Listener, ListenerScope, ServerOptions};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _},
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::rpc::Rpc;
use crate::until::until_async;
use kvorum_tests::until::PATIENCE;

/// Waits until the member has its certificate of the cluster's authority.
async fn wait_for_authority(handle: &MemberHandle) {
    let id = handle.identity().member_id;
    until_async(async || {
        let has_begun = handle.ca_state().member_statuses.contains_key(&id);
        has_begun.then_some(()).ok_or("no authority begins")
    })
    .await;
}

/// Waits for something that ends.
pub(crate) async fn ends<T>(what: &str, future: impl Future<Output = T>) -> T {
    let ended = tokio::time::timeout(PATIENCE, future).await;
    ended.unwrap_or_else(|_| panic!("{what} goes on"))
}

/// Certificate chain and key of a client.
pub(crate) struct ClientCredentials {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    pub(crate) serial: Vec<u8>,
}

/// A member; it ends with the test.
pub(crate) struct Cluster {
    pub(crate) address: SocketAddr,
    /// Listeners that serve less than clients use.
    pub(crate) others: [SocketAddr; 2],
    pub(crate) handle: MemberHandle,
    pki_dir: PathBuf,
    directory: PathBuf,
    front: Option<ClientServer>,
    member: Option<Member>,
}

impl Cluster {
    /// One that serves clients without certificates as well.
    pub(crate) async fn start() -> Self {
        let mut name = [0; 8];
        getrandom::fill(&mut name).expect("random");
        let name = format!("kvorum-revoked-{:x}", u64::from_be_bytes(name));
        let directory = std::env::temp_dir().join(name);
        let pki_dir = directory.join("pki");
        let options = MemberOptions {
            data_dir: directory.clone(),
            log_segment_bytes: 1 << 20,
            ..MemberOptions::default()
        };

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
            serves_clients: false,
            clock: kvorum_member::WallClock::default(),
        };
        create_ca(&options, "a").expect("a CA");

        let keeper = CertificateManager::open(options);
        let keeper = keeper.expect("the files are in order");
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
                tls: Some(keeper.listeners.client.subscribe()),
                allow_plain: false,
                scope,
            }
        });

        let options = ServerOptions {
            client_authenticator: Some(keeper.listeners.authenticator.clone()),
            ..ServerOptions::default()
        };
        keeper
            .run(member.handle().expect("a handle"))
            .expect("a thread");

        let handles = (0..2).map(|_| member.handle().expect("a port")).collect();
        let front = ClientServer::start(listeners.into(), handles, options).expect("threads");
        tokio::spawn(handle.run());
        member.ready().await;
        wait_for_authority(&handle).await;

        Self {
            address: addresses[0],
            others: [addresses[1], addresses[2]],
            handle,
            pki_dir,
            directory,
            front: Some(front),
            member: Some(member),
        }
    }

    /// A certificate that lives for so long; 0 for as long as usual.
    pub(crate) async fn badge(
        &self,
        kind: CertificateKind,
        user: &str,
        life_s: i64,
    ) -> ClientCredentials {
        let key = KeyPair::generate().expect("a key");
        let csr = csr::create(&key).expect("a request");
        let request = CertificateIssueRequest {
            csr_der: csr.into(),
            kind: kind.into(),
            user: user.to_owned(),
            ttl_s: life_s,
            ..CertificateIssueRequest::default()
        };
        let issued = self.handle.issue_certificate("test", &request).await;
        let issued = issued.expect("signed");
        let key = PrivateKeyDer::try_from(key.pkcs8().to_vec()).expect("a key");

        ClientCredentials {
            chain: issued.chain_der.iter().map(|c| c.to_vec().into()).collect(),
            key,
            serial: issued.serial.to_vec(),
        }
    }

    pub(crate) async fn client(&self, user: &str) -> ClientCredentials {
        self.badge(CertificateKind::Client, user, 0).await
    }

    /// The member's own.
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
        badge: Option<&ClientCredentials>,
        protocol: &[u8],
    ) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        for root in self.handle.ca_state().roots.values() {
            let root = CertificateDer::from(root.der.to_vec());
            roots.add(root).expect("a root");
        }

        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the usual versions")
            .with_root_certificates(roots);
        let mut config = match badge {
            None => config.with_no_client_auth(),
            Some(badge) => config
                .with_client_auth_cert(badge.chain.clone(), badge.key.clone_key())
                .expect("a pair"),
        };
        config.alpn_protocols = vec![protocol.to_vec()];
        Arc::new(config)
    }

    /// A connection that is known to be open.
    pub(crate) async fn rpc(&self, badge: Option<&ClientCredentials>) -> Rpc {
        let tls = self.tls(badge, b"h2");
        Rpc::connect_tls(self.address, tls).await.expect("let in")
    }

    /// A connection over which anything may be sent.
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
        let name = ServerName::from(address.ip());
        TlsConnector::from(config).connect(name, socket).await
    }

    pub(crate) async fn deny(&self, subject: Denied) {
        let denied = self.handle.change_ca("test", CaChange::Revoke(subject));
        denied.await.expect("denied");
    }

    pub(crate) async fn deny_badge(&self, badge: &ClientCredentials) {
        self.deny(Denied::Serial(badge.serial.clone().into())).await;
    }

    pub(crate) async fn deny_user(&self, user: &str) {
        self.deny(Denied::User(user.into())).await;
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if let Some(front) = self.front.take() {
            front.stop();
            front.join();
        }
        if let Some(member) = self.member.take() {
            member.stop();
        }
        // What stays is in the system's directory for such things.
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}
