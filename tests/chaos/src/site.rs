//! The real hosts of one round, with their processes, disks, links and clients.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{mem, thread};

use kvorum_proto::etcdserverpb::PutRequest;
use kvorum_test_support::Rng;
use kvorum_tests::cli::{output, succeeded, text};
use kvorum_tests::network::{Network, address};
use kvorum_tests::process::send_signal;
use kvorum_tests::rpc::{Call, Rpc};
use kvorum_tests::tls::{Files, PresentedCertificates};
use kvorum_tests::until::WAIT_TIMEOUT;
use rustix::process::Signal;
use serde_json::Value;
use tokio::runtime::Handle;

use crate::files;
use crate::invariant::{Invariant, Outcome};
use crate::load::{Endpoints, History, Load, LoadOptions};
use crate::model::{Fault, HOSTS, HostId, Model};
use crate::outages::Witnesses;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Marks the lines that the tester adds to the log of a member.
const NOTE_PREFIX: &str = "chaos: ";

/// As in the systemd unit: the delay before a restart, and the exit codes that prevent one.
const RESTART_DELAY: Duration = Duration::from_secs(2);
const PERMANENT_EXIT_CODES: [i32; 3] = [2, 3, 6];

/// The server of a host.
enum Service {
    Stopped,
    Running(Child),
    /// It has exited on its own.
    Exited {
        code: i32,
        at: Instant,
    },
}

pub(crate) struct RoundHosts {
    pub(crate) model: Model,
    pub(crate) random: Rng,
    /// The time in which anything that must eventually happen has to happen.
    pub(crate) timeout: Duration,
    /// The member ID that each host had when the cluster was last healthy.
    pub(crate) ids: BTreeMap<HostId, String>,
    pub(crate) history: History,
    pub(crate) dir: PathBuf,
    /// Additional flags of every server.
    pub(crate) flags: Vec<String>,
    services: BTreeMap<HostId, Service>,
    /// Tracers that hold up the log thread of a host.
    stalls: BTreeMap<HostId, Child>,
    network: Network,
    load: Option<Load>,
    pub(crate) witnesses: Witnesses,
    endpoints: Endpoints,
    started: Instant,
}

/// Hosts and files.
impl RoundHosts {
    /// Creates hosts with empty disks below `dir`, and installs `binary` on them.
    pub(crate) fn new(dir: &Path, binary: &Path, seed: u64) -> Self {
        let network = Network::with_hosts(HOSTS).expect("failed to create network namespaces");
        network.connect_test_process();

        let site = Self {
            model: Model::default(),
            random: Rng::with_seed(seed),
            timeout: WAIT_TIMEOUT,
            ids: BTreeMap::new(),
            history: History::default(),
            dir: dir.to_owned(),
            flags: Vec::new(),
            services: (1..=HOSTS).map(|host| (host, Service::Stopped)).collect(),
            stalls: BTreeMap::new(),
            network,
            load: None,
            witnesses: Witnesses::default(),
            endpoints: Endpoints {
                urls: Vec::new(),
                tls: None,
            },
            started: Instant::now(),
        };
        (1..=HOSTS).for_each(|host| files::mount_disk(&site.disk(host)));
        site.install(binary);
        site
    }

    /// Replaces the binary of all hosts, as a package manager does.
    pub(crate) fn install(&self, binary: &Path) {
        let staged = self.dir.join("kvorum.new");
        files::copy(&binary.canonicalize().expect("the binary exists"), &staged);
        files::rename(&staged, &self.binary());
    }

    pub(crate) fn binary(&self) -> PathBuf {
        self.dir.join("kvorum")
    }

    pub(crate) fn disk(&self, host: HostId) -> PathBuf {
        self.dir.join(format!("m{host}"))
    }

    pub(crate) fn data_dir(&self, host: HostId) -> PathBuf {
        self.disk(host).join("data")
    }

    /// Returns the path of the older copy of a host's data directory.
    pub(crate) fn image(&self, host: HostId) -> PathBuf {
        self.dir.join(format!("m{host}.image"))
    }

    fn log_file(&self, host: HostId) -> PathBuf {
        self.dir.join(format!("m{host}.log"))
    }

    /// Counts the occurrences of a text in the logs of all voters.
    pub(crate) fn count_logged(&self, text: &str) -> usize {
        let read = |host| fs::read_to_string(self.log_file(host)).unwrap_or_default();
        let logs = self.model.all().into_iter().map(read);
        logs.map(|log| log.matches(text).count()).sum()
    }

