//! The member processes of the demo and their temporary directory.

use std::convert::Infallible;
use std::ffi::OsString;
use std::fs::{self, DirBuilder, File};
use std::hash::{BuildHasher as _, RandomState};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::process::{CommandExt as _, parent_id};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Error, Result, anyhow, bail, ensure};
use kvorum_admin_api::endpoints;
use rustix::process::{Signal, set_parent_process_death_signal};
use tokio::io::AsyncWriteExt as _;

use crate::client::AdminClient;

const NAMES: [&str; 3] = ["demo-1", "demo-2", "demo-3"];
/// Index of the member that the user can crash. It leads after the transfer, and does not serve the console.
const CRASHED: usize = 1;
/// Directory of the backups, beside the data directories.
const BACKUPS: &str = "backups";
/// Configuration file of all members, beside the data directories.
const CONFIG: &str = "kvorum.toml";
/// The user that this file declares.
const DECLARED_USER: &str = "support";
/// Timeout for each step of the startup.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Running members. [`Cluster::remove`] stops them and deletes their data.
pub(super) struct Cluster {
    dir: PathBuf,
    /// In the order of [`NAMES`].
    members: Vec<Child>,
    /// Settings of each member, in the same order.
    flags: Vec<Vec<OsString>>,
}

impl Cluster {
    /// Creates the directory, which only this user can access.
    pub(super) fn create() -> Result<Self> {
        let random = RandomState::new().hash_one(std::process::id()) >> 32;
        let dir = std::env::temp_dir().join(format!("kvorum-demo-{random:08x}"));
        let dir = std::path::absolute(dir)?;

        // This fails if the path exists, so another user cannot prepare it.
        let created = DirBuilder::new().mode(0o700).create(&dir);
        created.with_context(|| format!("failed to create {}", dir.display()))?;
        Ok(Self {
            dir,
            members: Vec::new(),
            flags: Vec::new(),
        })
    }

    /// Starts the members and waits until all are voters. The first takes over the port of `console`. Returns their data
    /// directories.
    pub(super) async fn start(&mut self, console: TcpListener) -> Result<[PathBuf; 3]> {
        let data_dirs = NAMES.map(|name| self.dir.join(name));
        let first = &data_dirs[0];
        let mut console = Some(console);
        self.declare_user()
            .await
            .context("failed to declare a user")?;

        for (voters, (name, data_dir)) in (1..).zip(NAMES.into_iter().zip(&data_dirs)) {
            let flags = member_flags(name, data_dir, console.take())?;
            if voters > 1 {
                let token = self.retry(async || create_token(first).await).await?;
                self.retry(async || join(&token, &flags).await).await?;
            }

            let member = self.spawn(name, &flags)?;
            self.members.push(member);
            self.flags.push(flags);
            self.retry(async || {
                let raft = AdminClient::local(data_dir)
                    .get(endpoints::GetStatus)?
                    .overview
                    .raft;
                ensure!(
                    raft.voters == voters && !raft.leader_name.is_empty(),
                    "{name} has not become a voter"
                );
                Ok(())
            })
            .await?;
        }

        Ok(data_dirs)
    }

    /// Generates the key of an observer, and writes its section to the configuration file.
    async fn declare_user(&self) -> Result<()> {
        let mut command = kvorum()?;
        command.args(["admin", "keygen", DECLARED_USER, "--access=observer"]);
        command.arg("--out-dir").arg(self.dir.join(DECLARED_USER));

        let section = run(command, "").await?;
        Ok(fs::write(self.dir.join(CONFIG), section)?)
    }

    /// Kills one member, or starts it if it has exited. Returns a message for the user.
    pub(super) fn crash_or_start(&mut self) -> Result<String> {
        let (name, member) = (NAMES[CRASHED], &mut self.members[CRASHED]);
        if member.try_wait()?.is_none() {
            member.kill()?;
            member.wait()?;
            return Ok(format!("Killed {name}. Press Enter to start it again.\n"));
        }

        self.members[CRASHED] = self.spawn(name, &self.flags[CRASHED])?;
        Ok(format!("Started {name}. Press Enter to crash it again.\n"))
    }

