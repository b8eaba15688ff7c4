//! Several members: how they form a cluster, and waiting for its state.

use std::fmt::Debug;
use std::process::ExitStatus;
use std::time::Duration;

use kvorum_proto::etcdserverpb as pb;
use tokio::time::timeout;
use tonic::Status;

use crate::cli::text;
use crate::member::{Member, ServerKind};
use crate::network::Network;
use crate::process::TestDir;
use crate::proxy::{MemberIndex, ProxyNetwork};
use crate::reference;
use crate::rpc::{Call, Rpc};
use crate::until::{POLL_INTERVAL, WAIT_TIMEOUT, within, within_async};

/// A member that does not report its status within this time counts as down.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Longer than a server's own timeout for a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// The server that [`Cluster::start`] runs: kvorum, or etcd with `KVORUM_TEST_CLUSTER_OF=etcd` to validate a test.
pub fn server_kind() -> ServerKind {
    match std::env::var("KVORUM_TEST_CLUSTER_OF").as_deref() {
        Ok("etcd") => ServerKind::Etcd,
        Ok("kvorum") | Err(_) => ServerKind::Kvorum,
        Ok(other) => panic!("KVORUM_TEST_CLUSTER_OF={other}: kvorum or etcd"),
    }
}

/// Status of a member, from its `Status` response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    pub id: u64,
    pub leader: u64,
    pub term: u64,
    pub revision: i64,
    pub applied: u64,
    pub is_learner: bool,
}

/// The members of a cluster, which may or may not be running.
///
/// | Constructor | Formed by | Links between the members |
/// |---|---|---|
/// | [`start`](Self::start) | `--initial-cluster` | plaintext, through the proxies of [`net`](Self::net) |
/// | [`fixed`](Self::fixed) | `--initial-cluster` | plaintext |
/// | [`with_ca`](Self::with_ca) | join tokens | TLS |
/// | [`on_hosts`](Self::on_hosts) | join tokens | TLS, between network namespaces |
///
/// The async methods use gRPC, so they do not work for members on other hosts. Every wait panics after
/// [`WAIT_TIMEOUT`].
#[derive(Debug)]
pub struct Cluster {
    pub members: Vec<Member>,
    /// Additional flags for the members that the cluster starts from now on.
    pub flags: Vec<String>,
    /// Faults of the links between members that are behind proxies. Start those with [`spawn`](Self::spawn) or
    /// [`restart`](Self::restart), because the proxies accept only processes that they know.
    pub net: ProxyNetwork,
}

/// Formation.
impl Cluster {
    /// Takes members as they are, and starts none.
    pub fn new(members: impl IntoIterator<Item = Member>) -> Self {
        Self {
            members: members.into_iter().collect(),
            flags: Vec::new(),
            net: ProxyNetwork::default(),
        }
    }

    /// Names these [plain](Member::plain) or [etcd](Member::etcd) members `m0`, `m1` and so on, and lists them in
    /// each other's `--initial-cluster`. Starts none.
    pub fn fixed(members: impl IntoIterator<Item = Member>) -> Self {
        let mut cluster = Self::new([]);
        for member in members {
            cluster.push_plain(member);
        }

        cluster.set_initial_cluster();
        cluster
    }

    /// Configures the members `m0`, `m1` and so on behind proxies, in a directory of their own. Starts none.
    pub fn proxied(name: &str, count: usize) -> Self {
        let dir = TestDir::new(name);
        let mut cluster = Self::new([]);
        for _ in 0..count {
            cluster.push_proxied(&dir);
        }

        cluster.set_initial_cluster();
        cluster
    }

    /// Starts a [proxied](Self::proxied) cluster and waits until it is ready.
    pub fn start(name: &str, count: usize) -> Self {
        Self::start_with(name, count, &[])
    }

    /// Like [`start`](Self::start), with additional flags for every member.
    pub fn start_with(name: &str, count: usize, flags: &[&str]) -> Self {
        let mut cluster = Self::proxied(name, count);
        cluster.flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
        cluster.started()
    }

    /// Like [`start`](Self::start), for a test that is about elections.
    pub fn start_with_default_election_timeout(name: &str, count: usize) -> Self {
        Self::proxied(name, count)
            .with_default_election_timeout()
            .started()
    }

