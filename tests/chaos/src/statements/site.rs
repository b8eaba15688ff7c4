//! The cluster of one scenario. Each action on it is recorded in the ledger.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write as _};
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{mem, thread};

use kvorum_test_support::Rng;
use kvorum_tests::cli::{output, succeeded};
use kvorum_tests::process::{free_port, send_signal, write_private};
use kvorum_tests::until::until;
use rustix::process::Signal;

use super::hosts::Hosts;
use super::judge::judge;
use super::ledger::{Invariant, SharedLedger};
use super::observers::{self, Observers};
use super::rules::{Condition, MARGIN, NOTIFY_RESOLUTION, PING_INTERVAL, Seconds};
use super::said::{ALERTS_PATH, HOSTS_MAX, Sample, Span, items, name, now, ping_path};
use crate::files;
use crate::model::HostId;

/// The time in which anything that must eventually happen has to happen.
const WAIT_TIMEOUT: Seconds = 90.0;
const POLL_INTERVAL: Seconds = 0.5;

/// The result of a step. An error means that the scenario cannot continue.
pub(super) type Step<T = ()> = Result<T, String>;

pub(super) struct ScenarioCluster {
    pub(super) hosts: Hosts,
    pub(super) ledger: SharedLedger,
    /// Additional lines of the configuration file.
    pub(super) settings: String,
    random: Rng,
    secret: String,
    receiver_port: u16,
    /// The number of hosts in the list.
    listed: usize,
    servers: BTreeMap<HostId, Child>,
    observers: Observers,
}

