//! Commands on a host, and their output.

use std::ffi::OsStr;
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Output};

use crate::process::{clear_settings, kvorum_bin};

/// Generous etcdctl timeouts for a busy host.
pub const TIMEOUT_FLAGS: [&str; 2] = ["--command-timeout=60s", "--dial-timeout=30s"];

/// Where a program runs: [`Host::LOCAL`], or a host of a [`Network`](crate::network::Network).
#[derive(Clone, Debug)]
pub struct Host {
    /// The address that other hosts reach it at.
    pub ip: Ipv4Addr,
    /// A program and its arguments that every command runs under, as in `nsenter --net --target PID`.
    pub prefix: Vec<String>,
}

impl Host {
    /// The host of the test process.
    pub const LOCAL: Self = Self {
        ip: Ipv4Addr::LOCALHOST,
        prefix: Vec::new(),
    };

    /// Returns a command that runs on this host, without the developer's kvorum and etcd variables.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut words = self.prefix.iter().map(OsStr::new).chain([program.as_ref()]);
        let mut command = Command::new(words.next().expect("there is a program"));
        command.args(words);
        clear_settings(&mut command);
        command
    }

    /// Returns the command `kvorum ARGS` on this host.
    pub fn kvorum(&self, args: &[&str]) -> Command {
        let mut command = self.command(kvorum_bin());
        command.args(args);
        command
    }
}

/// Runs a command to completion, whatever its exit status.
#[track_caller]
pub fn output(command: &mut Command) -> Output {
    match command.output() {
        Ok(output) => output,
        Err(error) => panic!("failed to start {command:?}: {error}"),
    }
}

/// Runs `kvorum ARGS --data-dir DIR`, for a directory that belongs to no [`Member`](crate::member::Member).
pub fn run_cli(data_dir: &Path, args: &[&str]) -> Output {
    output(Host::LOCAL.kvorum(args).arg("--data-dir").arg(data_dir))
}

/// Runs the binary under the name `etcdutl`.
pub fn etcdutl(args: &[&str]) -> Output {
    output(Host::LOCAL.kvorum(args).arg0("etcdutl"))
}

/// Returns the standard output of a command, followed by its standard error.
pub fn text(output: &Output) -> String {
    let parts = [&output.stdout, &output.stderr];
    parts.map(|part| String::from_utf8_lossy(part)).concat()
}

/// Returns the standard output of a command, or all of its output if it has failed.
pub fn succeeded(output: &Output) -> Result<String, String> {
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(text(output))
    }
}

/// Extracts the token from the command that `token create` or `--remote` prints.
pub fn token_of(line: &str) -> &str {
    let arguments = line.trim().strip_prefix("kvorum ");
    let token = arguments.and_then(|arguments| arguments.split(' ').next_back());
    token.unwrap_or_else(|| panic!("not a join command: {line:?}"))
}
