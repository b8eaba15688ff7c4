//! Servers started by the benchmark: a real etcd and kvorum, both with durable writes, on loopback.

mod default_setup;
mod floor;

use std::{
    collections::BTreeSet,
    fmt,
    fs::{self, File},
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use kvorum_tests::until::within;
use rustix::process::{Signal, WaitId, WaitIdOptions, kill_process, waitid};

use crate::{
    client::ConnectOptions,
    load::call_once,
    measure::{self, Target},
    process_stats::{Pid, Usage},
    test_certificates::TestCertificates,
    workload::TargetMembers,
};

/// High enough that neither server reaches its quota.
const QUOTA_BYTES: &str = "8589934592";
/// Name of the data directory in a member's directory.
const DATA_DIR: &str = "data";
/// Startup timeout, far above the normal startup time.
const START_TIMEOUT: Duration = Duration::from_secs(120);
const JOIN_TIMEOUT: Duration = Duration::from_secs(600);
/// Poll interval during startup. Short, because the startup time is reported.
const POLL: Duration = Duration::from_millis(1);
/// Processes are idle if they use less than this share of a core between two polls.
const IDLE_CORES: f64 = 0.15;
const IDLE_POLL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerKind {
    Etcd,
    Kvorum,
}

impl fmt::Display for ServerKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Etcd => "etcd",
            Self::Kvorum => "kvorum",
        })
    }
}

/// A server executable on this host.
#[derive(Clone, Debug)]
pub(crate) struct ServerBinary {
    pub(crate) kind: ServerKind,
    /// Determines the command-line flags. Differs from `kind` if an older kvorum runs in place of etcd.
    flags: ServerKind,
    pub(crate) program: PathBuf,
    pub(crate) version: String,
    /// Flags in addition to those that every server gets.
    pub(crate) extra_flags: Vec<String>,
    /// If unset, the quota is so high that no scenario reaches it.
    pub(crate) has_default_quota: bool,
    /// The cgroup that the process joins before it starts.
    pub(crate) cgroup: Option<PathBuf>,
}

impl ServerBinary {
    /// Runs the executable to determine its version.
    pub(crate) fn find(kind: ServerKind, program: PathBuf) -> Result<Self> {
        let output = Command::new(&program)
            .arg("--version")
            .output()
            .with_context(|| format!("failed to run {} --version", program.display()))?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        ensure!(
            output.status.success(),
            "{} --version failed: {text}",
            program.display()
        );

        let version = text.lines().next().unwrap_or_default().trim();
        let version = version
            .rsplit_once(' ')
            .map_or(version, |(_, number)| number)
            .to_owned();
        let is_kvorum = text.starts_with("kvorum");

        Ok(Self {
            kind,
            flags: if is_kvorum {
                ServerKind::Kvorum
            } else {
                ServerKind::Etcd
            },
            program,
            version,
            extra_flags: Vec::new(),
            has_default_quota: false,
            cgroup: None,
        })
    }

    /// Returns `true` for kvorum, even if it runs in place of etcd.
    pub(crate) fn is_kvorum(&self) -> bool {
        self.flags == ServerKind::Kvorum
    }

    /// Runs one of the executable's commands.
    pub(crate) fn run(&self, arguments: &[&str]) -> Result<()> {
        let output = Command::new(&self.program).args(arguments).output()?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{arguments:?} failed: {errors}");
        Ok(())
    }