    pub(crate) fn last_log_line(&self, host: HostId) -> String {
        let log = fs::read_to_string(self.log_file(host)).unwrap_or_default();
        let lines = log
            .lines()
            .rev()
            .filter(|line| !line.starts_with(NOTE_PREFIX));

        // Requests that were in flight may log after the reason for an exit.
        let mut lines = lines.skip_while(|line| line.contains("request took too long"));
        let line = lines.next();
        line.unwrap_or_default().to_owned()
    }

    /// Prints a step of the round. The logs of the members show it too.
    pub(crate) fn note(&self, step: &str) {
        println!("{:7.1} s {step}", self.started.elapsed().as_secs_f64());
        for host in self.model.all() {
            writeln!(self.append_to_log(host), "{NOTE_PREFIX}{step}")
                .expect("failed to write a log");
        }
    }

    fn append_to_log(&self, host: HostId) -> File {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log_file(host));
        log.expect("failed to open a log")
    }

    pub(crate) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.u64(..choices.len() as u64) as usize]
    }

    /// Drops what `from` sends on the connections that it opens to the peer port of `to`.
    pub(crate) fn cut(&mut self, from: HostId, to: HostId) {
        if from != to && self.model.cuts.insert((from, to)) {
            self.blackhole("add", from, to, "dport 2380");
        }
    }

    pub(crate) fn heal_network(&mut self) {
        for (from, to) in mem::take(&mut self.model.cuts) {
            self.blackhole("del", from, to, "dport 2380");
        }
    }

    /// Adds or deletes a routing rule that drops TCP packets.
    pub(crate) fn blackhole(&self, verb: &str, from: HostId, to: HostId, port: &str) {
        let rule = format!(
            "rule {verb} to {} ipproto tcp {port} blackhole",
            address(to)
        );
        self.network.configure(from, &rule);
    }
}

/// Processes.
impl RoundHosts {
    /// Returns a command for a host, in whose environment `kvorum` finds the host's member.
    fn command(&self, host: HostId, program: &Path) -> Command {
        let mut command = self.network.host(host).command(program);
        command.env("KVORUM_DATA_DIR", self.data_dir(host));
        command.current_dir(&self.dir).stdin(Stdio::null());
        command
    }

    /// Starts the server as the systemd unit does.
    pub(crate) fn start(&mut self, host: HostId) {
        self.start_with(host, &["--existing"]);
    }

    pub(crate) fn start_with(&mut self, host: HostId, flags: &[&str]) {
        self.start_as(host, host, flags);
    }

    /// Starts a server at the address of `host`, with the name of `named`.
    pub(crate) fn start_as(&mut self, host: HostId, named: HostId, flags: &[&str]) {
        assert!(!self.is_running(host), "m{host} is already running");

        let mut command = self.command(host, &self.binary());
        // The history check reads all revisions.
        command.args([
            "serve",
            "--auto-compaction-retention=0",
            "--log-format=json",
        ]);
        command.arg("--backup-allowed-paths").arg(&self.dir);
        command
            .arg(format!("--name=m{named}"))
            .arg(format!("--advertise={}", address(host)))
            .args(flags);
        command.args(&self.flags);
        command
            .stdout(self.append_to_log(host))
            .stderr(self.append_to_log(host));

        let child = command.spawn().expect("failed to start a member");
        self.services.insert(host, Service::Running(child));
    }

    pub(crate) fn signal(&self, host: HostId, signal: Signal) {
        if let Service::Running(child) = &self.services[&host] {
            send_signal(child.id(), signal).expect("a child exists until it is reaped");
        }
    }

    /// Suspends the server, as in a paused virtual machine.
    pub(crate) fn freeze(&self, host: HostId) {
        self.signal(host, Signal::STOP);
    }

    pub(crate) fn unfreeze(&self, host: HostId) {
        self.signal(host, Signal::CONT);
    }

    /// Keeps the log writes of a running server from returning. A tmpfs cannot be frozen, so this traces its log thread.
    pub(crate) fn stall_log(&mut self, host: HostId) {
        let Service::Running(child) = &self.services[&host] else {
            panic!("m{host} is not running");
        };
        let threads =
            fs::read_dir(format!("/proc/{}/task", child.id())).expect("the process exists");
        let is_log = |thread: &fs::DirEntry| {
            fs::read(thread.path().join("comm")).is_ok_and(|name| name == b"log\n")
        };
        let thread = threads
            .flatten()
            .find(is_log)
            .expect("a member has a log thread");

        let mut strace = Command::new("strace");
        strace.args([
            "-qq",
            "-o/dev/null",
            "-etrace=pwrite64",
            "-einject=pwrite64:delay_enter=1000s",
            "-p",
        ]);
        let tracer = strace.arg(thread.file_name()).spawn();
        self.stalls
            .insert(host, tracer.expect("failed to start strace"));
    }