    /// Calls [`Member::use_default_election_timeout`] for the present members.
    #[must_use = "dropping a cluster kills its members"]
    pub fn with_default_election_timeout(mut self) -> Self {
        self.members
            .iter_mut()
            .for_each(Member::use_default_election_timeout);
        self
    }

    /// Starts all members at the same time, and waits until they are ready.
    #[must_use = "dropping a cluster kills its members"]
    pub fn started(mut self) -> Self {
        (0..self.members.len()).for_each(|index| self.spawn(index));
        self.members.iter().for_each(Member::wait_ready);
        self
    }

    /// Starts the members `a`, `b` and so on with the cluster CA; see [`joined`](Self::joined).
    pub fn with_ca(dir: &TestDir, count: usize, flags: &[&str]) -> Self {
        let member = |name: char| Member::with_ca(dir, &name.to_string()).flags(flags);
        Self::joined(('a'..='z').take(count).map(member))
    }

    /// Starts the members `m1`, `m2` and so on with the cluster CA, on the hosts with these numbers; see
    /// [`joined`](Self::joined).
    pub fn on_hosts(dir: &TestDir, network: &Network, count: usize, flags: &[&str]) -> Self {
        let member = |host| Member::on_host(dir, &format!("m{host}"), network.host(host));
        Self::joined((1..=count).map(|host| member(host).flags(flags)))
    }

    /// Starts the first member, and joins the others to it. Waits until all vote and have their certificates.
    pub fn joined(members: impl IntoIterator<Item = Member>) -> Self {
        let mut cluster = Self::new(members);
        for index in 0..cluster.members.len() {
            cluster.admit(index, "member");
            cluster.members[index].wait_ready();

            cluster.wait_output(0, &["ca", "status"], |status| {
                let certified = status.lines().filter(|line| line.starts_with("member "));
                certified.count() == index + 1 && cluster.members[index].admin_files().key.exists()
            });
        }

        cluster
    }

    /// Starts a new member with the role `member`, `learner` or `arbiter`, and waits until it is listed with that
    /// role. Every member but the first joins through the first.
    pub fn admit(&mut self, index: MemberIndex, role: &str) {
        if index > 0 {
            self.members[index].join_through(&self.members[0], role);
        }
        self.spawn(index);

        let name = format!(" {} ", self.members[index].name());
        let listed_role = if role == "member" { "voter" } else { role };
        self.wait_output(0, &["member", "list"], |list| {
            list.lines()
                .any(|line| line.contains(&name) && line.ends_with(listed_role))
        });
    }

    /// Adds a proxied member as `etcdctl member add` does, without starting it. Returns its index and ID.
    pub async fn add_member(
        &mut self,
        through: MemberIndex,
        is_learner: bool,
    ) -> (MemberIndex, u64) {
        let index = self.push_proxied(&self.members[through].dir().clone());
        let peer_urls = vec![self.members[index].peer_url()];
        self.admin(
            through,
            pb::MemberAddRequest {
                peer_urls,
                is_learner,
            },
        )
        .await;
        self.configure_added(through, index).await
    }

    /// Adds a proxied arbiter with `kvorum member add --arbiter`, without starting it. Returns its index and ID.
    pub async fn add_arbiter(&mut self, through: MemberIndex) -> (MemberIndex, u64) {
        let index = self.push_proxied(&self.members[through].dir().clone());
        let (name, url) = (self.members[index].name(), self.members[index].peer_url());
        let add = ["member", "add", name, "--arbiter", "--peer-urls", &url];
        self.wait_output(through, &add, |output| output.contains(" is added"));
        self.configure_added(through, index).await
    }

    /// Gives a member that was added the flags to start with. Returns its index and ID.
    async fn configure_added(
        &mut self,
        through: MemberIndex,
        index: MemberIndex,
    ) -> (MemberIndex, u64) {
        // A linearizable list would need the new member's vote, if there was one voter before.
        let response = self
            .admin(
                through,
                pb::MemberListRequest {
                    linearizable: false,
                },
            )
            .await;
        let url = self.members[index].peer_url();
        let added = response
            .members
            .iter()
            .find(|member| member.peer_urls == [&*url]);
        let id = added.expect("the list has the new member").id;

        let mut urls = vec![named_url(&self.members[index])];
        for other in response.members.iter().filter(|member| member.id != id) {
            urls.extend(
                other
                    .peer_urls
                    .iter()
                    .map(|url| format!("{}={url}", other.name)),
            );
        }

        let member = &mut self.members[index];
        member.set_flags(["--initial-cluster", &urls.join(",")]);
        member.set_flags(["--initial-cluster-state=existing"]);
        (index, id)
    }