    fn arguments(&self, slot: &MemberSlot) -> Vec<String> {
        if slot.is_default_setup && self.is_kvorum() {
            return slot.default_arguments();
        }

        let scheme = if slot.certificates.is_some() {
            "https"
        } else {
            "http"
        };
        let client = format!("{scheme}://{}", slot.client);
        let client_http = format!("{scheme}://{}", slot.client_http);
        let peer_scheme = if slot.is_default_setup {
            "https"
        } else {
            "http"
        };
        let listen = format!("{peer_scheme}://{}", slot.peer);
        let data_dir = slot.data_dir().display().to_string();
        let mut pairs = vec![
            ("--data-dir", data_dir.as_str()),
            ("--name", &slot.name),
            ("--listen-client-urls", &client),
            ("--advertise-client-urls", &client),
        ];
        if !self.has_default_quota {
            pairs.push(("--quota-backend-bytes", QUOTA_BYTES));
        }

        let peers = [
            ("--listen-peer-urls", listen.as_str()),
            ("--initial-advertise-peer-urls", &listen),
            ("--initial-cluster", &slot.cluster),
        ];

        if slot.has_joined {
            pairs.push(("--initial-cluster-state", "existing"));
        }

        match self.flags {
            ServerKind::Etcd => {
                pairs.extend(peers);
                pairs.push(("--log-level", "warn"));
                // Without it, gRPC shares the port with HTTP, which with TLS makes it about three times slower.
                pairs.push(("--listen-client-http-urls", &client_http));
            }
            ServerKind::Kvorum => {
                pairs.extend([
                    (
                        "--client-allow-plaintext",
                        if slot.certificates.is_some() {
                            "false"
                        } else {
                            "true"
                        },
                    ),
                    ("--listen-console-url", "none"),
                    ("--listen-metrics-urls", "none"),
                ]);
                if slot.has_peers() {
                    pairs.extend(peers);
                    pairs.push(("--peer-allow-plaintext", "true"));
                }
            }
        }

        let files = slot
            .certificates
            .iter()
            .flat_map(TestCertificates::flags)
            .flat_map(|(flag, value)| [flag.to_owned(), value]);
        let command = match self.flags {
            ServerKind::Etcd => None,
            ServerKind::Kvorum => Some("serve".to_owned()),
        };
        let flags = pairs
            .into_iter()
            .flat_map(|(flag, value)| [flag.to_owned(), value.to_owned()]);
        let words = command.into_iter().chain(flags).chain(files);
        words.chain(slot.peer_tls_arguments()).collect()
    }
}

/// A member's name, addresses and directory, which stay the same across restarts.
#[derive(Clone, Debug)]
struct MemberSlot {
    name: String,
    client: SocketAddr,
    /// etcd serves HTTP here, and a [sole member](Server::start_sole_member) of kvorum its console.
    client_http: SocketAddr,
    peer: SocketAddr,
    dir: PathBuf,
    /// All members with their peer URLs, as `--initial-cluster` takes them.
    cluster: String,
    /// True if the member was added to a running cluster.
    has_joined: bool,
    /// Certificates for clients. `None` for plain connections.
    certificates: Option<TestCertificates>,
    /// True in the [default setup](Server::start_default_setup).
    is_default_setup: bool,
}

impl MemberSlot {
    /// Creates the slots of one cluster on free ports.
    fn free(
        count: usize,
        dir: &Path,
        certificates: Option<&TestCertificates>,
    ) -> Result<Vec<Self>> {
        let ports = free_ports(count * 3)?;
        let at = |port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let mut slots: Vec<_> = (0..count)
            .map(|number| Self {
                name: format!("bench{number}"),
                client: at(ports[number * 3]),
                client_http: at(ports[number * 3 + 1]),
                peer: at(ports[number * 3 + 2]),
                dir: member_dir(dir, count, number),
                cluster: String::new(),
                has_joined: false,
                certificates: certificates.cloned(),
                is_default_setup: false,
            })
            .collect();

        let all: Vec<_> = slots
            .iter()
            .map(|slot| format!("{}=http://{}", slot.name, slot.peer))
            .collect();
        for slot in &mut slots {
            slot.cluster = all.join(",");
        }

        Ok(slots)
    }

    fn endpoint(&self) -> ConnectOptions {
        ConnectOptions {
            address: self.client,
            tls: self
                .certificates
                .as_ref()
                .map(|certificates| certificates.client.clone()),
        }
    }

    fn has_peers(&self) -> bool {
        self.cluster.contains(',')
    }

    fn data_dir(&self) -> PathBuf {
        self.dir.join(DATA_DIR)
    }

    fn log_tail(&self) -> String {
        let log = fs::read_to_string(log_path(&self.dir)).unwrap_or_default();
        let lines: Vec<_> = log.lines().rev().take(5).collect();
        lines.into_iter().rev().collect::<Vec<_>>().join("\n")
    }
}

/// A running process, killed on drop.
struct Process {
    slot: MemberSlot,
    child: Child,
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have exited already; it is reaped either way.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A running server or cluster, killed on drop.
pub(crate) struct Server {
    pub(crate) binary: ServerBinary,
    members: Vec<Process>,
}

impl Server {
    /// Starts `count` members on free ports with their data in `dir`, and waits until each one serves a read.
    pub(crate) fn start(
        binary: ServerBinary,
        dir: &Path,
        count: usize,
        use_tls: bool,
    ) -> Result<Self> {
        let generate = || TestCertificates::generate(&dir.join("certificates"));
        let certificates = use_tls.then(generate).transpose()?;
        let mut server = Self::spawn(binary, MemberSlot::free(count, dir, certificates.as_ref())?)?;
        (0..count).try_for_each(|number| server.wait_until_ready(number))?;
        Ok(server)
    }