    /// Waits until no member is left. A user may stop some of them to watch a failover.
    pub(super) async fn all_exited(&mut self) -> Error {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let exited = self
                .members
                .iter_mut()
                .filter_map(|member| member.try_wait().ok()?);
            if exited.count() == NAMES.len() {
                return anyhow!("all members have exited");
            }
        }
    }

    /// Stops the members and deletes the directory.
    pub(super) fn remove(mut self) -> Result<()> {
        // The data is discarded, so a graceful shutdown is not needed. A member may have exited already.
        for member in &mut self.members {
            let _ = member.kill();
            let _ = member.wait();
        }

        fs::remove_dir_all(&self.dir)
            .with_context(|| format!("failed to delete {}", self.dir.display()))
    }

    fn log_path(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.log"))
    }

    /// Must run on the main thread: the parent-death signal is sent when the spawning thread exits.
    fn spawn(&self, name: &str, flags: &[OsString]) -> Result<Child> {
        let log = File::create(self.log_path(name)).context("failed to create a log file")?;
        kvorum()?
            .args(["demo", "--member-of", &std::process::id().to_string(), "--"])
            .args(flags)
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .with_context(|| format!("failed to start {name}"))
    }

    /// Repeats a step until it succeeds, it times out, or a member exits.
    async fn retry<T>(&mut self, step: impl AsyncFn() -> Result<T>) -> Result<T> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        loop {
            match step().await {
                Ok(value) => return Ok(value),
                Err(error) if Instant::now() > deadline => {
                    return Err(error.context("timed out starting the demo cluster"));
                }
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }

            let mut members = NAMES.into_iter().zip(&mut self.members);
            let exited = members.find_map(|(name, member)| Some((name, member.try_wait().ok()??)));
            if let Some((name, status)) = exited {
                let log = fs::read_to_string(self.log_path(name)).unwrap_or_default();
                bail!("{name} failed to start ({status}); its log:\n{log}");
            }
        }
    }
}

/// Replaces this process with a member that the kernel kills when `parent` exits, even by SIGKILL.
pub(super) fn exec_member(parent: u32, flags: &[OsString]) -> Result<Infallible> {
    set_parent_process_death_signal(Some(Signal::KILL))
        .context("failed to set the parent-death signal")?;
    ensure!(parent_id() == parent, "the demo has exited");

    let error = kvorum()?.arg("serve").args(flags).exec();
    Err(error).context("failed to start a member")
}

/// Returns a command for this binary that neither the environment nor the terminal's signals affect.
fn kvorum() -> Result<Command> {
    let program = std::env::current_exe().context("failed to locate the kvorum binary")?;
    let mut command = Command::new(program);
    command.env_clear().process_group(0).stdin(Stdio::null());
    Ok(command)
}

/// Reserves a free port on loopback until the result is dropped.
pub(super) fn free_port() -> Result<TcpListener> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("failed to find a free port")
}

/// Returns the settings of a member, with ports that are free now.
fn member_flags(
    name: &str,
    data_dir: &Path,
    console: Option<TcpListener>,
) -> Result<Vec<OsString>> {
    let client = free_port()?;
    let peer = free_port()?;

    // Plain HTTP avoids the browser's certificate warning.
    let console_url = match console {
        Some(console) => format!("http://{}", console.local_addr()?),
        None => "none".to_owned(),
    };
    let flags = [
        format!("--name={name}"),
        format!("--listen-client-urls=https://{}", client.local_addr()?),
        format!("--listen-peer-urls=https://{}", peer.local_addr()?),
        format!("--listen-console-url={console_url}"),
    ];
    let shared = [
        "--console-allow-plaintext",
        "--listen-metrics-urls=none",
        "--cluster-name=demo",
        "--data-dir",
    ];

    let mut flags = Vec::from(flags.map(OsString::from));
    flags.extend(shared.map(OsString::from));
    flags.push(data_dir.into());
    flags.extend([
        "--backup-allowed-paths".into(),
        data_dir.with_file_name(BACKUPS).into(),
        "--config".into(),
        data_dir.with_file_name(CONFIG).into(),
    ]);
    Ok(flags)
}

async fn create_token(data_dir: &Path) -> Result<String> {
    let mut command = kvorum()?;
    command
        .args(["token", "create", "--data-dir"])
        .arg(data_dir);
    let output = run(command, "").await?;
    let token = output
        .split_whitespace()
        .find(|word| word.starts_with("kv1."));
    Ok(token.context("`token create` printed no token")?.to_owned())
}

/// Sets up backups to a directory beside `data_dir`.
pub(super) async fn set_up_backups(data_dir: &Path) -> Result<()> {
    let target = data_dir.with_file_name(BACKUPS);
    fs::create_dir_all(&target)?;

    let mut command = kvorum()?;
    command.args(["backup", "setup"]).arg(target);
    command
        .arg("--recovery-key")
        .arg(data_dir.with_file_name("recovery.key"));
    command.arg("--data-dir").arg(data_dir);
    run(command, "").await.map(drop)
}

/// Runs a command on the member in `data_dir`.
pub(super) async fn run_command(data_dir: &Path, arguments: &[&str]) -> Result<()> {
    let mut command = kvorum()?;
    command.args(arguments).arg("--data-dir").arg(data_dir);
    run(command, "").await.map(drop)
}

/// Passes the token on standard input, because other users can read command lines.
async fn join(token: &str, flags: &[OsString]) -> Result<String> {
    let mut command = kvorum()?;
    command.args(["join", "-"]).args(flags);
    run(command, token).await
}

/// Runs a command to completion and returns its standard output.
async fn run(command: Command, input: &str) -> Result<String> {
    let mut child = tokio::process::Command::from(command)
        .kill_on_drop(true)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // If the command has failed already, its message explains more than the broken pipe.
        let _ = stdin.write_all(input.as_bytes()).await;
    }

    let output = child.wait_with_output().await?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}", error.trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
