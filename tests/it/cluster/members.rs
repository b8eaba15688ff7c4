//! Clusters of real processes: started, killed, stopped and restarted, with their peer traffic through
//! [`ProxyNetwork`].

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    path::PathBuf,
    process::{Command, ExitStatus},
    time::Duration,
};

use kvorum_proto::{etcdserverpb as pb, kvorumpb};
use kvorum_tests::process::{Server, TestDir, free_ports, kvorum_bin};
use kvorum_tests::proxy::{MemberIndex, ProxyNetwork};
use kvorum_tests::reference;
use kvorum_tests::rpc::{Call, Rpc};
use kvorum_tests::until::{WAIT_TIMEOUT, within_async};
use tokio::time::timeout;
use tonic::Status;

use crate::support::compare::ServerKind;

/// A member that does not respond within this time counts as down.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The server under test: kvorum, or etcd with `KVORUM_TEST_CLUSTER_OF=etcd` to validate the tests' expectations.
pub(crate) fn server_kind() -> ServerKind {
    match std::env::var("KVORUM_TEST_CLUSTER_OF").as_deref() {
        Ok("etcd") => ServerKind::Etcd,
        Ok("kvorum") | Err(_) => ServerKind::Kvorum,
        Ok(other) => panic!("KVORUM_TEST_CLUSTER_OF={other}: kvorum or etcd"),
    }
}

/// A member, which may or may not be running.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) data_dir: PathBuf,
    pub(crate) server: Option<Server>,
    /// A command such as `strace -f` that wraps the next process.
    pub(crate) wrapper: Vec<String>,
    client_port: u16,
    peer_port: u16,
    /// Port of the [`ProxyNetwork`] that peers connect to.
    front_port: u16,
    initial_cluster: String,
    initial_state: &'static str,
}

impl Member {
    pub(crate) fn client_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.client_port)
    }

    pub(crate) fn peer_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.front_port)
    }

    fn command(&self, server_kind: ServerKind, flags: &[String]) -> Command {
        let program = match server_kind {
            ServerKind::Kvorum => kvorum_bin(),
            ServerKind::Etcd => {
                reference::etcd().expect("KVORUM_TEST_CLUSTER_OF=etcd needs an etcd")
            }
        };

        let mut command = match self.wrapper.split_first() {
            Some((wrapper, arguments)) => {
                let mut command = Command::new(wrapper);
                command.args(arguments).arg(program);
                command
            }
            None => Command::new(program),
        };

        if server_kind == ServerKind::Etcd {
            // The default since 3.5.
            command.arg("--pre-vote=true");
        } else {
            let none = [
                "--listen-console-url",
                "none",
                "--listen-metrics-urls",
                "none",
            ];
            command.args(["serve", "--log-format", "json"]).args(none);
            command.args([
                "--client-allow-plaintext",
                "true",
                "--peer-allow-plaintext",
                "true",
            ]);
        }

        let listen = format!("http://127.0.0.1:{}", self.peer_port);
        command
            .args(["--name", &self.name, "--data-dir"])
            .arg(&self.data_dir)
            .args(["--listen-client-urls", &self.client_url()])
            .args(["--advertise-client-urls", &self.client_url()])
            .args(["--listen-peer-urls", &listen])
            .args(["--initial-advertise-peer-urls", &self.peer_url()])
            .args(["--initial-cluster", &self.initial_cluster])
            .args(["--initial-cluster-state", self.initial_state])
            .args(flags);
        command
    }
}

/// Status of a member, from its `Status` response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemberStatus {
    pub(crate) id: u64,
    pub(crate) leader: u64,
    pub(crate) term: u64,
    pub(crate) revision: i64,
    pub(crate) applied: u64,
    pub(crate) is_learner: bool,
}

/// The members of a test cluster and the network between them.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) server_kind: ServerKind,
    pub(crate) net: ProxyNetwork,
    pub(crate) members: Vec<Member>,
    /// Additional flags for every member.
    pub(crate) flags: Vec<String>,
    dir: TestDir,
}

impl Cluster {
    /// Starts a cluster of `count` members and waits until it is ready.
    pub(crate) fn start(name: &str, count: usize) -> Self {
        Self::start_with(name, count, &[])
    }

