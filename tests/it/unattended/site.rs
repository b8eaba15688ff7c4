//! Members with default settings on hosts that each have their own addresses and their own wall clock.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

use kvorum_tests::network::{Network, address};
use kvorum_tests::process::{Server, TestDir, kvorum_bin};
use kvorum_tests::skip::program_or_skip;
use kvorum_tests::until::{POLL_INTERVAL, WAIT_TIMEOUT, within};

use crate::ca::{text, token_of};

/// Hosts of a cluster of three.
pub(super) const MEMBERS: [usize; 3] = [1, 2, 3];
/// Host of the clients.
pub(super) const CLIENT: usize = 4;
/// User of the managed certificate that host 1 keeps.
pub(super) const APP: &str = "app";

pub(super) struct Site {
    /// Running members by host. Declared first, so that they are killed before their files are removed.
    pub(super) servers: BTreeMap<usize, Server>,
    pub(super) network: Network,
    /// Flags of every start.
    pub(super) flags: Vec<String>,
    dir: TestDir,
}

impl Site {
    /// Returns `None`, after reporting a skip, if this host lacks a tool or a privilege.
    pub(super) fn new(name: &str) -> Option<Self> {
        program_or_skip("faketime").and(program_or_skip("curl"))?;
        let site = Self {
            servers: BTreeMap::new(),
            network: Network::new()?,
            flags: Vec::new(),
            dir: TestDir::new(name),
        };
        site.set_clocks(&[1, 2, 3, CLIENT], 0);
        site.set_names(&[]);
        Some(site)
    }

    /// Starts a cluster on the first `count` hosts, without naming an address.
    pub(super) fn with_members(name: &str, count: usize) -> Option<Self> {
        let mut site = Self::new(name)?;
        site.create_cluster(count, |host| (host == 1).then(|| "auto".to_owned()));
        Some(site)
    }