    /// Starts a single kvorum with the keys and the history of a snapshot file.
    pub(crate) fn start_restored(
        binary: ServerBinary,
        dir: &Path,
        snapshot: &Path,
    ) -> Result<Self> {
        let slots = MemberSlot::free(1, dir, None)?;
        let from = format!("--from={}", snapshot.display());
        let serve = binary.arguments(&slots[0]);
        let settings = serve.iter().skip(1).map(String::as_str);
        let restore = ["restore", &from, "--bump-revision=0", "--original-is-gone"];
        binary.run(&Vec::from_iter(restore.into_iter().chain(settings)))?;

        let mut server = Self::spawn(binary, slots)?;
        server.wait_until_ready(0)?;
        Ok(server)
    }

    fn spawn(binary: ServerBinary, slots: Vec<MemberSlot>) -> Result<Self> {
        let mut members = Vec::new();
        for slot in slots {
            let dir = &slot.dir;
            fs::create_dir_all(dir)
                .with_context(|| format!("failed to create {}", dir.display()))?;
            let child = spawn(&binary, &slot)?;
            members.push(Process { slot, child });
        }

        Ok(Self { binary, members })
    }

    /// Returns the addresses for the clients of a row, and the processes whose cost is measured.
    pub(crate) fn target(&self, via: TargetMembers) -> Result<Target> {
        let endpoints = match via {
            TargetMembers::Alone => vec![self.endpoint()],
            TargetMembers::Leader => vec![self.leader()?],
            TargetMembers::All => self.endpoints(),
        };
        Ok(Target {
            endpoints,
            pids: self.pids(),
        })
    }

    /// Waits until a member is the leader and returns its address.
    pub(crate) fn leader(&self) -> Result<ConnectOptions> {
        Ok(self.members[self.leader_number()?].slot.endpoint())
    }

    /// Waits until a member is the leader and returns its position.
    pub(crate) fn leader_number(&self) -> Result<usize> {
        within(START_TIMEOUT, POLL, || {
            let mut endpoints = self.members.iter().map(|member| member.slot.endpoint());
            let leader =
                endpoints.position(|endpoint| measure::is_leader(&endpoint).unwrap_or(false));
            leader.context("no leader")
        })
    }

    /// Returns the address of the first member.
    pub(crate) fn endpoint(&self) -> ConnectOptions {
        self.members[0].slot.endpoint()
    }

    pub(crate) fn endpoints(&self) -> Vec<ConnectOptions> {
        let slots = self.members.iter().map(|member| &member.slot);
        slots.map(MemberSlot::endpoint).collect()
    }

    /// Returns the address at which the first member serves the JSON gateway.
    pub(crate) fn gateway(&self) -> SocketAddr {
        let slot = &self.members[0].slot;
        if self.binary.is_kvorum() {
            slot.client
        } else {
            slot.client_http
        }
    }

    /// Returns the certificates that were generated for TLS.
    pub(crate) fn certificates(&self) -> Option<&TestCertificates> {
        self.members[0].slot.certificates.as_ref()
    }

    pub(crate) fn pids(&self) -> Vec<Pid> {
        let children = self.members.iter().map(|member| &member.child);
        children.map(|child| Pid(child.id())).collect()
    }

    pub(crate) fn first_pid(&self) -> Pid {
        Pid(self.members[0].child.id())
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.members[0].slot.data_dir()
    }

    /// Kills the first member with SIGKILL and restarts it with the same data and ports. Returns the time from the
    /// restart to the first successful linearizable read.
    pub(crate) fn kill_and_restart(&mut self) -> Result<Duration> {
        self.kill(0)?;
        self.restart(0)
    }

    /// Kills a member with SIGKILL.
    pub(crate) fn kill(&mut self, number: usize) -> Result<()> {
        let member = &mut self.members[number];
        member.child.kill().context("failed to kill the server")?;
        member
            .child
            .wait()
            .context("failed to wait for the killed server")?;
        Ok(())
    }

    /// Sends a signal that ends or freezes a member, and waits until it has taken effect.
    pub(crate) fn halt(&self, number: usize, signal: Signal) -> Result<()> {
        let pid = rustix::process::Pid::from_child(&self.members[number].child);
        kill_process(pid, signal)?;
        let options = WaitIdOptions::EXITED | WaitIdOptions::STOPPED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(pid), options)?;
        Ok(())
    }

