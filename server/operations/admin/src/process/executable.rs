//! The binary of this process: detects that its file was replaced, checks the new file, and requests the restart.

use std::io::{self, Read};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use kvorum_admin_api::upgrade::BinaryState;
use kvorum_core::feature_level::{FeatureLevel, SupportedLevels};
use kvorum_member::MemberHandle;
use kvorum_peer::{EARLIEST_PEER, is_outdated, supported_levels};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

/// Time for the installed binary to describe itself.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
const PROBE_POLL_INTERVAL: Duration = Duration::from_millis(10);
const PROBE_BYTES_MAX: u64 = 4096;
/// A member that cannot serve a linearizable read in this time has not caught up.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// Lets the response to a restart request leave before the member drains.
const RESTART_DELAY: Duration = Duration::from_millis(100);

/// With this variable, a command line that would start a member only reads its settings, and prints their errors. Other
/// versions and the systemd unit set it, so its name must stay stable.
pub const CHECK_SETTINGS_VARIABLE: &str = "_KVORUM_CHECK_SETTINGS";
/// The running binary, even after its file has been replaced.
const RUNNING_BINARY: &str = "/proc/self/exe";

/// Why a member is not restarted outside of an upgrade.
pub(crate) const OTHER_BINARY: &str = "another binary is installed on its host, so a restart would be an upgrade: start the upgrade instead";

/// Output of `kvorum upgrade --describe-binary`. Other versions parse it, so the field names must stay stable.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BuildInfo {
    version: String,
    feature_level_max: u32,
    /// Always true, and sent only because 0.6.0 requires the field.
    #[serde(default)]
    checks_settings: bool,
}

impl BuildInfo {
    /// Describes this build.
    #[must_use]
    pub fn this_build() -> Self {
        Self {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            feature_level_max: supported_levels().max.0,
            checks_settings: true,
        }
    }
}

/// Response to `queries::Upgrade`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct UpgradeReport {
    pub(crate) version: String,
    pub(crate) binary: BinaryState,
    pub(crate) is_healthy: bool,
    pub(crate) settings_error: Option<String>,
}

/// The file that this process was started from. The default has no file and never restarts.
#[derive(Debug, Default)]
pub struct Executable {
    path: Option<PathBuf>,
    /// Device and inode of the running file; `None` if it had already been replaced at startup.
    running: Option<(u64, u64)>,
    is_restarting: AtomicBool,
    restart: Notify,
}

impl Executable {
    /// Records the file of this process. Call this at startup, before the file can be moved.
    #[must_use]
    pub fn current() -> Self {
        let Ok(path) = std::env::current_exe() else {
            return Self::default();
        };

        // Linux appends this to the path of an unlinked file.
        let original = path
            .to_str()
            .and_then(|path| path.strip_suffix(" (deleted)"));
        Self {
            running: file_id(&path).ok(),
            path: Some(original.map_or_else(|| path.clone(), PathBuf::from)),
            ..Self::default()
        }
    }

    /// Waits for a restart request, and returns the path to execute.
    pub async fn restart_requested(&self) -> PathBuf {
        self.restart.notified().await;
        self.path.clone().unwrap_or_default()
    }

    /// Reports the installed binary, and whether the member has caught up with the leader.
    pub(crate) async fn report(self: &Arc<Self>, handle: &MemberHandle) -> UpgradeReport {
        let read = tokio::time::timeout(READ_TIMEOUT, handle.read_barrier());
        let (binary, read) = tokio::join!(self.state(handle), read);
        // The state of another binary already covers the settings.
        let settings_error = match binary {
            BinaryState::Current if self.path.is_some() => check_own_settings().await.err(),
            _ => None,
        };
        let is_restarting = self.is_restarting.load(Ordering::SeqCst);

        UpgradeReport {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            binary: if is_restarting {
                BinaryState::Restarting
            } else {
                binary
            },
            is_healthy: !is_restarting && handle.is_ready() && matches!(read, Ok(Ok(()))),
            settings_error,
        }
    }

    /// Checks the installed binary again and schedules the restart. The error is sent to the requesting member.
    pub(crate) async fn request_restart(
        self: &Arc<Self>,
        handle: &MemberHandle,
    ) -> Result<(), String> {
        let version = match self.state(handle).await {
            BinaryState::Replaced { version } => version,
            BinaryState::Restarting => return Ok(()),
            BinaryState::Unusable { reason } => return Err(reason),
            _ => return Err("the member already runs the installed binary".to_owned()),
        };

        self.schedule_restart(&version);
        Ok(())
    }

    /// Schedules a restart, unless that would start another binary or fail. The error is sent to the requesting member.
    pub(crate) async fn request_same_binary(
        self: &Arc<Self>,
        handle: &MemberHandle,
    ) -> Result<(), String> {
        match self.state(handle).await {
            BinaryState::Current if self.path.is_none() => {
                Err("the member cannot locate its binary".to_owned())
            }
            BinaryState::Restarting => Ok(()),
            BinaryState::Current => {
                check_own_settings().await?;
                self.schedule_restart(env!("CARGO_PKG_VERSION"));
                Ok(())
            }
            _ => Err(OTHER_BINARY.to_owned()),
        }
    }