/// Files.
impl ScenarioCluster {
    /// Creates a site without hosts.
    pub(super) fn new(hosts: Hosts, mut random: Rng) -> Self {
        fs::create_dir_all(&hosts.dir).expect("failed to create a directory");
        let secret = [(); 4].map(|()| format!("{:016x}", random.u64(..)));

        let receiver_port = free_port();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, receiver_port));
        let ledger = SharedLedger::default();
        let observers = Observers::start(&hosts, &ledger, listener.expect("the port is free"));

        Self {
            hosts,
            ledger,
            settings: String::new(),
            random,
            secret: secret.concat(),
            receiver_port,
            listed: 0,
            servers: BTreeMap::new(),
            observers,
        }
    }

    /// Creates another site with the same names and addresses, but its own secret and webhook. Its statements are not
    /// judged. Drop it before this site starts.
    pub(super) fn twin(&mut self) -> Self {
        let hosts = Hosts {
            dir: self.hosts.dir.join("twin"),
            ..self.hosts.clone()
        };
        Self::new(hosts, Rng::with_seed(self.random.u64(..)))
    }

    /// Creates another site from the same image: with the same ports and secret, on another network. Its statements are not
    /// judged.
    pub(super) fn neighbor(&mut self) -> Self {
        let hosts = Hosts {
            dir: self.hosts.dir.join("neighbor"),
            network: self.hosts.network + 1,
            ..self.hosts.clone()
        };
        let mut neighbor = Self::new(hosts, Rng::with_seed(self.random.u64(..)));
        neighbor.secret.clone_from(&self.secret);
        neighbor
    }

    /// Lists the hosts by name, and makes those names lead to `target`. The first call must precede the configuration.
    pub(super) fn resolve_names_to(&self, target: &Hosts) {
        let line = |host| format!("{} {}.site\n", target.address(host, 0).ip(), name(host));
        let lines: String = (1..=HOSTS_MAX).map(line).collect();
        // In place, because running servers have this file mounted.
        fs::write(self.names_file(), lines).expect("failed to write a file");
    }

    fn names_file(&self) -> PathBuf {
        self.hosts.dir.join("names")
    }

    /// Gives the first `count` hosts a configuration that lists all of them, and makes running members reload it.
    pub(super) fn configure(&mut self, count: usize) {
        self.listed = count;
        (1..=count).for_each(|host| self.install(host));

        for host in self.running() {
            self.signal(host, Signal::HUP);
        }
    }

    /// Writes the configuration and the secret of a host.
    fn install(&self, host: HostId) {
        let hosts = &self.hosts;
        let has_names = self.names_file().exists();
        let entry = |listed: HostId| {
            if has_names {
                format!("{}.site:{}", name(listed), hosts.peer_port)
            } else {
                format!(
                    "{}={}",
                    name(listed),
                    hosts.address(listed, hosts.peer_port)
                )
            }
        };
        let members: Vec<String> = (1..=self.listed).map(entry).collect();
        let receiver = format!("http://127.0.0.1:{}", self.receiver_port);

        // With the default timers, an idle member would take almost twice the CPU time.
        let config = format!(
            r#"members = {members:?}
name = "{member}"
bootstrap-secret-file = "{secret}"
listen-peer-urls = "https://{peer}"
listen-client-urls = "https://{client}"
listen-metrics-urls = "http://{metrics}"
listen-console-url = "none"
heartbeat-interval = "400ms"
election-timeout = "2000ms"
health-ping-url = "{receiver}{ping}"
health-ping-interval = "{PING_INTERVAL}s"
{settings}

[applications.shop]
prefix = "/shop/"
certificate-dir = "{application}"

[notifications.ops]
type = "webhook"
url = "{receiver}{ALERTS_PATH}"
"#,
            member = name(host),
            secret = hosts.path(host, "secret").display(),
            peer = hosts.address(host, hosts.peer_port),
            client = hosts.address(host, hosts.client_port),
            metrics = hosts.address(host, hosts.metrics_port),
            ping = ping_path(host),
            settings = self.settings,
            application = hosts.path(host, "shop").display(),
        );

        fs::create_dir_all(hosts.disk(host)).expect("failed to create a directory");
        fs::write(hosts.path(host, "kvorum.toml"), config).expect("failed to write a file");
        if !hosts.path(host, "secret").exists() {
            self.restore_secret(host);
        }
    }

    /// Replaces the bootstrap secret of a host.
    pub(super) fn set_secret(&self, host: HostId, secret: &str) {
        let staged = self.hosts.path(host, "secret.new");
        write_private(&staged, secret.as_bytes());
        fs::rename(staged, self.hosts.path(host, "secret")).expect("failed to rename");
    }

    /// Gives a host the bootstrap secret of this site.
    pub(super) fn restore_secret(&self, host: HostId) {
        self.set_secret(host, &self.secret);
    }

    /// Replaces a host that is down with an empty spare, which is not started yet.
    pub(super) fn swap(&self, host: HostId) {
        files::remove(&self.hosts.path(host, ""));
        self.install(host);
        self.mark(Condition::Replaced(host));
    }

    /// Sets the wall clock of a host to the real time plus an offset. The first call must precede the host's start.
    pub(super) fn set_clock(&self, host: HostId, offset_s: i64) {
        self.ledger.with(|ledger| ledger.has_shifted_clock = true);

        let staged = self.hosts.dir.join("clock.new");
        fs::write(&staged, format!("{offset_s:+}")).expect("failed to write a file");
        fs::rename(staged, self.clock_file(host)).expect("failed to rename");
    }

    fn clock_file(&self, host: HostId) -> PathBuf {
        self.hosts.dir.join(format!("clock{host}"))
    }

    /// Returns a random number below `end`.
    pub(super) fn random_below(&mut self, end: u32) -> u32 {
        self.random.u64(..u64::from(end)) as u32
    }

    pub(super) fn random_host(&mut self) -> HostId {
        1 + self.random.u64(..self.listed as u64) as usize
    }
}

/// Processes.
impl ScenarioCluster {
    /// Boots `count` hosts, and waits until all of them vote.
    pub(super) fn form(&mut self, count: usize) -> Step {
        self.configure(count);
        (1..=count).for_each(|host| self.start(host));
        for host in 1..=count {
            self.wait_votes(host)?;
        }

        // A member evaluates some checks only after its first seconds, and a fault must not hide what they say.
        self.observe_for(8.0)?;
        self.write().map(drop)
    }

    /// Starts the server of a host that is expected to work.
    pub(super) fn start(&mut self, host: HostId) {
        self.end(Condition::Down(host));
        self.spawn(host);
    }