    /// Reverses [`stall_log`](Self::stall_log), if it was called.
    pub(crate) fn resume_log(&mut self, host: HostId) {
        if let Some(mut tracer) = self.stalls.remove(&host) {
            let killed = tracer.kill().and_then(|()| tracer.wait());
            killed.expect("failed to kill strace");
        }
    }

    pub(crate) fn kill(&mut self, host: HostId) {
        self.resume_log(host);
        if let Some(Service::Running(mut child)) = self.services.insert(host, Service::Stopped) {
            let killed = child.kill().and_then(|()| child.wait());
            killed.expect("failed to kill a member");
        }
    }

    /// Stops the server cleanly.
    pub(crate) fn stop(&mut self, host: HostId) -> Outcome {
        self.signal(host, Signal::TERM);
        let Some(Service::Running(mut child)) = self.services.insert(host, Service::Stopped) else {
            return Ok(());
        };

        self.wait(Invariant::Progress, |_| match child.try_wait() {
            Ok(Some(_)) => Ok(()),
            _ => Err(format!("m{host} ignores SIGTERM")),
        })
    }

    pub(crate) fn is_running(&self, host: HostId) -> bool {
        matches!(self.services[&host], Service::Running(_))
    }

    /// Returns `true` if the server has exited on its own, and is not going to be restarted.
    pub(crate) fn has_given_up(&self, host: HostId) -> bool {
        let Service::Exited { code, .. } = self.services[&host] else {
            return false;
        };

        // A restart cannot repair the files of a single member.
        let is_damaged = self
            .model
            .voter(host)
            .is_some_and(|voter| voter.damage.is_some());
        PERMANENT_EXIT_CODES.contains(&code) || (is_damaged && self.model.is_single())
    }

    /// Notices exits, checks that they have a cause, and restarts servers as systemd does.
    fn supervise(&mut self) -> Outcome {
        for host in 1..=HOSTS {
            let has_given_up = self.has_given_up(host);
            match self.services.get_mut(&host) {
                Some(Service::Running(child)) => {
                    if let Some(status) = child.try_wait().expect("failed to wait for a member") {
                        self.on_exit(host, status.code())?;
                    }
                }
                Some(Service::Exited { at, .. })
                    if !has_given_up && at.elapsed() > RESTART_DELAY =>
                {
                    self.start(host)
                }
                _ => {}
            }
        }

        Ok(())
    }

    /// `code` is `None` if a signal has ended the process, as it does after a panic.
    fn on_exit(&mut self, host: HostId, code: Option<i32>) -> Outcome {
        let line = self.last_log_line(host);
        let Some(code) = code else {
            self.services.insert(host, Service::Stopped);
            return Err(Invariant::NoHarm.violated(format!("m{host} crashed: {line}")));
        };

        println!("          m{host} exited with code {code}: {line}");
        self.services.insert(
            host,
            Service::Exited {
                code,
                at: Instant::now(),
            },
        );

        let has_cause = self.model.voter(host).is_none_or(|voter| {
            let is_disk_failure =
                voter.fault == Some(Fault::DiskFull) && !PERMANENT_EXIT_CODES.contains(&code);
            voter.damage.is_some() || is_disk_failure
        });
        if has_cause {
            Ok(())
        } else {
            Err(Invariant::NoHarm.violated(format!(
                "the intact member m{host} exited with code {code}: {line}"
            )))
        }
    }

    /// Supervises the servers until `poll` succeeds. After the timeout, its last error is a violation of `invariant`.
    pub(crate) fn wait<T>(
        &mut self,
        invariant: Invariant,
        mut poll: impl FnMut(&mut Self) -> Result<T, String>,
    ) -> Outcome<T> {
        let deadline = Instant::now() + self.timeout;
        loop {
            self.supervise()?;
            match poll(self) {
                Ok(value) => return Ok(value),
                Err(error) if Instant::now() > deadline => return Err(invariant.violated(error)),
                Err(_) => thread::sleep(POLL_INTERVAL),
            }
        }
    }

    /// Supervises the servers for a time.
    pub(crate) fn pause(&mut self, duration: Duration) -> Outcome {
        let end = Instant::now() + duration;
        while Instant::now() < end {
            thread::sleep(POLL_INTERVAL.min(duration));
            self.supervise()?;
        }
        Ok(())
    }