    /// Starts a cluster with additional flags for every member.
    pub(crate) fn start_with(name: &str, count: usize, flags: &[&str]) -> Self {
        let mut cluster = Self::spawn_with(name, count, flags);
        cluster.wait_all_ready();
        cluster
    }

    /// Starts a cluster without waiting until it is ready.
    pub(crate) fn spawn_with(name: &str, count: usize, flags: &[&str]) -> Self {
        let mut cluster = Self::prepare(name, count, flags);
        let all: Vec<String> = cluster.members.iter().map(named_url).collect();
        for member in &mut cluster.members {
            member.initial_cluster = all.join(",");
        }
        cluster.spawn_all();
        cluster
    }

    /// Starts `count` separate single-member clusters, to simulate a split brain.
    pub(crate) fn start_independent(name: &str, count: usize) -> Self {
        let mut cluster = Self::prepare(name, count, &[]);
        for member in &mut cluster.members {
            member.initial_cluster = named_url(member);
        }
        cluster.spawn_all();
        cluster.wait_all_ready();
        cluster
    }

    fn prepare(name: &str, count: usize, flags: &[&str]) -> Self {
        let mut cluster = Self {
            server_kind: server_kind(),
            net: ProxyNetwork::default(),
            members: Vec::new(),
            flags: flags.iter().map(|flag| (*flag).to_owned()).collect(),
            dir: TestDir::new(name),
        };
        for _ in 0..count {
            cluster.new_member("new");
        }

        cluster
    }

    fn spawn_all(&mut self) {
        for index in 0..self.members.len() {
            self.spawn(index);
        }
    }

    fn wait_all_ready(&mut self) {
        for index in 0..self.members.len() {
            self.wait_ready(index);
        }
    }

    /// Allocates a name, ports and a data directory for a member without starting it.
    fn new_member(&mut self, initial_state: &'static str) -> MemberIndex {
        let index = self.members.len();
        let name = format!("m{index}");
        let [client_port, peer_port] = free_ports();
        self.members.push(Member {
            data_dir: self.dir.path().join(&name),
            name,
            server: None,
            wrapper: Vec::new(),
            client_port,
            peer_port,
            front_port: self.net.front(index, peer_port),
            initial_cluster: String::new(),
            initial_state,
        });
        index
    }

    /// Starts the process of a member and does not wait.
    pub(crate) fn spawn(&mut self, index: MemberIndex) {
        let member = &mut self.members[index];
        let command = member.command(self.server_kind, &self.flags);
        let name = match self.server_kind {
            ServerKind::Kvorum => "kvorum",
            ServerKind::Etcd => "etcd",
        };
        let server = Server::spawn_on(command, name, member.client_port);
        self.net.set_pid(index, server.pid());
        member.server = Some(server);
    }

    /// Waits until a spawned member is ready.
    pub(crate) fn wait_ready(&self, index: MemberIndex) {
        let server = self.server(index);
        let ready = server.wait_ready_or_exit();
        assert!(ready, "member {index} exited:\n{}", server.log());
    }

    /// Restarts a member and waits until it is ready.
    pub(crate) fn restart(&mut self, index: MemberIndex) {
        self.spawn(index);
        self.wait_ready(index);
    }

    /// `kill -9`.
    pub(crate) fn kill(&mut self, index: MemberIndex) {
        if let Some(mut server) = self.members[index].server.take() {
            server.kill();
        }
    }

    /// Sends SIGTERM and waits for a clean exit.
    pub(crate) fn stop(&mut self, index: MemberIndex) {
        let mut server = self.members[index]
            .server
            .take()
            .expect("the member is running");
        let status = server.terminate();
        // etcd re-raises the signal after shutting down.
        let signaled = self.server_kind == ServerKind::Etcd && status.code().is_none();
        assert!(status.success() || signaled, "{status}:\n{}", server.log());
    }

    /// Waits for a member to exit on its own, and returns its exit status and log.
    pub(crate) fn wait_exit(&mut self, index: MemberIndex) -> (ExitStatus, String) {
        let mut server = self.members[index]
            .server
            .take()
            .expect("the member was started");
        let status = server.wait_exit();
        (status, server.log())
    }

    pub(crate) fn server(&self, index: MemberIndex) -> &Server {
        self.members[index]
            .server
            .as_ref()
            .expect("the member is running")
    }