    /// Starts the server of a host. If its member was down, it still counts as down.
    pub(super) fn spawn(&mut self, host: HostId) {
        let mut command = self.hosts.command(host, &self.hosts.binary);
        if self.names_file().exists() {
            let script = r#"mount --bind "$0" /etc/hosts && exec "$@""#;
            command = self.hosts.command(host, "unshare");
            command.args(["--mount", "sh", "-c", script]);
            command.arg(self.names_file()).arg(&self.hosts.binary);
        }
        command.args(["serve", "--existing", "--config"]);
        command.arg(self.hosts.path(host, "kvorum.toml"));
        if self.clock_file(host).exists() {
            use_clock(&mut command, &self.clock_file(host));
        }

        let log = || append_to(&self.hosts.dir.join(format!("h{host}.log")));
        command.stdin(Stdio::null()).stdout(log()).stderr(log());
        let child = command.spawn().expect("failed to start a member");

        let previous = self.servers.insert(host, child);
        assert!(previous.is_none(), "{} was already running", name(host));
        self.set_starting(host, true);
    }

    fn set_starting(&self, host: HostId, is_running: bool) {
        self.ledger.with(|ledger| {
            ledger.begin(Condition::Starting(host), now());
            if is_running {
                ledger.running.insert(host);
            } else {
                ledger.running.remove(&host);
            }
        });
    }

    fn set_down(&self, host: HostId) {
        self.mark(Condition::Failover);
        self.begin(Condition::Down(host));
        self.ledger.with(|ledger| ledger.running.remove(&host));
    }

    /// Cuts the power of hosts at the same moment.
    pub(super) fn kill(&mut self, hosts: &[HostId]) {
        for host in hosts {
            self.set_down(*host);
            self.signal(*host, Signal::KILL);
        }

        for mut child in hosts.iter().filter_map(|host| self.servers.remove(host)) {
            child.wait().expect("failed to wait for a member");
        }
    }

    /// Stops a server cleanly, as the first half of a restart.
    pub(super) fn stop(&mut self, host: HostId) {
        self.set_starting(host, false);
        self.signal(host, Signal::TERM);

        let child = self.servers.get_mut(&host).expect("the server is running");
        until(|| {
            let status = child.try_wait().expect("failed to wait for a member");
            status.ok_or("the server ignores SIGTERM")
        });
        self.servers.remove(&host);
    }

    pub(super) fn freeze(&self, host: HostId) {
        self.set_down(host);
        self.signal(host, Signal::STOP);
    }

    /// Reverses [`freeze`](Self::freeze).
    pub(super) fn thaw(&self, host: HostId) {
        self.end(Condition::Down(host));
        self.set_starting(host, true);
        self.signal(host, Signal::CONT);
    }

    pub(super) fn pid(&self, host: HostId) -> u32 {
        self.servers[&host].id()
    }

    fn signal(&self, host: HostId, signal: Signal) {
        send_signal(self.pid(host), signal).expect("a child exists until it is reaped");
    }

    fn running(&self) -> Vec<HostId> {
        self.ledger
            .with(|ledger| ledger.running.iter().copied().collect())
    }
}

/// Waiting.
impl ScenarioCluster {
    /// Sleeps. Fails if a server has exited, because no scenario gives it a reason to.
    pub(super) fn pause(&mut self, seconds: Seconds) -> Step {
        thread::sleep(Duration::from_secs_f64(seconds));

        for (host, child) in &mut self.servers {
            if let Some(status) = child.try_wait().expect("failed to wait for a member") {
                return Err(format!("{} has exited with {status}", name(*host)));
            }
        }
        Ok(())
    }

    /// Polls until `poll` succeeds. Returns the error of the first attempt that starts after the timeout.
    pub(super) fn within<T>(
        &mut self,
        timeout: Seconds,
        mut poll: impl FnMut(&Self) -> Step<T>,
    ) -> Step<T> {
        let deadline = now() + timeout;
        loop {
            let is_last = now() > deadline;
            let result = poll(self);
            if result.is_ok() || is_last {
                return result;
            }
            self.pause(POLL_INTERVAL)?;
        }
    }

    /// Like [`within`](Self::within), with a generous timeout.
    pub(super) fn wait<T>(&mut self, poll: impl FnMut(&Self) -> Step<T>) -> Step<T> {
        self.within(WAIT_TIMEOUT, poll)
    }