    /// Replaces a follower with an empty learner. Returns the time from its start until it is a voter and serves a read.
    pub(crate) fn replace_follower(&mut self) -> Result<Duration> {
        let leader = self.leader()?;
        let number = (self.leader_number()? + 1) % self.members.len();
        let slot = self.members[number].slot.clone();
        let status = call_once(&slot.endpoint(), async |client| client.status().await)?;
        let old_id = status.header.context("no header")?.member_id;

        // Both servers reject membership changes for some seconds after a member has connected.
        self.kill(number)?;
        within(START_TIMEOUT, IDLE_POLL, || {
            call_once(&leader, async |client| client.member_remove(old_id).await)
        })?;
        let url = format!("http://{}", slot.peer);
        let added = within(START_TIMEOUT, IDLE_POLL, || {
            call_once(&leader, async |client| client.learner_add(&url).await)
        })?;
        let id = added.member.context("no member")?.id;
        fs::remove_dir_all(slot.data_dir())?;

        let start = Instant::now();
        let member = &mut self.members[number];
        member.slot.has_joined = true;
        member.child = spawn(&self.binary, &member.slot)?;
        within(JOIN_TIMEOUT, IDLE_POLL, || {
            call_once(&leader, async |client| client.member_promote(id).await)
        })?;
        self.wait_until_ready(number)?;
        Ok(start.elapsed())
    }

    pub(crate) fn peer_ports(&self) -> impl Iterator<Item = u16> {
        self.members.iter().map(|member| member.slot.peer.port())
    }

    /// Restarts a killed member, and returns the time until it serves a linearizable read.
    pub(crate) fn restart(&mut self, number: usize) -> Result<Duration> {
        let member = &mut self.members[number];
        let start = Instant::now();
        member.child = spawn(&self.binary, &member.slot)?;
        self.wait_until_ready(number)?;
        Ok(start.elapsed())
    }

    fn wait_until_ready(&mut self, number: usize) -> Result<()> {
        let endpoint = self.members[number].slot.endpoint();
        let ready = within(START_TIMEOUT, POLL, || match self.expect_alive() {
            Ok(()) => measure::read_one(&endpoint).map(Ok),
            // Stop waiting if a process has exited.
            exited => Ok(exited),
        });
        let log_tail = || self.members[number].slot.log_tail();
        ready.with_context(|| format!("the server did not become ready: {}", log_tail()))?
    }

    /// Fails if a process has exited.
    pub(crate) fn expect_alive(&mut self) -> Result<()> {
        for member in &mut self.members {
            if let Some(status) = member.child.try_wait()? {
                let log_tail = member.slot.log_tail();
                bail!("{} exited with {status}: {log_tail}", self.binary.kind);
            }
        }
        Ok(())
    }
}

/// Returns the data directories that [`Server::start`] uses for `count` members in `dir`.
pub(crate) fn data_dirs(dir: &Path, count: usize) -> impl Iterator<Item = PathBuf> {
    (0..count).map(move |number| member_dir(dir, count, number).join(DATA_DIR))
}

fn member_dir(dir: &Path, count: usize, number: usize) -> PathBuf {
    match count {
        1 => dir.to_path_buf(),
        _ => dir.join(number.to_string()),
    }
}

fn log_path(dir: &Path) -> PathBuf {
    dir.join("log")
}

