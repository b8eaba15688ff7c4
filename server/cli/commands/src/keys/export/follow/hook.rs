//! Runs the commands of `--check` and `--exec`. They get no name or value of a key.

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::process::{Pid, Signal, WaitOptions, kill_process_group, wait};
use tokio::process::Command;

/// Time after which a command is killed, because no update can happen while it runs. It exceeds the 90 s for which
/// `systemctl` waits for a service.
const TIMEOUT: Duration = Duration::from_mins(2);
/// Variables that can hold the exporter's password. A command may print its environment, or start a daemon that keeps it.
const LOGIN_VARIABLES: [&str; 4] = [
    "KVORUM_PASSWORD",
    "KVORUM_USER",
    "ETCDCTL_PASSWORD",
    "ETCDCTL_USER",
];

pub(super) struct Hooks {
    pub(super) check: Option<OsString>,
    pub(super) exec: Option<OsString>,
}

impl Hooks {
    /// An empty command is none, because the systemd unit always passes both flags.
    pub(super) fn new(check: Option<&OsStr>, exec: Option<&OsStr>) -> Self {
        let [check, exec] = [check, exec]
            .map(|command| command.filter(|text| !text.is_empty()).map(OsStr::to_owned));
        Self { check, exec }
    }
}

/// Kills a process group on drop.
struct KillOnDrop(Pid);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // The group may have ended by itself.
        let _ = kill_process_group(self.0, Signal::KILL);
    }
}

/// Runs a shell command for the files in `dir`. Its output goes to the exporter's. Dropping the future kills it.
pub(super) async fn run(command: &OsStr, dir: &Path) -> Result<()> {
    // As PID 1, this process inherits what earlier commands have left behind.
    while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}

    let mut shell = Command::new("/bin/sh");
    for variable in LOGIN_VARIABLES {
        shell.env_remove(variable);
    }
    let mut child = shell
        .arg("-c")
        .arg(command)
        .env("KVORUM_DIR", dir)
        .env_remove("NOTIFY_SOCKET")
        .stdin(Stdio::null())
        .process_group(0)
        .spawn()
        .context("failed to start /bin/sh")?;
    let pid = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
    let group = pid.map(KillOnDrop);

    let status = tokio::time::timeout(TIMEOUT, child.wait())
        .await
        .ok()
        .with_context(|| format!("timed out after {} s", TIMEOUT.as_secs()))??;
    // A command may start a daemon.
    std::mem::forget(group);

    ensure!(status.success(), "{status}");
    Ok(())
}
