//! Real members in temporary directories, and the console on top of them.

use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use axum::Router;
use kvorum_admin::{Admin, HealthResults, Notifications, ProcessInfo, health, queries};
use kvorum_admin_api::{LogLine, LogPage, LogRequest, SettingReport};
use kvorum_core::MemberId;
use kvorum_core::auth::ROOT_USER;
use kvorum_member::auth_tokens::AuthOptions;
use kvorum_member::console_tables::{ConsoleRequestError, LINK_LIFETIME_MS, digest};
use kvorum_member::{AuthInfo, InitialMember, Member, MemberHandle, MemberOptions};
use kvorum_peer::{PeerListener, PeerOptions, Peers};
use kvorum_proto::authpb::Permission;
use kvorum_proto::authpb::permission::Type;
use kvorum_proto::kvorumpb::{
    AuthEnable, RoleGrant, SetupLinkCreate, UserAdd, UserRole, auth_op, console_op,
};
use kvorum_proto::{etcdserverpb as pb, prefix_range_end};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::routes::browser_guard;
use crate::state::ConsoleState;
use crate::{ConsoleOptions, Login};

pub(super) const PASSWORD: &str = "vier gelbe Kähne";
/// Far longer than any step takes, even on a loaded host.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until `condition` holds.
pub(super) async fn wait_until(description: &str, mut condition: impl AsyncFnMut() -> bool) {
    let started = Instant::now();
    while !condition().await {
        assert!(
            started.elapsed() < TIMEOUT,
            "timed out waiting until {description}"
        );
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Returns options for a member named `a` with a new data directory and cheap password hashing.
pub(super) fn member_options() -> MemberOptions {
    static DIRECTORIES: AtomicU32 = AtomicU32::new(0);
    let number = DIRECTORIES.fetch_add(1, Ordering::Relaxed);
    let name = format!("kvorum-admin-http-{}-{number}", std::process::id());

    MemberOptions {
        data_dir: std::env::temp_dir().join(name),
        name: "a".into(),
        log_segment_bytes: 1 << 20,
        strict_reconfig_check: false,
        auth: AuthOptions {
            bcrypt_cost: 4,
            ..AuthOptions::default()
        },
        ..MemberOptions::default()
    }
}

/// Returns process information with one setting, and a log that echoes each request as its next line.
fn process_info() -> ProcessInfo {
    let echo = |request: &LogRequest| LogPage {
        lines: vec![LogLine {
            text: format!(
                "{} {} {}",
                request.level.name(),
                request.component,
                request.text
            ),
            ..LogLine::default()
        }],
        last: request.after + 1,
        ..LogPage::default()
    };
    ProcessInfo {
        applications: watch::channel(Vec::new()).1,
        users: watch::channel(Vec::new()).1,
        channels: watch::channel(kvorum_admin::DeclaredChannels::default()).1,
        site_channels: watch::Sender::new(None),
        console_url: None,
        login_url: None,
        health: HealthResults::default(),
        settings: watch::channel(Arc::from([SettingReport::default()])).1,
        notifications: Notifications::default(),
        host: Arc::default(),
        executable: Arc::default(),
        read_log: echo,
        authenticator: None,
        backup_service: kvorum_backup::BackupService::default(),
        backups: watch::channel(None).1,
    }
}

/// Running member. Dropping it stops the member and deletes its data.
pub(super) struct TestMember {
    member: Option<Member>,
    pub(super) handle: MemberHandle,
    data_dir: PathBuf,
    pub(super) admin: Admin,
    tasks: Vec<JoinHandle<()>>,
}

impl TestMember {
    /// Starts a member without waiting for it to become ready.
    pub(super) async fn spawn(options: MemberOptions, peers: PeerOptions) -> Self {
        let data_dir = options.data_dir.clone();
        let peers = Peers::start(peers).expect("the transport starts");
        // Bootstrapping blocks while it queries the peers.
        let started = tokio::task::spawn_blocking(move || Member::start(options, peers)).await;
        let member = started.expect("no panic").expect("the member starts");
        let handle = member.spawn_handle().expect("a handle");
        let admin = Admin::new(handle.clone(), process_info(), Some("shop".into()));
        let query_server = tokio::spawn(queries::serve(admin.queries.clone()));

        Self {
            member: Some(member),
            handle,
            data_dir,
            admin,
            tasks: vec![query_server],
        }
    }

    /// Starts an empty single-member cluster.
    pub(super) async fn start(options: MemberOptions) -> Self {
        let member = Self::spawn(options, PeerOptions::default()).await;
        member.handle.ready().await;
        member
    }

    /// Starts a single-member cluster with six keys, at revision 9.
    pub(super) async fn with_sample_keys() -> Self {
        let member = Self::start(member_options()).await;
        for (key, value) in [
            ("app/a", &b"first"[..]),
            ("app/b", b""),
            ("app/config/x", b"{}"),
            ("app/config/y", b"\xff"),
            ("motd", b"hello"),
            ("zoo/ä", b"1"),
            ("app/a", b"second"),
            ("motd", b"hello again"),
        ] {
            member.put(key, value).await;
        }

        member
    }

    /// Starts evaluating the health checks.
    pub(super) fn monitor_health(&mut self) {
        let monitor = health::monitor(self.admin.clone());
        self.tasks.push(tokio::spawn(monitor));
    }

    /// Returns an additional handle, which the caller must run.
    pub(super) fn new_handle(&self) -> MemberHandle {
        let member = self.member.as_ref().expect("the member is running");
        member.handle().expect("a handle")
    }

    pub(super) fn id(&self) -> MemberId {
        self.handle.identity().member_id
    }

    pub(super) async fn put(&self, key: &str, value: &[u8]) {
        self.put_with_lease(key, value, 0).await;
    }

    pub(super) async fn put_with_lease(&self, key: &str, value: &[u8], lease: i64) {
        let request = pb::PutRequest::new(key, value).with_lease(lease);
        let response = self.handle.put(&AuthInfo::internal(), request).await;
        response.expect("the put succeeds");
    }

    /// Writes `count` keys named `{prefix}{number}`.
    pub(super) async fn put_many(&self, prefix: &str, count: usize) {
        let keys: Vec<String> = (0..count)
            .map(|number| format!("{prefix}{number:04}"))
            .collect();
        futures_util::future::join_all(keys.iter().map(|key| self.put(key, b""))).await;
    }

    pub(super) async fn delete(&self, key: &str) {
        let request = pb::DeleteRangeRequest {
            key: key.to_owned().into(),
            ..Default::default()
        };
        let response = self
            .handle
            .delete_range(&AuthInfo::internal(), request)
            .await;
        response.expect("the delete succeeds");
    }

    pub(super) async fn grant_lease(&self, id: i64, ttl: i64) {
        let request = pb::LeaseGrantRequest { ttl, id };
        let response = self
            .handle
            .lease_grant(&AuthInfo::internal(), request)
            .await;
        response.expect("the lease ID is unused");
    }

    pub(super) async fn change_auth(&self, op: auth_op::Op) {
        let response = self.handle.auth().change(&AuthInfo::internal(), op).await;
        response.expect("a valid auth change");
    }

    /// Adds a user with the root role. An empty password creates a user without one.
    pub(super) async fn add_admin(&self, user: &str, password: &str) {
        self.add_user_with_role(user, password, "root").await;
    }

    /// Adds a user who may read and write the keys under `prefix`.
    pub(super) async fn add_user(&self, user: &str, prefix: &str) {
        let role = format!("{user}-role");
        let permission = Permission {
            perm_type: Type::Readwrite.into(),
            key: prefix.to_owned().into(),
            range_end: prefix_range_end(prefix.as_bytes())
                .expect("a prefix")
                .into(),
        };
        self.change_auth(auth_op::Op::RoleAdd(role.clone())).await;
        self.change_auth(auth_op::Op::RoleGrantPermission(RoleGrant {
            role: role.clone(),
            permission: Some(permission),
        }))
        .await;

        self.add_user_with_role(user, PASSWORD, &role).await;
    }

    async fn add_user_with_role(&self, user: &str, password: &str, role: &str) {
        let mut add = UserAdd {
            name: user.into(),
            no_password: password.is_empty(),
            ..UserAdd::default()
        };
        if !password.is_empty() {
            let hash = self
                .handle
                .auth()
                .hash_password(password.to_owned().into())
                .await;
            add.password_hash = hash.expect("a valid password");
        }

        self.change_auth(auth_op::Op::UserAdd(add)).await;
        self.change_auth(auth_op::Op::UserGrantRole(UserRole {
            user: user.into(),
            role: role.into(),
        }))
        .await;
    }

    pub(super) async fn enable_auth(&self) {
        self.add_admin(ROOT_USER, "").await;
        self.change_auth(auth_op::Op::Enable(AuthEnable {})).await;
    }

    /// Creates a first-run setup link for root with a known code.
    pub(super) async fn create_link(&self, code: &str) -> Result<(), ConsoleRequestError> {
        let create = console_op::Op::LinkCreate(SetupLinkCreate {
            code: digest(code.as_bytes()),
            lifetime_ms: LINK_LIFETIME_MS,
            first_run: true,
            user: ROOT_USER.into(),
            ..Default::default()
        });
        self.handle.console_change(create).await
    }

    /// Returns the content of the Raft log as text, to search it for secrets.
    pub(super) fn raft_log_text(&self) -> String {
        let mut text = String::new();
        for file in std::fs::read_dir(self.data_dir.join("log")).expect("a log directory") {
            // A preallocated segment may be renamed concurrently.
            let bytes = std::fs::read(file.expect("a directory entry").path()).unwrap_or_default();
            text.push_str(&String::from_utf8_lossy(&bytes));
        }

        assert!(
            text.contains("user signed in"),
            "audit events are readable in the log"
        );
        text
    }
}

impl Drop for TestMember {
    fn drop(&mut self) {
        // The peer connections stay open until the last handle is dropped.
        self.tasks.iter().for_each(JoinHandle::abort);
        if let Some(member) = self.member.take() {
            member.stop();
        }
        // Leftovers are harmless, because no other test uses this directory.
        let _ = std::fs::remove_dir_all(&self.data_dir);
    }
}

/// Console router and the member behind it.
pub(super) struct TestConsole {
    pub(super) router: Router,
    pub(super) member: TestMember,
    state: Arc<ConsoleState>,
}

impl TestConsole {
    pub(super) fn with_options(member: TestMember, options: ConsoleOptions) -> Self {
        let state = ConsoleState::new(member.admin.clone(), &options);
        Self {
            router: browser_guard::router(Arc::clone(&state), options),
            member,
            state,
        }
    }

    /// Serves `member` over plain HTTP with login disabled.
    pub(super) fn without_login(member: TestMember) -> Self {
        let options = ConsoleOptions {
            host_names: vec!["console.example".into()],
            ..ConsoleOptions::default()
        };
        Self::with_options(member, options)
    }

    /// Serves `member` over HTTPS with login required.
    pub(super) fn with_login(member: TestMember) -> Self {
        let options = ConsoleOptions {
            host_names: vec!["console.example".into()],
            login: Login::Required,
            https: true,
            ..ConsoleOptions::default()
        };
        Self::with_options(member, options)
    }

    /// Starts a console with login required, the sample keys, and no users.
    pub(super) async fn before_setup() -> Self {
        Self::with_login(TestMember::with_sample_keys().await)
    }

    /// Like [`Self::before_setup`], plus the administrator `ada`.
    pub(super) async fn with_ada() -> Self {
        let console = Self::before_setup().await;
        console.member.add_admin("ada", PASSWORD).await;
        console
    }

    pub(super) fn state(&self) -> Arc<ConsoleState> {
        Arc::clone(&self.state)
    }

    /// Moves the clock by which sessions and setup links are checked.
    pub(super) fn advance_clock(&self, ms: i64) {
        self.state
            .gate
            .clock_offset_ms
            .fetch_add(ms, Ordering::Relaxed);
    }
}

/// Cluster of three voters in which `a` is the leader, `b` has stopped, and `c` is a follower.
pub(super) struct DegradedCluster {
    pub(super) a: TestMember,
    pub(super) b_id: MemberId,
    pub(super) c: TestMember,
}

impl DegradedCluster {
    /// Starts the cluster. The latest leader change is a transfer to `a` that `root` requested.
    pub(super) async fn start() -> Self {
        let sockets = ["a", "b", "c"].map(|name| {
            let socket = TcpListener::bind("127.0.0.1:0").expect("a free port");
            let url = format!("http://{}", socket.local_addr().expect("a bound socket"));
            let member = InitialMember {
                name: name.into(),
                peer_urls: vec![url],
            };
            (member, socket)
        });
        let initial_cluster: Vec<_> = sockets.iter().map(|(member, _)| member.clone()).collect();

        // Long enough that a loaded host does not cause elections.
        let election_timeout = Duration::from_secs(2);
        let [a, b, c] = sockets.map(|(member, socket)| {
            let peers = PeerOptions {
                listeners: vec![PeerListener { socket, tls: false }],
                allow_plaintext: true,
                advertise_urls: member.peer_urls.clone(),
                election_timeout,
                ..PeerOptions::default()
            };
            let options = MemberOptions {
                name: member.name,
                peer_urls: member.peer_urls,
                initial_cluster: initial_cluster.clone(),
                election_timeout,
                ..member_options()
            };
            TestMember::spawn(options, peers)
        });
        let (a, b, c) = tokio::join!(a, b, c);
        for member in [&a, &b, &c] {
            member.handle.ready().await;
        }

        // Going through `c` guarantees a transfer even if `a` won the election.
        for target in [&c, &a] {
            wait_until("leadership is transferred", async || {
                let members = [&a, &b, &c];
                if let Some(leader) = members
                    .iter()
                    .find(|member| member.handle.leader() == member.id().0)
                {
                    // Retried until every member agrees.
                    let _ = leader
                        .handle
                        .cluster()
                        .transfer_leadership(target.id(), "root")
                        .await;
                }
                members
                    .iter()
                    .all(|member| member.handle.leader() == target.id().0)
            })
            .await;
        }

        let b_id = b.id();
        drop(b);
        wait_until("only b is unreachable", async || {
            let peers = a.handle.peers();
            peers
                .iter()
                .all(|peer| peer.is_connected == (peer.id != b_id))
        })
        .await;

        Self { a, b_id, c }
    }
}