    /// Waits until a host is ready and is a voter.
    pub(super) fn wait_votes(&mut self, host: HostId) -> Step {
        self.wait(|site| {
            let overview = site.hosts.get(host, "/overview")?;
            let is_voter = items(&overview["members"])
                .iter()
                .any(|member| member["is_self"] == true && member["role"] != "learner");
            let is_starting = site
                .ledger
                .with(|ledger| ledger.holds(Condition::Starting(host)));

            (is_voter && !is_starting)
                .then_some(())
                .ok_or_else(|| format!("{} does not become a voter", name(host)))
        })
    }

    pub(super) fn leader(&mut self) -> Step<HostId> {
        self.wait(|site| {
            let leads = |host: &HostId| {
                let overview = site.hosts.get(*host, "/overview");
                overview.is_ok_and(|overview| overview["raft"]["is_leader"] == true)
            };
            let leader = site.running().into_iter().find(leads);
            leader.ok_or_else(|| "there is no leader".to_owned())
        })
    }

    /// Commits a write through any host, and returns its revision.
    pub(super) fn write(&mut self) -> Step<i64> {
        self.wait(|site| {
            let mut hosts = site.running().into_iter();
            hosts
                .find_map(|host| observers::write(&site.hosts, &site.ledger, host).ok())
                .ok_or_else(|| "no write commits".to_owned())
        })
    }

    /// Runs a line in a shell on a host, and repeats it while it fails.
    pub(super) fn run(&mut self, host: HostId, line: &str) -> Step {
        self.wait(|site| site.hosts.shell(host, line).map(drop))
    }
}

/// The ledger. A condition begins before its fault is injected and ends before its repair, so that no statement about it
/// is early or late merely because a command takes time.
impl ScenarioCluster {
    pub(super) fn begin(&self, condition: Condition) {
        self.ledger.with(|ledger| ledger.begin(condition, now()));
    }

    pub(super) fn end(&self, condition: Condition) {
        self.ledger.with(|ledger| ledger.end(condition, now()));
    }

    /// Records a condition that lasts only for a moment.
    pub(super) fn mark(&self, condition: Condition) {
        self.ledger
            .with(|ledger| ledger.record(condition, Span::at(now())));
    }

    /// Waits until the report and the notification of a condition that has begun are overdue, and reads every status.
    pub(super) fn hold(&mut self, condition: Condition) -> Step {
        let period = self.ledger.with(|ledger| {
            let mut periods = ledger.periods.iter();
            periods
                .rfind(|period| period.condition == condition)
                .copied()
        });
        let start = period.expect("the condition has begun").span.start;

        self.pause((start + condition.hold_time() - now()).max(0.0))?;
        self.observe_all();
        Ok(())
    }

    /// Reads and records the status of a host.
    pub(super) fn observe(&self, host: HostId) -> Sample {
        let sample = self.hosts.sample(host);
        self.ledger
            .with(|ledger| ledger.samples.push(sample.clone()));
        sample
    }

    /// Reads the status of every running host. Returns the first one with another exit code than 0.
    pub(super) fn observe_all(&self) -> Option<Sample> {
        let mut unhealthy = None;
        for host in self.running() {
            let sample = self.observe(host);
            if sample.exit_code != Some(0) && unhealthy.is_none() {
                unhealthy = Some(sample);
            }
        }
        unhealthy
    }

    /// Reads the status more often than the observers do, in order to catch a brief warning.
    pub(super) fn observe_for(&mut self, seconds: Seconds) -> Step {
        let end = now() + seconds;
        while now() < end {
            self.observe_all();
            self.pause(1.5)?;
        }
        Ok(())
    }

    /// Waits until `kvorum status` succeeds on every running host.
    pub(super) fn wait_healthy(&mut self, timeout: Seconds) -> Step {
        let deadline = now() + timeout;
        loop {
            let is_last = now() > deadline;
            match self.observe_all() {
                None => return Ok(()),
                Some(sample) if is_last => return Err(sample.describe()),
                Some(_) => self.pause(2.0)?,
            }
        }
    }