fn spawn(binary: &ServerBinary, slot: &MemberSlot) -> Result<Child> {
    let path = log_path(&slot.dir);
    let log = File::options()
        .create(true)
        .append(true)
        .open(&path)
        .with_context(|| format!("failed to open {}", path.display()))?;

    let mut command = match &binary.cgroup {
        // The server reads its memory limit at startup, so it cannot be moved afterward.
        Some(cgroup) => {
            let mut shell = command_with_death_signal(Path::new("sh"));
            shell.args(["-c", r#"echo $$ > "$0/cgroup.procs" && exec "$@""#]);
            shell.arg(cgroup).arg(&binary.program);
            shell
        }
        None => command_with_death_signal(&binary.program),
    };

    command
        .args(binary.arguments(slot))
        .args(&binary.extra_flags)
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()
        .with_context(|| format!("failed to start {}", binary.program.display()))
}

/// Creates a command whose process the kernel kills when the benchmark dies, if `setpriv` is available.
fn command_with_death_signal(program: &Path) -> Command {
    let setpriv = Path::new("/usr/bin/setpriv");
    let mut command = Command::new(program);
    if setpriv.exists() {
        command = Command::new(setpriv);
        command.args(["--pdeathsig", "KILL", "--"]).arg(program);
    }

    crate::own_s3::hide_account(&mut command);
    command
}

/// Returns ports that were free a moment ago. No port is returned twice, because servers may start concurrently.
fn free_ports(count: usize) -> Result<Vec<u16>> {
    static ASSIGNED: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    let mut assigned = ASSIGNED.lock().unwrap_or_else(PoisonError::into_inner);

    let mut listeners = Vec::new();
    let mut ports = Vec::new();
    while ports.len() < count {
        let listener =
            TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("failed to find a free port")?;
        let port = listener.local_addr()?.port();
        listeners.push(listener);
        if assigned.insert(port) {
            ports.push(port);
        }
    }

    Ok(ports)
}

/// Waits until the processes are idle. Returns `false` if they are still busy after `limit`.
pub(crate) fn wait_until_idle(pids: &[Pid], limit: Duration) -> bool {
    let used = || -> Result<f64> {
        pids.iter()
            .try_fold(0.0, |sum, pid| Ok(sum + Usage::of(*pid)?.cpu_us))
    };
    let mut before = f64::NEG_INFINITY;
    let idle = within(limit, IDLE_POLL, || {
        let now = used()?;
        let spent = now - std::mem::replace(&mut before, now);
        ensure!(spent / 1e6 <= IDLE_CORES * IDLE_POLL.as_secs_f64(), "busy");
        Ok(())
    });
    idle.is_ok()
}

#[cfg(test)]
mod tests {
    use kvorum_test_support::TempDir;

    use super::*;

    fn binary(kind: ServerKind) -> ServerBinary {
        ServerBinary {
            kind,
            flags: kind,
            program: PathBuf::from("x"),
            version: String::new(),
            extra_flags: Vec::new(),
            has_default_quota: false,
            cgroup: None,
        }
    }

    fn line(kind: ServerKind, count: usize) -> String {
        let slots = MemberSlot::free(count, Path::new("d"), None).expect("free ports");
        binary(kind).arguments(&slots[0]).join(" ")
    }

    #[test]
    fn servers_get_equivalent_flags() {
        for kind in [ServerKind::Etcd, ServerKind::Kvorum] {
            let line = line(kind, 1);
            let prefix = "--data-dir d/data --name bench0 --listen-client-urls http://127.0.0.1:";
            assert!(line.contains(prefix), "{line}");
            assert!(line.contains("--quota-backend-bytes 8589934592"), "{line}");
            assert!(!line.contains("no-fsync"), "{line}");
            assert_eq!(line.starts_with("serve "), kind == ServerKind::Kvorum);

            let cluster = "--initial-cluster bench0=http://127.0.0.1:";
            assert_eq!(line.contains(cluster), kind == ServerKind::Etcd, "{line}");
            let has_grpc_only_port = line.contains("--listen-client-http-urls");
            assert_eq!(has_grpc_only_port, kind == ServerKind::Etcd, "{line}");
        }
    }

    #[test]
    fn members_get_initial_cluster_and_separate_dirs() {
        for kind in [ServerKind::Etcd, ServerKind::Kvorum] {
            let line = line(kind, 3);
            assert!(line.contains("--data-dir d/0/data"), "{line}");
            let (_, cluster) = line.split_once("--initial-cluster ").expect("flag");
            let cluster = cluster.split(' ').next().unwrap_or_default();
            assert_eq!(cluster.matches("=http://127.0.0.1:").count(), 3, "{line}");
        }
    }

    #[test]
    fn reports_early_exit() {
        let temp = TempDir::new();
        let dir = temp.join("bench");
        let program = PathBuf::from("/bin/false");
        let binary = ServerBinary {
            program,
            ..binary(ServerKind::Etcd)
        };
        let error = Server::start(binary, &dir, 1, false)
            .err()
            .expect("startup should fail");
        assert!(
            format!("{error:#}").contains("exited with exit status: 1"),
            "{error:#}"
        );
    }

    #[test]
    fn detects_idle_process() {
        let mut child = Command::new("sleep")
            .arg("60")
            .spawn()
            .expect("sleep is installed");
        let idle = wait_until_idle(&[Pid(child.id())], Duration::from_secs(30));
        child.kill().expect("own child");
        child.wait().expect("own child");
        assert!(idle);
    }
}