    /// Runs a line in a shell on a host. Returns its standard output, or the line and all output if it fails.
    pub(crate) fn shell(&self, host: HostId, line: &str) -> Result<String, String> {
        let output = output(&mut self.shell_command(host, line));
        succeeded(&output).map_err(|error| format!("`{line}` failed on m{host}: {error}"))
    }

    fn shell_command(&self, host: HostId, line: &str) -> Command {
        let mut command = self.command(host, Path::new("timeout"));
        let script = format!("PATH=$PWD:$PATH; {line}");
        command.args([
            &(2 * WAIT_TIMEOUT.as_secs()).to_string(),
            "sh",
            "-c",
            &script,
        ]);
        command
    }

    /// Returns what `kvorum status --json` prints on a host, or its error message.
    pub(crate) fn status(&self, host: HostId) -> Result<Value, String> {
        let output = output(&mut self.shell_command(host, "kvorum status --json"));
        serde_json::from_slice(&output.stdout).map_err(|_| text(&output))
    }
}

/// Clients.
impl RoundHosts {
    /// Gives the clients the current certificate files, and the URLs of these hosts.
    pub(crate) fn set_endpoints(&mut self, hosts: &[HostId]) {
        let files = Files::in_dir(&self.dir.join("client"), "root");
        self.endpoints = Endpoints {
            urls: hosts.iter().copied().map(client_url).collect(),
            tls: Some(files.load_config(&PresentedCertificates::default())),
        };
        if let Some(load) = &self.load {
            load.set_endpoints(self.endpoints.clone());
        }
        self.witnesses.follow(&self.endpoints);
    }

    pub(crate) fn start_load(&mut self) {
        let options = LoadOptions {
            clients: 6,
            pause: Duration::from_millis(50),
            lease_holders: 1,
            ..LoadOptions::standard(self.random.u64(..))
        };
        let history = mem::take(&mut self.history);
        self.load = Some(Load::resume(history, self.endpoints.clone(), options));
    }

    pub(crate) fn stop_load(&mut self) {
        if let Some(load) = self.load.take() {
            self.history = Handle::current().block_on(load.stop());
        }
    }

    /// Runs a client of one host on a new connection.
    pub(crate) fn with_client<T>(
        &self,
        host: HostId,
        timeout: Duration,
        client: impl AsyncFnOnce(Rpc) -> Result<T, String>,
    ) -> Result<T, String> {
        let session = async {
            let connected = self.endpoints.connect(&client_url(host)).await;
            client(connected.map_err(|error| format!("{error:?}"))?).await
        };
        let result = Handle::current()
            .block_on(async { tokio::time::timeout(timeout, session).await })
            .unwrap_or_else(|_| Err("timed out".to_owned()));
        result.map_err(|error| format!("m{host}: {error}"))
    }

    pub(crate) fn call<Q: Call>(&self, host: HostId, request: Q) -> Result<Q::Response, String> {
        self.with_client(host, CALL_TIMEOUT, async |rpc| {
            rpc.call(request).await.map_err(|status| status.to_string())
        })
    }

    /// Commits a write through one host, as a part of the history.
    pub(crate) fn write(&mut self, host: HostId) -> Result<(), String> {
        let Some(load) = &self.load else {
            return self.call(host, PutRequest::new("probe", "")).map(drop);
        };

        // The probe has its own timeout. If it were canceled, the history would lack its write.
        let rpc = self.with_client(host, CALL_TIMEOUT, async |rpc| Ok(rpc))?;
        let response = Handle::current().block_on(load.probe(&rpc));
        response.map_err(|status| format!("m{host}: {status}"))
    }
}

impl Drop for RoundHosts {
    /// Replaces each disk with a copy of its files, which outlives the mount.
    fn drop(&mut self) {
        (1..=HOSTS).for_each(|host| self.kill(host));
        self.stop_load();

        for host in 1..=HOSTS {
            let (disk, kept) = (self.disk(host), self.dir.join("kept"));
            files::copy(&disk, &kept);
            files::unmount_disk(&disk);
            files::rename(&kept, &disk);
        }

        // The kernel removes the link with the namespaces, but too late for the next round.
        output(Command::new("ip").args(["link", "del", "eth0"]));
    }
}

/// Returns the flags with the name and the address of a host's member.
pub(crate) fn identity_flags(host: HostId) -> String {
    format!("--name=m{host} --advertise={}", address(host))
}

pub(crate) fn client_url(host: HostId) -> String {
    format!("https://{}:2379", address(host))
}