    /// Records a failed check as a finding. The scenario continues.
    pub(super) fn check(&self, invariant: Invariant, result: Step) {
        if let Err(detail) = result {
            let finding = invariant.violated(&detail, now(), detail.clone());
            self.ledger.with(|ledger| ledger.findings.push(finding));
        }
    }

    /// Runs `perform` with a ledger of its own, for a time in which the hosts run another cluster than before and afterward.
    /// Neither cluster knows the other's history. No server may run at its start or at its end.
    pub(super) fn as_other_cluster<T>(
        &mut self,
        perform: impl FnOnce(&mut Self) -> Step<T>,
    ) -> Step<T> {
        // The observers complete their last requests.
        const HANDOVER: Seconds = 2.0;

        self.pause(HANDOVER)?;
        let own = self.ledger.with(mem::take);
        let result = perform(self);
        let paused = self.pause(HANDOVER);

        self.ledger.with(|ledger| {
            let other = mem::replace(ledger, own);
            ledger.findings.extend(judge(&other));
        });
        paused.and(result)
    }

    /// Lets the warnings end after a scenario has repaired its faults, and waits for their resolutions.
    pub(super) fn settle(&mut self) -> Step {
        self.write()?;

        // The judge reports a warning that outlasts this wait.
        let timeout = self.ledger.with(|ledger| ledger.clear_time()) - now();
        if self.wait_healthy(timeout.min(WAIT_TIMEOUT)).is_ok() {
            let resolved = self.within(NOTIFY_RESOLUTION + MARGIN, |site| {
                let alerts = site.ledger.with(|ledger| ledger.unresolved_alerts());
                let is_resolved = alerts.is_empty();
                is_resolved.then_some(()).ok_or_else(|| {
                    format!("the site is healthy, but the webhook still has {alerts:?}")
                })
            });
            self.check(Invariant::OneVerdict, resolved);
        }

        // The judge takes the outages from the last status, and ignores one that closely follows a start.
        let last_start = Span::at(now());
        let is_fresh = |host: HostId| {
            self.ledger
                .with(|ledger| ledger.was_starting(host, last_start))
        };
        if self.running().into_iter().any(is_fresh) {
            self.pause(Condition::Starting(1).rule().clear)?;
        }
        self.observe_all();

        let is_intact = self.observers.stop();
        is_intact
            .then_some(())
            .ok_or_else(|| "an observer has panicked".to_owned())
    }

    /// Writes the conditions and all statements to a file next to the logs.
    fn save_ledger(&self) -> io::Result<()> {
        let mut file = BufWriter::new(File::create(self.hosts.dir.join("ledger"))?);
        self.ledger.with(|ledger| -> io::Result<()> {
            for period in &ledger.periods {
                writeln!(file, "{period:.1?}")?;
            }
            for message in &ledger.messages {
                writeln!(file, "{message:?}")?;
            }
            for sample in &ledger.samples {
                let time = sample.span.start;
                writeln!(file, "{time:.1} {} {}", sample.describe(), sample.status)?;
            }
            file.flush()
        })
    }
}

impl Drop for ScenarioCluster {
    fn drop(&mut self) {
        self.observers.stop();
        for child in self.servers.values_mut() {
            // It may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }

        let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        for point in mounts
            .lines()
            .rev()
            .filter_map(|line| line.split(' ').nth(1))
        {
            if Path::new(point).starts_with(&self.hosts.dir) {
                output(Command::new("umount").args(["--lazy", point]));
            }
        }

        // This is needed only to investigate a finding, so a failure must not hide the finding.
        let _ = self.save_ledger();
    }
}

fn append_to(path: &Path) -> File {
    let file = File::options().create(true).append(true).open(path);
    file.expect("failed to open a log")
}

/// Makes a command read the offset of its wall clock from a file, once a second.
fn use_clock(command: &mut Command, file: &Path) {
    // The path of the library differs between distributions.
    let arguments = ["-m", "-f", "+0", "printenv", "LD_PRELOAD"];
    let library = succeeded(&output(Command::new("faketime").args(arguments)));

    command.env("LD_PRELOAD", library.expect("faketime works").trim());
    command.env("FAKETIME_TIMESTAMP_FILE", file);
    command.env("FAKETIME_CACHE_DURATION", "1");
    command.env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
}