    fn push_plain(&mut self, member: Member) -> MemberIndex {
        let index = self.members.len();
        let mut member = member
            .named(&format!("m{index}"))
            .with_long_election_timeout();
        member.listen_for_plain_peers();
        self.members.push(member);
        index
    }

    fn push_proxied(&mut self, dir: &TestDir) -> MemberIndex {
        let index = self.push_plain(match server_kind() {
            ServerKind::Kvorum => Member::plain(dir)
                .flags(["--listen-console-url=none", "--listen-metrics-urls=none"]),
            ServerKind::Etcd => {
                let etcd = reference::etcd().expect("KVORUM_TEST_CLUSTER_OF=etcd needs an etcd");
                // The default since 3.5.
                Member::etcd(&etcd, dir).flag("--pre-vote=true")
            }
        });

        let member = &mut self.members[index];
        // The proxy identifies a member by its sockets.
        member.is_inspectable = true;
        let port = self.net.front(index, member.peer_address().port());
        member.set_flags([format!(
            "--initial-advertise-peer-urls=http://127.0.0.1:{port}"
        )]);
        index
    }

    fn set_initial_cluster(&mut self) {
        let urls: Vec<String> = self.members.iter().map(named_url).collect();
        for member in &mut self.members {
            member.set_flags(["--initial-cluster", &urls.join(",")]);
        }
    }
}

/// Processes and commands.
impl Cluster {
    /// Starts a member and does not wait.
    pub fn spawn(&mut self, index: MemberIndex) {
        let member = &mut self.members[index];
        member.spawn_with(&self.flags);
        self.net.set_pid(index, member.process().pid());
    }

    /// Starts a member that is down, and waits until it is ready.
    pub fn restart(&mut self, index: MemberIndex) {
        self.spawn(index);
        self.members[index].wait_ready();
    }

    /// See [`Member::kill`].
    pub fn kill(&mut self, index: MemberIndex) {
        self.members[index].kill();
    }

    /// See [`Member::stop`].
    #[track_caller]
    pub fn stop(&mut self, index: MemberIndex) {
        self.members[index].stop();
    }

    /// Waits for a member to exit on its own, and returns its exit status and log.
    pub fn wait_exit(&mut self, index: MemberIndex) -> (ExitStatus, String) {
        let member = &mut self.members[index];
        (member.wait_exit(), member.log())
    }

    /// Returns the members that were started and not stopped or killed by the test.
    pub fn running(&self) -> Vec<MemberIndex> {
        (0..self.members.len())
            .filter(|index| self.members[*index].is_running())
            .collect()
    }

    /// Returns the client URLs of all members.
    pub fn urls(&self) -> Vec<String> {
        self.members.iter().map(Member::url).collect()
    }

    pub fn running_urls(&self) -> Vec<String> {
        self.running_urls_except(usize::MAX)
    }

    pub fn running_urls_except(&self, excluded: MemberIndex) -> Vec<String> {
        let indexes = self
            .running()
            .into_iter()
            .filter(|index| *index != excluded);
        indexes.map(|index| self.members[index].url()).collect()
    }

    /// Repeats a `kvorum` command on a member's host until its output is as expected.
    #[track_caller]
    pub fn wait_output(
        &self,
        index: MemberIndex,
        args: &[&str],
        is_expected: impl Fn(&str) -> bool,
    ) {
        let last = within(WAIT_TIMEOUT, POLL_INTERVAL * 5, || {
            let output = text(&self.members[index].run_cli(args));
            is_expected(&output).then_some(()).ok_or(output)
        });

        if let Err(output) = last {
            panic!("unexpected output of {args:?} on member {index}:\n{output}");
        }
    }
}

/// Requests, and waiting for a state.
impl Cluster {
    /// Connects to one member.
    pub async fn rpc(&self, index: MemberIndex) -> Rpc {
        self.members[index].rpc().await
    }

    /// Calls a member on a new connection.
    pub async fn call<Q: Call>(
        &self,
        index: MemberIndex,
        request: Q,
    ) -> Result<Q::Response, Status> {
        call_on(self.members[index].try_rpc(), request, REQUEST_TIMEOUT).await
    }

