//! Cluster CA, from the first start to a cluster of three members, as an administrator uses it.

mod clients;
mod clock_skew;
mod console;
mod crl;
mod enable_tls;
mod enroll;
mod files;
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
mod test_cluster;
mod tls_client;

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use kvorum_tests::process::{Server, TestDir, free_ports, kvorum_bin};
use kvorum_tests::reference;
use kvorum_tests::until::until;
use serde_json::Value;

use crate::etcdctl::PATIENT;

/// A member with certificates of its own cluster, on loopback.
pub(crate) struct Member {
    pub(crate) server: Server,
    pub(crate) data_dir: PathBuf,
    pub(crate) client_url: String,
}

/// The flags of a member that is to be one.
pub(crate) struct MemberFlags {
    pub(crate) data_dir: PathBuf,
    pub(crate) name: String,
    pub(crate) client_port: u16,
    pub(crate) peer_port: u16,
    /// Beyond the usual ones.
    pub(crate) flags: Vec<String>,
}

impl MemberFlags {
    pub(crate) fn new(dir: &TestDir, name: &str) -> Self {
        let [client_port, peer_port] = free_ports();
        Self {
            data_dir: dir.path().join(name),
            name: name.to_owned(),
            client_port,
            peer_port,
            flags: Vec::new(),
        }
    }

    /// The settings that both `join` and the server get.
    pub(crate) fn settings(&self) -> Vec<String> {
        let client = format!("https://127.0.0.1:{}", self.client_port);
        let peer = format!("https://127.0.0.1:{}", self.peer_port);
        let usual = [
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
        let usual = usual.into_iter().map(str::to_owned);
        usual.chain(self.flags.iter().cloned()).collect()
    }

    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(kvorum_bin());
        command
            .args(["serve", "--log-format", "json"])
            .args(self.settings());
        command
    }

    /// Starts, and waits until it serves.
    pub(crate) fn start(&self) -> Member {
        self.start_with(&[])
    }

    /// Starts the member with additional flags.
    pub(crate) fn start_with(&self, flags: &[&str]) -> Member {
        let mut command = self.command();
        command.args(flags);
        let server = Server::spawn_on(command, "kvorum", self.client_port);
        assert!(server.wait_ready_or_end(), "{}", server.log());
        Member {
            server,
            data_dir: self.data_dir.clone(),
            client_url: format!("https://127.0.0.1:{}", self.client_port),
        }
    }

    /// Starts with listeners that the usual settings leave out, by TLS on these ports.
    pub(crate) fn start_listening(&self, listeners: &[(&str, u16)]) -> Member {
        let mut settings = self.settings();
        for (flag, port) in listeners {
            let at = settings.iter().position(|known| known == flag);
            settings[at.expect("is said") + 1] = format!("https://127.0.0.1:{port}");
        }

        let mut command = Command::new(kvorum_bin());
        command
            .args(["serve", "--log-format", "json"])
            .args(settings);

        let server = Server::spawn_on(command, "kvorum", self.client_port);
        assert!(server.wait_ready_or_end(), "{}", server.log());
        Member {
            server,
            data_dir: self.data_dir.clone(),
            client_url: format!("https://127.0.0.1:{}", self.client_port),
        }
    }

    /// Starts where it is to refuse: how it ends, and what it says.
    pub(crate) fn refused(&self) -> (Option<i32>, String) {
        let mut server = Server::spawn_on(self.command(), "kvorum", self.client_port);
        let status = server.wait_exit();
        (status.code(), server.log())
    }
}

impl Member {
    /// A file of its keys and certificates.
    pub(crate) fn pki(&self, name: &str) -> PathBuf {
        self.data_dir.join("pki").join(name)
    }

    /// Waits until the authority that this member has made is its cluster's. It serves clients a moment before that;
    /// then it lets machines join, and its files stay as they are.
    pub(crate) fn founded(&self) {
        until(|| {
            if self.pki("founding").exists() {
                Err("no authority begins")
            } else {
                Ok(())
            }
        });
    }

    /// A tool of the binary, with the certificate of the administrator on this machine.
    pub(crate) fn tool(&self, words: &[&str]) -> Output {
        tool(&self.data_dir, words)
    }

    /// Runs a `kvorum` command that must succeed and returns its output.
    pub(crate) fn told(&self, words: &[&str]) -> String {
        let output = self.tool(words);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success(),
            "{words:?}: {said}\n{}",
            self.server.log()
        );
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// etcdctl with these files; `None`, after reporting a skip, if it is not built.
    pub(crate) fn etcdctl(&self, cert: &Path, key: &Path, words: &[&str]) -> Option<Output> {
        let mut command = Command::new(reference::etcdctl()?);
        command
            .arg(format!("--endpoints={}", self.client_url))
            .arg(format!("--cacert={}", self.pki("ca.pem").display()))
            .arg(format!("--cert={}", cert.display()))
            .arg(format!("--key={}", key.display()))
            .args(PATIENT)
            .args(words);
        Some(command.output().expect("etcdctl starts"))
    }
}

/// A tool of the binary that speaks to the member in a data directory.
pub(crate) fn tool(data_dir: &Path, words: &[&str]) -> Output {
    let mut command = Command::new(kvorum_bin());
    command.args(words).arg("--data-dir").arg(data_dir);
    command.output().expect("the binary starts")
}

/// Joins with a token, and gives what was said.
pub(crate) fn join(token: &str, place: &MemberFlags) -> Output {
    let joined = join_command(token, place).output();
    joined.expect("the binary starts")
}

fn join_command(token: &str, place: &MemberFlags) -> Command {
    let mut command = Command::new(kvorum_bin());
    command.arg("join").arg(token).args(place.settings());
    command
}

/// The token of the line that `token create` prints.
pub(crate) fn token_of(line: &str) -> &str {
    let token = line.trim().strip_prefix("kvorum join ");
    token.unwrap_or_else(|| panic!("no line to paste: {line:?}"))
}

pub(crate) fn text(output: &Output) -> String {
    let parts = [&output.stdout, &output.stderr];
    parts
        .map(|part| String::from_utf8_lossy(part).into_owned())
        .concat()
}

/// Members that vote and have started, of `etcdctl member list -w json`.
pub(crate) fn voters(list: &Output) -> usize {
    let list: Value = serde_json::from_slice(&list.stdout).unwrap_or_default();
    let members = list["members"].as_array().cloned().unwrap_or_default();
    let votes = |member: &&Value| {
        member["isLearner"] != Value::Bool(true) && member["clientURLs"].is_array()
    };
    members.iter().filter(votes).count()
}
