//! The cluster CA, from the first start through joins, renewal, revocation and root rotation.
//!
//! This file has the helpers that run members and CLI commands. Start with `first_start`.

mod clients;
mod clock_skew;
mod console;
mod crl;
mod enable_tls;
mod enroll;
mod file_permissions;
mod first_start;
mod invalid_arguments;
mod invalid_pki_dir;
mod join_attacks;
pub(crate) mod known_ca;
mod load;
mod namespaces;
mod removed_member;
mod renewal;
mod restored;
mod revocation;
mod rotation;
mod secret_leaks;
mod secrets;
mod self_replacement;
mod strict_chain;
pub(crate) mod test_cluster;
pub(crate) mod tls_client;

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use kvorum_tests::process::{Server, TestDir, free_ports, kvorum_bin};
use kvorum_tests::reference;
use kvorum_tests::until::until;
use serde_json::Value;

use crate::etcdctl::TIMEOUT_FLAGS;

/// A running member on loopback that uses the cluster CA.
pub(crate) struct Member {
    pub(crate) server: Server,
    pub(crate) data_dir: PathBuf,
    pub(crate) client_url: String,
}

/// Configuration of a member to start.
pub(crate) struct MemberFlags {
    pub(crate) data_dir: PathBuf,
    pub(crate) name: String,
    pub(crate) client_port: u16,
    pub(crate) peer_port: u16,
    /// Additional flags.
    pub(crate) extra_flags: Vec<String>,
}

impl MemberFlags {
    pub(crate) fn new(dir: &TestDir, name: &str) -> Self {
        let [client_port, peer_port] = free_ports();
        Self {
            data_dir: dir.path().join(name),
            name: name.to_owned(),
            client_port,
            peer_port,
            extra_flags: Vec::new(),
        }
    }

    /// The flags shared by `kvorum join` and `kvorum serve`.
    pub(crate) fn settings(&self) -> Vec<String> {
        let client = format!("https://127.0.0.1:{}", self.client_port);
        let peer = format!("https://127.0.0.1:{}", self.peer_port);
        let defaults = [
            "--data-dir",
            &self.data_dir.to_string_lossy(),
            "--name",
            &self.name,
            "--listen-client-urls",
            &client,
            "--listen-peer-urls",
            &peer,
            "--listen-metrics-urls",
            "none",
            "--listen-console-url",
            "none",
        ];
        let defaults = defaults.into_iter().map(str::to_owned);
        defaults.chain(self.extra_flags.iter().cloned()).collect()
    }

    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(kvorum_bin());
        command
            .args(["serve", "--log-format", "json"])
            .args(self.settings());
        command
    }

    /// Starts the member and waits until it is ready.
    pub(crate) fn start(&self) -> Member {
        self.start_with(&[])
    }

    /// Starts the member with additional flags.
    pub(crate) fn start_with(&self, flags: &[&str]) -> Member {
        let mut command = self.command();
        command.args(flags);
        let server = Server::spawn_on(command, "kvorum", self.client_port);
        assert!(server.wait_ready_or_exit(), "{}", server.log());
        Member {
            server,
            data_dir: self.data_dir.clone(),
            client_url: format!("https://127.0.0.1:{}", self.client_port),
        }
    }

    /// Starts the member with TLS listeners that are disabled by default in these tests.
    pub(crate) fn start_listening(&self, listeners: &[(&str, u16)]) -> Member {
        let mut settings = self.settings();
        for (flag, port) in listeners {
            let at = settings.iter().position(|known| known == flag);
            settings[at.expect("a known flag") + 1] = format!("https://127.0.0.1:{port}");
        }

        let mut command = Command::new(kvorum_bin());
        command
            .args(["serve", "--log-format", "json"])
            .args(settings);

        let server = Server::spawn_on(command, "kvorum", self.client_port);
        assert!(server.wait_ready_or_exit(), "{}", server.log());
        Member {
            server,
            data_dir: self.data_dir.clone(),
            client_url: format!("https://127.0.0.1:{}", self.client_port),
        }
    }

    /// Starts a member that is expected to fail, and returns its exit code and log.
    pub(crate) fn start_failing(&self) -> (Option<i32>, String) {
        let mut server = Server::spawn_on(self.command(), "kvorum", self.client_port);
        let status = server.wait_exit();
        (status.code(), server.log())
    }
}

impl Member {
    /// Path of a file in the member's `pki` directory.
    pub(crate) fn pki(&self, name: &str) -> PathBuf {
        self.data_dir.join("pki").join(name)
    }

    /// Waits until the cluster has adopted the CA that this member generated. The member serves clients slightly
    /// earlier, but only then do joins work and its files stop changing.
    pub(crate) fn wait_for_ca(&self) {
        until(|| {
            if self.pki("pending-ca").exists() {
                Err("the CA is not initialized yet")
            } else {
                Ok(())
            }
        });
    }

    /// Runs a `kvorum` command with this member's admin certificate.
    pub(crate) fn run_cli(&self, args: &[&str]) -> Output {
        run_cli(&self.data_dir, args)
    }

    /// Runs a `kvorum` command that must succeed and returns its output.
    pub(crate) fn run_ok(&self, args: &[&str]) -> String {
        let output = self.run_cli(args);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success(),
            "{args:?}: {stderr}\n{}",
            self.server.log()
        );
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Runs etcdctl with a client certificate. Returns `None`, after reporting a skip, if etcdctl is not built.
    pub(crate) fn etcdctl(&self, cert: &Path, key: &Path, args: &[&str]) -> Option<Output> {
        let mut command = Command::new(reference::etcdctl()?);
        command
            .arg(format!("--endpoints={}", self.client_url))
            .arg(format!("--cacert={}", self.pki("ca.pem").display()))
            .arg(format!("--cert={}", cert.display()))
            .arg(format!("--key={}", key.display()))
            .args(TIMEOUT_FLAGS)
            .args(args);
        Some(command.output().expect("etcdctl starts"))
    }
}

/// Runs a `kvorum` command against the member in `data_dir`.
pub(crate) fn run_cli(data_dir: &Path, args: &[&str]) -> Output {
    let mut command = Command::new(kvorum_bin());
    command.args(args).arg("--data-dir").arg(data_dir);
    command.output().expect("the binary starts")
}

/// Runs `kvorum join`.
pub(crate) fn join(token: &str, options: &MemberFlags) -> Output {
    let joined = join_command(token, options).output();
    joined.expect("the binary starts")
}

fn join_command(token: &str, options: &MemberFlags) -> Command {
    let mut command = Command::new(kvorum_bin());
    command.arg("join").arg(token).args(options.settings());
    command
}

/// Extracts the token from the command that `token create` prints.
pub(crate) fn token_of(line: &str) -> &str {
    let token = line.trim().strip_prefix("kvorum join ");
    token.unwrap_or_else(|| panic!("not a join command: {line:?}"))
}

pub(crate) fn text(output: &Output) -> String {
    let parts = [&output.stdout, &output.stderr];
    parts
        .map(|part| String::from_utf8_lossy(part).into_owned())
        .concat()
}

/// Counts the started voters in the output of `etcdctl member list -w json`.
pub(crate) fn voters(list: &Output) -> usize {
    let list: Value = serde_json::from_slice(&list.stdout).unwrap_or_default();
    let members = list["members"].as_array().cloned().unwrap_or_default();
    let is_voter = |member: &&Value| {
        member["isLearner"] != Value::Bool(true) && member["clientURLs"].is_array()
    };
    members.iter().filter(is_voter).count()
}