    /// Sends an administrative request, retrying while the cluster is unhealthy or changes its leader.
    pub async fn admin<Q: Call + Clone + Debug>(
        &self,
        through: MemberIndex,
        request: Q,
    ) -> Q::Response {
        let member = &self.members[through];
        let attempt = async || call_on(member.try_rpc(), request.clone(), REQUEST_TIMEOUT).await;
        match within_async(WAIT_TIMEOUT, attempt).await {
            Ok(response) => response,
            Err(status) => panic!("{request:?}: {status:?}; {}", self.describe().await),
        }
    }

    /// Returns the status of the member, or `None` if it does not respond.
    pub async fn try_status(&self, index: MemberIndex) -> Option<MemberStatus> {
        let connecting = self.members[index].try_rpc();
        let response = call_on(connecting, pb::StatusRequest {}, STATUS_TIMEOUT)
            .await
            .ok()?;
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

    /// Waits until the member responds and returns its status. `Status` is one of the few RPCs that learners serve.
    pub async fn status(&self, index: MemberIndex) -> MemberStatus {
        self.until("the member responds", async || self.try_status(index).await)
            .await
    }

    /// The leader that most members agree on, if there is one now.
    pub async fn leader_now(&self) -> Option<MemberIndex> {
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
    pub async fn leader(&self) -> MemberIndex {
        self.until("there is a leader", async || self.leader_now().await)
            .await
    }

    /// Waits until a member other than `old` is the leader.
    pub async fn leader_other_than(&self, old: MemberIndex) -> MemberIndex {
        let another = async || self.leader_now().await.filter(|index| *index != old);
        self.until("there is another leader", another).await
    }

    /// Waits until all running members follow one leader.
    pub async fn wait_for_stable_leader(&self) -> MemberIndex {
        self.until("all members follow one leader", async || {
            self.common_leader(|_| ()).await
        })
        .await
    }

    /// Waits until all running members follow one leader and are at the same revision.
    pub async fn wait_converged(&self) -> MemberIndex {
        let converged = async || self.common_leader(|view| view.revision).await;
        self.until("all members have converged", converged).await
    }

    /// Returns the leader if all running members follow it, and agree with it on `property`.
    async fn common_leader<T: PartialEq>(
        &self,
        property: impl Fn(&MemberStatus) -> T,
    ) -> Option<MemberIndex> {
        let leader = self.leader_now().await?;
        let first = self.try_status(leader).await?;
        for index in self.running() {
            let view = self.try_status(index).await?;
            if (view.leader, view.term, property(&view)) != (first.id, first.term, property(&first))
            {
                return None;
            }
        }

        Some(leader)
    }

    /// Polls until `check` returns a value. On timeout, panics with the state of the cluster.
    pub async fn until<T>(&self, condition: &str, check: impl AsyncFn() -> Option<T>) -> T {
        match within_async(WAIT_TIMEOUT, async || check().await.ok_or(())).await {
            Ok(found) => found,
            Err(()) => panic!(
                "not within {WAIT_TIMEOUT:?}: {condition}; {}",
                self.describe().await
            ),
        }
    }

    /// Describes the status of the running members, for a failed test. Their logs follow when they are dropped.
    pub async fn describe(&self) -> String {
        let mut lines = Vec::new();
        for index in self.running() {
            lines.push(format!(
                "member {index}: {:?}",
                self.try_status(index).await
            ));
        }
        lines.join("\n")
    }
}

/// Sends one request on a new plaintext connection.
pub async fn call<Q: Call>(url: &str, request: Q, limit: Duration) -> Result<Q::Response, Status> {
    call_on(Rpc::connect(url), request, limit).await
}

async fn call_on<Q: Call>(
    connecting: impl Future<Output = Result<Rpc, tonic::transport::Error>>,
    request: Q,
    limit: Duration,
) -> Result<Q::Response, Status> {
    let call = async {
        let rpc = connecting
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;
        rpc.call(request).await
    };
    let timed_out = |_| Status::deadline_exceeded("the request timed out");
    timeout(limit, call).await.map_err(timed_out)?
}

fn named_url(member: &Member) -> String {
    format!("{}={}", member.name(), member.peer_url())
}