    /// Returns the members that were started and not stopped or killed by the test.
    pub(crate) fn running(&self) -> Vec<MemberIndex> {
        (0..self.members.len())
            .filter(|index| self.members[*index].server.is_some())
            .collect()
    }

    /// Waits until a spawned member responds to `Status`, one of the few RPCs that learners serve.
    pub(crate) async fn wait_up(&self, index: MemberIndex) {
        self.status(index).await;
    }

    pub(crate) fn urls(&self) -> Vec<String> {
        self.members.iter().map(Member::client_url).collect()
    }

    pub(crate) fn running_urls(&self) -> Vec<String> {
        self.running_urls_except(usize::MAX)
    }

    pub(crate) fn running_urls_except(&self, excluded: MemberIndex) -> Vec<String> {
        let indexes = self
            .running()
            .into_iter()
            .filter(|index| *index != excluded);
        indexes
            .map(|index| self.members[index].client_url())
            .collect()
    }

    /// Connects to one member.
    pub(crate) async fn rpc(&self, index: MemberIndex) -> Rpc {
        Rpc::connect(&self.members[index].client_url())
            .await
            .expect("a running member accepts connections")
    }

    /// Calls a member on a new connection, with a timeout.
    pub(crate) async fn call<Q: Call>(
        &self,
        index: MemberIndex,
        request: Q,
    ) -> Result<Q::Response, Status> {
        call(&self.members[index].client_url(), request, RESPONSE_TIMEOUT).await
    }

