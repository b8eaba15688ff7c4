//! Test host that runs a member.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use kvorum_core::MemberId;
use kvorum_member::{AuthInfo, Member, MemberHandle, MemberOptions};
use kvorum_peer::{PeerListener, PeerOptions, Peers};
use kvorum_pki::JoinToken;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{TokenCreateRequest, TokenRole};
use kvorum_storage::StoredIdentity;
use kvorum_test_support::TempDir;
use kvorum_tests::admission::{self, Reservation};
use kvorum_tests::member::ELECTION_TIMEOUT;
use kvorum_tests::process::free_port;
use kvorum_trust::{
    CaChange, CaOptions, CertificateLifetimes, CertificateManager, JoinError, JoinOptions,
    MemberCa as _, create_ca, join,
};
use sha1::{Digest as _, Sha1};

/// Timeout for any single step.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until a condition is met.
pub(crate) async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < TIMEOUT, "{what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Retries a request until it succeeds: a cluster rejects membership changes while too few members are connected, as
/// shortly after others have joined.
pub(crate) async fn eventually<T, E: std::fmt::Debug>(
    what: &str,
    request: impl AsyncFn() -> Result<T, E>,
) -> T {
    let start = Instant::now();
    loop {
        match request().await {
            Ok(value) => return value,
            Err(error) => assert!(start.elapsed() < TIMEOUT, "{what}: {error:?}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Returns `true` if this process has a file in the directory open.
fn has_open(dir: &Path) -> bool {
    let mut open = fs::read_dir("/proc/self/fd").expect("Linux").flatten();
    open.any(|file| fs::read_link(file.path()).is_ok_and(|path| path.starts_with(dir)))
}

/// Host that may run a member.
pub(crate) struct TestHost {
    pub(crate) dir: TempDir,
    pub(crate) name: String,
    pub(crate) port: u16,
    pub(crate) member_id: MemberId,
    node_lifetime: Duration,
    running: Option<Running>,
    _reservation: Reservation,
}

struct Running {
    member: Member,
    handle: MemberHandle,
}

impl TestHost {
    /// Creates a host without a running member.
    pub(crate) fn new(name: &str, node_lifetime: Duration) -> Self {
        Self {
            dir: TempDir::new(),
            name: name.into(),
            port: free_port(),
            member_id: MemberId(0),
            node_lifetime,
            running: None,
            _reservation: Reservation::new(1),
        }
    }

    pub(crate) fn url(&self) -> String {
        format!("https://127.0.0.1:{}", self.port)
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    pub(crate) fn pki_dir(&self) -> PathBuf {
        self.data_dir().join("pki")
    }

    pub(crate) fn handle(&self) -> &MemberHandle {
        &self.running.as_ref().expect("it runs").handle
    }

    /// Creates a cluster with its own CA.
    pub(crate) async fn bootstrap(name: &str, node_lifetime: Duration) -> Self {
        let mut host = Self::new(name, node_lifetime);
        let mut id = Sha1::new();
        id.update(host.url());
        id.update("kvorum-cluster");

        let first = <[u8; 8]>::try_from(&id.finalize()[..8]).expect("8 bytes");
        host.member_id = MemberId(u64::from_be_bytes(first));
        std::fs::create_dir(host.data_dir()).expect("a directory");
        create_ca(&host.ca_options(), name).expect("a CA");
        host.start().await;

        let handle = host.handle().clone();
        until("the CA is initialized", || {
            handle.ca().state().is_initialized()
        })
        .await;

        let id = host.member_id;
        until("the member has reported its certificate", || {
            handle.ca().state().member_statuses.contains_key(&id)
        })
        .await;
        host
    }

    fn ca_options(&self) -> CaOptions {
        CaOptions {
            tls_policy: kvorum_pki::tls::TlsPolicy::default(),
            pki_dir: self.pki_dir(),
            member_id: self.member_id,
            lifetimes: CertificateLifetimes {
                node: self.node_lifetime,
                client: Duration::from_secs(3600),
                console: Duration::from_secs(3600),
            },
            names: vec!["127.0.0.1".into(), "localhost".into()],
            client_cert_auth: true,
            serves_clients: false,
            clock: kvorum_peer::WallClock::default(),
        }
    }

    /// Starts the member in the data directory.
    pub(crate) async fn start(&mut self) {
        admission::wait();

        let manager = CertificateManager::open(self.ca_options()).expect("the files are in order");
        let start = Instant::now();
        let socket = loop {
            match TcpListener::bind(("127.0.0.1", self.port)) {
                Ok(socket) => break socket,
                Err(error) => assert!(start.elapsed() < TIMEOUT, "{error}"),
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        };
        let peers = Peers::start(PeerOptions {
            listeners: vec![PeerListener { socket, tls: true }],
            tls: Some(manager.listeners.peer.clone()),
            advertise_urls: vec![self.url()],
            election_timeout: ELECTION_TIMEOUT,
            ..PeerOptions::default()
        });

        let options = MemberOptions {
            data_dir: self.data_dir(),
            name: self.name.clone(),
            peer_urls: vec![self.url()],
            client_urls: vec![format!("https://{}:2379", self.name)],
            election_timeout: ELECTION_TIMEOUT,
            heartbeat_interval: Duration::from_millis(60),
            ..MemberOptions::default()
        };

        let peers = peers.expect("the transport starts");
        let member = Member::start(options, peers).expect("the member starts");
        manager
            .run(member.handle().expect("a handle"))
            .expect("a thread");
        let handle = member.spawn_handle().expect("a handle");
        tokio::spawn(kvorum_trust::replacement::serve(handle.clone()));
        self.running = Some(Running { member, handle });
    }

    /// Stops the member and waits until its resources are released.
    pub(crate) async fn stop(&mut self) {
        let Running { member, handle } = self.running.take().expect("it runs");
        drop(handle);
        let stopped = tokio::task::spawn_blocking(move || member.stop());
        stopped.await.expect("it stops");
        // A task that is still serving a request keeps the store open and modifies the file when it closes it. That
        // must not race with the next start in this process.
        let dir = self.data_dir().canonicalize().expect("it exists");
        until("the files are closed", || !has_open(&dir)).await;
    }

    pub(crate) async fn restart(&mut self) {
        self.stop().await;
        self.start().await;
    }

    /// Creates a join token, as an administrator does.
    pub(crate) async fn token(&self, role: TokenRole, ttl_s: i64) -> JoinToken {
        let change = CaChange::CreateToken(TokenCreateRequest {
            role: role.into(),
            name: if role == TokenRole::Client {
                "ann".into()
            } else {
                String::new()
            },
            ttl_s,
            ..TokenCreateRequest::default()
        });
        let created = self
            .handle()
            .ca()
            .change("test", change)
            .await
            .expect("allowed")
            .expect("a token");
        JoinToken::parse(&created.token).expect("well formed")
    }

    pub(crate) fn join_options(&self) -> JoinOptions {
        JoinOptions {
            data_dir: self.data_dir(),
            name: self.name.clone(),
            peer_urls: vec![self.url()],
            retry_timeout: TIMEOUT,
            on_retry: |_| {},
        }
    }

    /// Joins with a token, without starting the member.
    pub(crate) async fn join(&mut self, token: &JoinToken) -> Result<StoredIdentity, JoinError> {
        let token = token.clone();
        let options = self.join_options();
        let joined = tokio::task::spawn_blocking(move || join(&token, &options))
            .await
            .expect("no panic")?
            .identity;
        self.member_id = joined.member_id;
        Ok(joined)
    }

    pub(crate) async fn put(&self, key: &str) -> Result<(), kvorum_member::Error> {
        let request = pb::PutRequest::new(key, "value");
        self.handle()
            .put(&AuthInfo::anonymous(), request)
            .await
            .map(drop)
    }
}

/// Creates a cluster of three voters.
pub(crate) async fn three_member_cluster(node_lifetime: Duration) -> [TestHost; 3] {
    let first = TestHost::bootstrap("a", node_lifetime).await;
    let mut hosts = vec![first];
    for name in ["b", "c"] {
        let token = hosts[0].token(TokenRole::Voter, 0).await;
        let mut host = TestHost::new(name, node_lifetime);
        host.join(&token).await.expect("it joins");
        host.start().await;
        hosts.push(host);

        let handle = hosts[0].handle().clone();
        let count = hosts.len();
        until("it is promoted", || {
            let members = handle.members();
            members.len() == count && members.iter().all(|m| !m.is_learner && !m.name.is_empty())
        })
        .await;

        until("all members have reported their certificates", || {
            handle.ca().state().member_statuses.len() == count
        })
        .await;
    }

    let Ok(three) = <[TestHost; 3]>::try_from(hosts) else {
        unreachable!("there are three")
    };
    three
}
