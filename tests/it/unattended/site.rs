//! Members with default settings on hosts that each have their own addresses and their own wall clock.

use std::fs;
use std::path::Path;
use std::path::PathBuf;
use std::process::Command;

use kvorum_tests::cli::{Host, succeeded, token_of};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::network::{Network, address};
use kvorum_tests::process::TestDir;
use kvorum_tests::skip::program_or_skip;
use kvorum_tests::until::until;

use crate::support::faketime::EXEC_UNDER_FAKETIME;

/// Hosts of a cluster of three.
pub(super) const MEMBERS: [usize; 3] = [1, 2, 3];
/// Host of the clients.
pub(super) const CLIENT: usize = 4;
/// User of the managed certificate that host 1 keeps.
pub(super) const APP: &str = "app";

/// The hosts of a test. Each has a member, which may never be started.
pub(super) struct NetworkedCluster {
    /// Declared first, so that the members are killed before their network is removed.
    pub(super) cluster: Cluster,
    pub(super) network: Network,
    dir: TestDir,
}

/// Gives a host the wall clock and the names of the site in `dir`.
fn with_clock_and_names(mut host: Host, number: usize, dir: &Path) -> Host {
    // The prefix of a host creates a mount namespace.
    let script = format!(r#"mount --bind "$0" /etc/hosts && {EXEC_UNDER_FAKETIME}"#);
    let hosts = dir.join("hosts").display().to_string();
    let clock = format!("FAKETIME_TIMESTAMP_FILE={}/clock{number}", dir.display());
    let words = [
        "sh",
        "-c",
        &script,
        &hosts,
        &clock,
        "FAKETIME_CACHE_DURATION=1",
        "FAKETIME_DONT_FAKE_MONOTONIC=1",
    ];
    host.prefix.extend(words.map(str::to_owned));
    host
}

impl NetworkedCluster {
    /// Returns `None`, after reporting a skip, if this host lacks a tool or a privilege.
    pub(super) fn new(name: &str) -> Option<Self> {
        program_or_skip("faketime").and(program_or_skip("curl"))?;
        let network = Network::new()?;
        let dir = TestDir::new(name);

        let members = (1..=CLIENT).map(|number| {
            let host = with_clock_and_names(network.host(number), number, dir.path());
            let mut member = Member::on_host(&dir, &format!("m{number}"), host);
            // A member must remember both from its first start.
            member.unset_flag("--name");
            member.unset_flag("--advertise");
            member
        });

        let site = Self {
            cluster: Cluster::new(members),
            network,
            dir,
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
                self.member(host)
                    .run_ok(&[&["join", token_of(&line)], &flags[..]].concat());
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

    pub(super) fn member(&self, host: usize) -> &Member {
        &self.cluster.members[host - 1]
    }

    pub(super) fn member_mut(&mut self, host: usize) -> &mut Member {
        &mut self.cluster.members[host - 1]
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

    /// Starts the member of a host, and does not wait for it.
    pub(super) fn start_with(&mut self, host: usize, flags: &[&str]) {
        let common = self.cluster.flags.iter().map(String::as_str);
        self.cluster.members[host - 1].spawn_with(common.chain(flags.iter().copied()));
    }

    pub(super) fn start(&mut self, hosts: &[usize]) {
        hosts.iter().for_each(|host| self.start_with(*host, &[]));
    }

    /// Kills members, as a power cut does.
    pub(super) fn power_off(&mut self, hosts: &[usize]) {
        for host in hosts {
            self.member_mut(*host).kill();
        }
    }

    /// Repeats a `kvorum` command until it succeeds.
    pub(super) fn eventually(&self, host: usize, args: &[&str]) -> String {
        until(|| succeeded(&self.member(host).run_cli(args)))
    }

    /// Repeats a `kvorum` command until its output is as expected.
    pub(super) fn wait_output(
        &self,
        host: usize,
        args: &[&str],
        is_expected: impl Fn(&str) -> bool,
    ) {
        self.cluster.wait_output(host - 1, args, is_expected);
    }

    /// Issues a client certificate for all keys on host 1, into a directory with the name of its user.
    pub(super) fn issue(&self, user: &str, flags: &[&str]) {
        let out_dir = format!("--out-dir={}", self.path(user).display());
        self.eventually(
            1,
            &[&["app", "add", user, "--all-keys", &out_dir], flags].concat(),
        );
    }

    /// Returns a request to the JSON gateway that puts a key. OpenSSL verifies the server by the client's clock.
    pub(super) fn put_command(&self, user: &str, server: &str) -> Command {
        let mut curl = self.member(CLIENT).host.command("curl");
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
            until(|| self.put(APP, &address(*host)));
        }
    }
}