    /// Sends an HTTP GET request and returns the raw response, or `None` on failure.
    pub(crate) fn page(&self, index: MemberIndex, path: &str) -> Option<String> {
        let mut stream = TcpStream::connect(self.server(index).address()).ok()?;
        // Longer than the server's own timeout for a read without a quorum.
        stream
            .set_read_timeout(Some(Duration::from_secs(15)))
            .ok()?;

        let request =
            format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).ok()?;
        Some(response)
    }

    /// Returns the status of the member, or `None` if it does not respond.
    pub(crate) async fn try_status(&self, index: MemberIndex) -> Option<MemberStatus> {
        let response = self.call(index, pb::StatusRequest {}).await.ok()?;
        let header = response.header?;
        Some(MemberStatus {
            id: header.member_id,
            leader: response.leader,
            term: response.raft_term,
            revision: header.revision,
            applied: response.raft_applied_index,
            is_learner: response.is_learner,
        })
    }

    /// Waits until the member responds and returns its status.
    pub(crate) async fn status(&self, index: MemberIndex) -> MemberStatus {
        self.until("the member responds", async || self.try_status(index).await)
            .await
    }

    /// The leader that most members agree on, if there is one now.
    pub(crate) async fn leader_now(&self) -> Option<MemberIndex> {
        let mut views = Vec::new();
        for index in self.running() {
            if let Some(view) = self.try_status(index).await {
                views.push((index, view));
            }
        }

        let is_leader =
            |(_, view): &&(MemberIndex, MemberStatus)| view.leader == view.id && view.id != 0;
        // An isolated leader may not know that it was deposed, so the highest term wins.
        let (index, leader) = views
            .iter()
            .filter(is_leader)
            .max_by_key(|(_, view)| view.term)?;
        let agree = views
            .iter()
            .filter(|(_, view)| (view.leader, view.term) == (leader.id, leader.term));
        (agree.count() * 2 > views.len()).then_some(*index)
    }

    /// Waits for a leader.
    pub(crate) async fn leader(&self) -> MemberIndex {
        self.until("there is a leader", async || self.leader_now().await)
            .await
    }

    /// Waits until a member other than `old` is the leader.
    pub(crate) async fn leader_other_than(&self, old: MemberIndex) -> MemberIndex {
        let another = async || self.leader_now().await.filter(|index| *index != old);
        self.until("there is another leader", another).await
    }

    /// Waits until all running members follow one leader.
    pub(crate) async fn wait_for_stable_leader(&self) -> MemberIndex {
        self.until("all members follow one leader", async || {
            let leader = self.leader_now().await?;
            let first = self.try_status(leader).await?;
            for index in self.running() {
                let view = self.try_status(index).await?;
                if (view.leader, view.term) != (first.id, first.term) {
                    return None;
                }
            }
            Some(leader)
        })
        .await
    }

    /// Waits until all running members follow one leader and are at the same revision.
    pub(crate) async fn wait_converged(&self) -> MemberIndex {
        self.until("all members have converged", async || {
            let leader = self.leader_now().await?;
            let first = self.try_status(leader).await?;
            for index in self.running() {
                let view = self.try_status(index).await?;
                let caught_up = (view.leader, view.term, view.revision)
                    == (first.id, first.term, first.revision);
                if !caught_up {
                    return None;
                }
            }

            Some(leader)
        })
        .await
    }

    /// Polls until `check` returns a value. On timeout, panics with the state of the cluster.
    pub(crate) async fn until<T>(&self, condition: &str, check: impl AsyncFn() -> Option<T>) -> T {
        match within_async(WAIT_TIMEOUT, async || check().await.ok_or(())).await {
            Ok(found) => found,
            Err(()) => panic!(
                "not within {WAIT_TIMEOUT:?}: {condition}; {}",
                self.describe().await
            ),
        }
    }

    /// Describes the status and last log lines of all members, for a failed test.
    pub(crate) async fn describe(&self) -> String {
        let mut lines = Vec::new();
        for index in self.running() {
            let view = self.try_status(index).await;
            let log = self.server(index).log();
            let log: Vec<&str> = log.lines().collect();
            let last = log[log.len().saturating_sub(12)..].join("\n    ");
            lines.push(format!("member {index}: {view:?}\n    {last}"));
        }
        lines.join("\n")
    }

    /// Adds a member as `etcdctl member add` does, without starting it. Returns its index and ID.
    pub(crate) async fn add_member(
        &mut self,
        through: MemberIndex,
        is_learner: bool,
    ) -> (MemberIndex, u64) {
        let index = self.new_member("existing");
        let request = pb::MemberAddRequest {
            peer_ur_ls: vec![self.members[index].peer_url()],
            is_learner,
        };
        let response = self.admin(through, request).await;
        self.configure_added(index, response)
    }

    /// Adds an arbiter as `kvorum member add --arbiter` does, without starting it. Returns its index and ID.
    pub(crate) async fn add_arbiter(&mut self, through: MemberIndex) -> (MemberIndex, u64) {
        let index = self.new_member("existing");
        let peer_urls = vec![self.members[index].peer_url()];
        let response = self
            .admin(through, kvorumpb::AddArbiterRequest { peer_urls })
            .await;
        self.configure_added(index, response)
    }

    fn configure_added(
        &mut self,
        index: MemberIndex,
        response: pb::MemberAddResponse,
    ) -> (MemberIndex, u64) {
        let added = response.member.expect("the response has the new member").id;
        let own = named_url(&self.members[index]);
        let others = response.members.iter().filter(|member| member.id != added);
        let mut all: Vec<String> = others
            .flat_map(|member| {
                let name = &member.name;
                member
                    .peer_ur_ls
                    .iter()
                    .map(move |url| format!("{name}={url}"))
            })
            .collect();
        all.push(own);
        self.members[index].initial_cluster = all.join(",");
        (index, added)
    }

    /// Sends an administrative request, retrying while the cluster is unhealthy or changes its leader.
    pub(crate) async fn admin<Q: Call + Clone + std::fmt::Debug>(
        &self,
        through: MemberIndex,
        request: Q,
    ) -> Q::Response {
        let url = self.members[through].client_url();
        let attempt = async || call(&url, request.clone(), Duration::from_secs(15)).await;
        match within_async(WAIT_TIMEOUT, attempt).await {
            Ok(response) => response,
            Err(status) => panic!("{request:?}: {status:?}; {}", self.describe().await),
        }
    }
}

/// Sends one request on a new connection.
pub(crate) async fn call<Q: Call>(
    url: &str,
    request: Q,
    limit: Duration,
) -> Result<Q::Response, Status> {
    let call = async {
        let rpc = Rpc::connect(url)
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;
        rpc.call(request).await
    };
    let timed_out = |_| Status::deadline_exceeded("the request timed out");
    timeout(limit, call).await.map_err(timed_out)?
}

fn named_url(member: &Member) -> String {
    format!("{}={}", member.name, member.peer_url())
}