    /// Starts a cluster with the managed certificate of [`APP`], and waits until all members vote.
    pub(super) fn create_cluster(
        &mut self,
        count: usize,
        advertise: impl Fn(usize) -> Option<String>,
    ) {
        for host in 1..=count {
            let mut flags = vec![format!("--name=m{host}")];
            flags.extend(advertise(host).map(|hosts| format!("--advertise={hosts}")));
            let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
            if host > 1 {
                let line = self.eventually(1, &["token", "create"]);
                self.run_ok(host, &[&["join", token_of(&line)], &flags[..]].concat());
            }

            self.start_with(host, &flags);
            self.wait_output(1, &["member", "list"], |list| {
                list.matches(" voter").count() == host
            });
        }
        self.issue(APP, &["--managed"]);
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(super) fn data_dir(&self, host: usize) -> PathBuf {
        self.path(&format!("data{host}"))
    }

    /// Sets the wall clocks of hosts to the real time plus an offset. Running programs follow within two seconds.
    pub(super) fn set_clocks(&self, hosts: &[usize], offset_s: i64) {
        for host in hosts {
            fs::write(self.path("clock"), format!("{offset_s:+}")).expect("writes");
            fs::rename(self.path("clock"), self.path(&format!("clock{host}"))).expect("renames");
        }
    }

    /// Makes the names `m1`, `m2` and so on resolve to these addresses.
    pub(super) fn set_names(&self, addresses: &[String]) {
        let lines = addresses
            .iter()
            .zip(1..)
            .map(|(address, host)| format!("{address} m{host}\n"));
        fs::write(self.path("hosts"), lines.collect::<String>()).expect("writes");
    }

    /// Returns a command that runs on a host, with its clock and the names of this site.
    pub(super) fn on(&self, host: usize, program: &str) -> Command {
        // `ip netns exec` has created a mount namespace.
        let script = r#"mount --bind "$0" /etc/hosts && exec env 'LD_PRELOAD=/usr/$LIB/faketime/libfaketimeMT.so.1' "$@""#;
        let mut command = self.network.on(host, "sh");
        command
            .args(["-c", script])
            .arg(self.path("hosts"))
            .arg(program)
            .env(
                "FAKETIME_TIMESTAMP_FILE",
                self.path(&format!("clock{host}")),
            )
            .envs([
                ("FAKETIME_CACHE_DURATION", "1"),
                ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
            ]);
        command
    }

    fn command(&self, host: usize, args: &[&str]) -> Command {
        let mut command = self.on(host, &kvorum_bin().to_string_lossy());
        command
            .args(args)
            .arg("--data-dir")
            .arg(self.data_dir(host));
        command
    }

    /// Starts the member of a host, and does not wait for it.
    pub(super) fn start_with(&mut self, host: usize, flags: &[&str]) {
        let mut command = self.command(host, &["serve", "--log-format=json"]);
        command.args(&self.flags).args(flags);
        self.servers
            .insert(host, Server::spawn_on(command, "kvorum", 2379));
    }

    pub(super) fn start(&mut self, hosts: &[usize]) {
        hosts.iter().for_each(|host| self.start_with(*host, &[]));
    }

    /// Kills members, as a power cut does.
    pub(super) fn power_off(&mut self, hosts: &[usize]) {
        for host in hosts {
            self.servers.remove(host).expect("running").kill();
        }
    }

    /// Runs a `kvorum` command on a host.
    pub(super) fn kvorum(&self, host: usize, args: &[&str]) -> Output {
        self.command(host, args).output().expect("starts")
    }

    /// Runs a `kvorum` command that must succeed, and returns its standard output.
    pub(super) fn run_ok(&self, host: usize, args: &[&str]) -> String {
        succeeded(&self.kvorum(host, args))
            .unwrap_or_else(|error| panic!("{args:?}: {error}\n{}", self.logs()))
    }

    /// Repeats a `kvorum` command until it succeeds.
    pub(super) fn eventually(&self, host: usize, args: &[&str]) -> String {
        self.until(|| succeeded(&self.kvorum(host, args)))
    }

    /// Repeats a `kvorum` command until its output is as expected.
    pub(super) fn wait_output(
        &self,
        host: usize,
        args: &[&str],
        is_expected: impl Fn(&str) -> bool,
    ) {
        self.until(|| {
            let output = text(&self.kvorum(host, args));
            is_expected(&output).then_some(()).ok_or(output)
        });
    }

    /// Waits for a condition. A failure shows the logs of all members.
    #[track_caller]
    pub(super) fn until<T>(&self, check: impl FnMut() -> Result<T, String>) -> T {
        match within(WAIT_TIMEOUT, POLL_INTERVAL * 5, check) {
            Ok(value) => value,
            Err(error) => panic!("{error}\n{}", self.logs()),
        }
    }

    /// Issues a client certificate on host 1, into a directory with the name of its user.
    pub(super) fn issue(&self, user: &str, flags: &[&str]) {
        let out_dir = format!("--out-dir={}", self.path(user).display());
        self.eventually(1, &[&["cert", "client", user, &out_dir], flags].concat());
    }

    /// Returns a request to the JSON gateway that puts a key. OpenSSL verifies the server by the client's clock.
    pub(super) fn put_command(&self, user: &str, server: &str) -> Command {
        let mut curl = self.on(CLIENT, "curl");
        curl.current_dir(self.path(user))
            .args([
                "-sS",
                "--fail-with-body",
                "--noproxy",
                "*",
                "--max-time",
                "5",
                "--cacert",
                "ca.crt",
            ])
            .args([
                "--cert",
                &format!("{user}.crt"),
                "--key",
                &format!("{user}.key"),
            ])
            .args([
                "-d",
                r#"{"key":"aw==","value":"dg=="}"#,
                &format!("https://{server}:2379/v3/kv/put"),
            ]);
        curl
    }

    pub(super) fn put(&self, user: &str, server: &str) -> Result<String, String> {
        succeeded(&self.put_command(user, server).output().expect("starts"))
    }

    /// Waits until the members on these hosts accept a write of [`APP`] at their first addresses.
    #[track_caller]
    pub(super) fn wait_serving(&self, hosts: &[usize]) {
        for host in hosts {
            self.until(|| self.put(APP, &address(*host)));
        }
    }

    fn logs(&self) -> String {
        let tail = |(host, server): (&usize, &Server)| {
            let log = server.log();
            let lines: Vec<&str> = log.lines().collect();
            format!(
                "--- host {host}\n{}\n",
                lines[lines.len().saturating_sub(20)..].join("\n")
            )
        };
        self.servers.iter().map(tail).collect()
    }
}

/// Returns the standard output of a command, or all of its output if it has failed.
pub(super) fn succeeded(output: &Output) -> Result<String, String> {
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(text(output))
    }
}
