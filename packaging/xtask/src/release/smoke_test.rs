//! Starts the binary from a tarball, in an emulator if necessary, and writes and reads a key.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use crate::dist::{self, Architecture};
use crate::workspace::{Workspace, create_empty_dir, execute, read, remove_dir};

/// A free client port, which the CLI finds through the data directory, and no other listener.
const SERVER_FLAGS: [&str; 3] = [
    "--listen-client-urls=https://127.0.0.1:0",
    "--listen-metrics-urls=none",
    "--listen-console-url=none",
];
const READY_MESSAGE: &str = "ready to serve client requests";
const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const KEY: &str = "smoke-test";
const VALUE: &str = "passed";

/// Running member, which is killed on drop.
struct Member(Child);

impl Drop for Member {
    fn drop(&mut self) {
        if let Err(error) = self.0.kill().and_then(|()| self.0.wait()) {
            eprintln!("warning: failed to stop the member: {error}");
        }
    }
}

/// Tests the tarball in `packages`.
pub(super) fn run(repo: &Workspace, architecture: &Architecture, packages: &Path) -> Result<()> {
    let dir = repo.target("release-smoke-test");
    create_empty_dir(&dir)?;

    let stem = dist::file_stem(architecture);
    let tarball = packages.join(format!("{stem}.tar.gz"));
    let mut tar = repo.command("tar");
    execute(tar.arg("-xzf").arg(tarball).current_dir(&dir))?;

    let binary = dir.join(stem).join("kvorum");
    let kvorum = |arguments: &[&str]| -> Result<Command> {
        let mut command = architecture.command(repo, &binary)?;

        // Variables of the caller could point the CLI at a real cluster.
        command.env_clear().env("PATH", repo.search_path());
        command.env("KVORUM_DATA_DIR", dir.join("data"));
        command.args(arguments).stdin(Stdio::null());
        Ok(command)
    };

    let member = start(kvorum(&SERVER_FLAGS)?, &dir.join("log"))?;
    execute(&mut kvorum(&["put", KEY, VALUE])?)?;

    let mut get = kvorum(&["get", KEY, "--print-value-only"])?;
    let output = get
        .stderr(Stdio::inherit())
        .output()
        .context("failed to start `kvorum get`")?;
    let value = String::from_utf8_lossy(&output.stdout);
    ensure!(
        output.status.success() && value.trim_end() == VALUE,
        "`kvorum get` printed {value:?} instead of {VALUE:?} ({})",
        output.status
    );

    drop(member);
    remove_dir(&dir)
}

/// Starts a member that logs to the file `log`, and waits until it serves clients.
fn start(mut server: Command, log: &Path) -> Result<Member> {
    let file = File::create(log).with_context(|| format!("failed to create {}", log.display()))?;
    server.stdout(file.try_clone()?).stderr(file);
    let mut member = Member(server.spawn().context("failed to start the member")?);

    let deadline = Instant::now() + START_TIMEOUT;
    while !String::from_utf8_lossy(&read(log)?).contains(READY_MESSAGE) {
        if let Some(status) = member.0.try_wait()? {
            bail!("the member exited ({status}); see {}", log.display());
        }
        ensure!(
            Instant::now() < deadline,
            "the member was not ready after {START_TIMEOUT:?}; see {}",
            log.display()
        );
        thread::sleep(POLL_INTERVAL);
    }

    Ok(member)
}