    fn schedule_restart(self: &Arc<Self>, version: &str) {
        if !self.is_restarting.swap(true, Ordering::SeqCst) {
            tracing::info!(version, "restarting to run the installed binary");
            let this = Arc::clone(self);
            tokio::spawn(async move {
                tokio::time::sleep(RESTART_DELAY).await;
                this.restart.notify_one();
            });
        }
    }

    async fn state(self: &Arc<Self>, handle: &MemberHandle) -> BinaryState {
        let level = handle.feature_level().level;
        let this = Arc::clone(self);
        let state = tokio::task::spawn_blocking(move || this.inspect(level)).await;
        state.unwrap_or_else(|error| BinaryState::Unusable {
            reason: error.to_string(),
        })
    }

    /// Returns `true` if another file has taken the place of the running one. May block.
    pub(crate) fn is_replaced(&self) -> bool {
        let installed = self.path.as_deref().and_then(|path| file_id(path).ok());
        installed.is_some() && installed != self.running
    }

    fn inspect(&self, level: FeatureLevel) -> BinaryState {
        // A probe that is still running at the exec would remain as a zombie.
        if self.is_restarting.load(Ordering::SeqCst) {
            return BinaryState::Restarting;
        }

        let Some(path) = &self.path else {
            return BinaryState::Current;
        };
        if self.running.is_some() && file_id(path).ok() == self.running {
            return BinaryState::Current;
        }

        match check_installed(path, level) {
            Ok(version) => BinaryState::Replaced { version },
            Err(reason) => BinaryState::Unusable { reason },
        }
    }
}

/// Returns the version of the binary at `path`, or why this member would not start with it.
fn check_installed(path: &Path, level: FeatureLevel) -> Result<String, String> {
    let name = path.display();
    let build = describe(path).map_err(|error| format!("failed to run {name}: {error}"))?;

    // This comes first, because an outdated binary may ignore `CHECK_SETTINGS_VARIABLE` and start a member.
    if is_outdated(&build.version) {
        return Err(format!(
            "{name} is kvorum {}, but the earliest release to downgrade to is {EARLIEST_PEER}",
            build.version
        ));
    }
    SupportedLevels::up_to(build.feature_level_max)
        .check(level)
        .map_err(|error| format!("{name}: {error}"))?;

    check_settings(path)?;
    Ok(build.version)
}

async fn check_own_settings() -> Result<(), String> {
    tokio::task::spawn_blocking(|| check_settings(Path::new(RUNNING_BINARY)))
        .await
        .map_err(|error| error.to_string())?
}

/// Lets a binary read the settings from the arguments, the environment and the files of this process.
fn check_settings(path: &Path) -> Result<(), String> {
    let mut arguments = std::env::args_os();
    let mut command = Command::new(path);
    command
        .arg0(arguments.next().unwrap_or_default())
        .args(arguments)
        .env(CHECK_SETTINGS_VARIABLE, "1");

    let (status, errors) =
        probe(&mut command).map_err(|error| format!("failed to check the settings: {error}"))?;
    if status.success() {
        return Ok(());
    }
    let errors = errors.trim();
    Err(format!(
        "it would not start until its settings are corrected: {errors}"
    ))
}

fn file_id(path: &Path) -> io::Result<(u64, u64)> {
    path.metadata().map(|file| (file.dev(), file.ino()))
}

/// Runs the binary at `path` to learn its version and feature levels.
fn describe(path: &Path) -> io::Result<BuildInfo> {
    let mut command = Command::new(path);
    // Another name may select etcd mode.
    command
        .arg0("kvorum")
        .args(["upgrade", "--describe-binary"]);

    let (status, output) = probe(&mut command)?;
    let build = serde_json::from_str(&output)
        .ok()
        .filter(|_| status.success());
    build.ok_or_else(|| io::Error::other(format!("it did not report its version ({status})")))
}

/// Runs a command for a limited time. Returns the start of its standard output, or of its standard error if it fails.
fn probe(command: &mut Command) -> io::Result<(ExitStatus, String)> {
    let mut child = command
        .env_remove("NOTIFY_SOCKET")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;

    let start = Instant::now();
    let status = loop {
        if let Some(status) = child.try_wait()? {
            break status;
        }
        if start.elapsed() > PROBE_TIMEOUT {
            child.kill()?;
            child.wait()?;
            return Err(io::ErrorKind::TimedOut.into());
        }
        std::thread::sleep(PROBE_POLL_INTERVAL);
    };

    let pipe: Box<dyn Read> = if status.success() {
        Box::new(child.stdout.expect("piped"))
    } else {
        Box::new(child.stderr.expect("piped"))
    };
    let mut output = Vec::new();
    pipe.take(PROBE_BYTES_MAX).read_to_end(&mut output)?;
    Ok((status, String::from_utf8_lossy(&output).into_owned()))
}
