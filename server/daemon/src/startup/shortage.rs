//! Repeats a start that has failed for lack of disk space, of a network address or of valid settings.
//!
//! Such a shortage ends without an administrator, but can last for weeks. A supervisor would restart the member every
//! few seconds meanwhile, and each attempt would write to the log and the disk. The process therefore waits silently
//! until something has changed.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_storage::{RealDisk, StorageError, temp_file};
use rustix::io::Errno;
use sd_notify::NotifyState;
use tokio::signal::unix::{SignalKind, signal};
use tracing::{info, warn};

use crate::config::{ConfigError, HostSettings};
use crate::exit::{ProcessExit, system_error};
use crate::host::signals::Signals;
use crate::host::{process, systemd};
use crate::reload::ReadSettings;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

const INVALID_SETTINGS: &str =
    "the settings are invalid, as `journalctl -u kvorum -p err` shows; waiting for a correction";

/// More than all small files that a start writes, such as keys and markers.
const SMALL_FILES_BYTES: u64 = 256 << 10;
/// More than the number of those files.
const SMALL_FILES: u64 = 16;

/// Time after which a start is repeated although no space was freed, because a user's quota may have been raised.
const RETRY_INTERVAL: Duration = Duration::from_secs(300);

/// What a file system has left for this user.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FreeSpace {
    bytes: u64,
    inodes: u64,
}

impl FreeSpace {
    /// Measures the file system on which `dir` is or would be created. What it does not report counts as unlimited.
    pub(crate) fn of(dir: &Path) -> Self {
        let dir = Path::new(".").join(dir);
        let usage = dir
            .ancestors()
            .find_map(|dir| rustix::fs::statvfs(dir).ok());

        Self {
            bytes: usage
                .as_ref()
                .filter(|usage| usage.f_blocks > 0)
                .map_or(u64::MAX, |usage| {
                    usage.f_bavail.saturating_mul(usage.f_frsize)
                }),
            inodes: usage
                .filter(|usage| usage.f_files > 0)
                .map_or(u64::MAX, |usage| usage.f_ffree),
        }
    }

    /// Small gains do not count, because the files of other programs come and go.
    fn has_grown_since(self, earlier: Self) -> bool {
        self.bytes
            > earlier
                .bytes
                .saturating_add(earlier.bytes / 4 + SMALL_FILES_BYTES)
            || self.inodes
                > earlier
                    .inodes
                    .saturating_add(earlier.inodes / 4 + SMALL_FILES)
    }
}

/// Returns `true` if a lack of space explains a failure in the data directory.
pub(super) fn is_disk_full(error: &(dyn Error + 'static), data_dir: &Path) -> bool {
    // The errors of the log and the state store have their cause. Many of the others are only a text, but concern a small
    // file, so a test write shows the same problem.
    std::iter::successors(Some(error), |error| (*error).source()).any(is_out_of_space)
        || lacks_space_for_small_files(data_dir)
}

fn is_out_of_space(error: &(dyn Error + 'static)) -> bool {
    let shared = error.downcast_ref::<Arc<io::Error>>().map(Arc::as_ref);
    shared.or(error.downcast_ref()).is_some_and(|error| {
        matches!(
            error.kind(),
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded
        )
    })
}

fn lacks_space_for_small_files(data_dir: &Path) -> bool {
    let write = || {
        let (file, path) = temp_file::create_unlinked(&RealDisk::new(data_dir))?;
        file.write_at(0, &vec![1; SMALL_FILES_BYTES as usize])
            .map_err(|error| StorageError::io(path, "write", error))
    };

    let free = FreeSpace::of(data_dir);
    free.bytes < SMALL_FILES_BYTES
        || free.inodes < SMALL_FILES
        || write().is_err_and(|error| error.is_out_of_space())
}

/// Restarts once the disk has more space. `before` was measured before the start, which may itself have used some.
pub(crate) fn wait_for_space(data_dir: &Path, before: FreeSpace) -> ProcessExit {
    let after = FreeSpace::of(data_dir);
    let failed_at = Instant::now();

    let reason = format!(
        "the disk of {} is full; waiting for free space",
        data_dir.display()
    );
    restart_when(&reason, || {
        let now = FreeSpace::of(data_dir);
        now.has_grown_since(before)
            || now.has_grown_since(after)
            || failed_at.elapsed() >= RETRY_INTERVAL
    })
}

/// Restarts once the host has the address, or the settings lead to another one.
pub(crate) fn wait_for_address(
    ip: IpAddr,
    settings: &HostSettings,
    read: ReadSettings<'_>,
) -> ProcessExit {
    let reason = format!("this host does not have the address {ip}; waiting for the network");
    restart_when(&reason, || {
        UdpSocket::bind((ip, 0)).is_ok() || read().is_ok_and(|new| !new.has_same_values(settings))
    })
}

/// Restarts once the settings are valid. `advertise = "auto"` needs an address for that.
pub(crate) fn wait_for_valid_settings(
    problems: &[ConfigError],
    read: ReadSettings<'_>,
) -> ProcessExit {
    if problems.contains(&ConfigError::NoAddress) {
        return restart_when(
            "this host has no address to advertise; waiting for the network",
            || !read().is_err_and(|problems| problems.contains(&ConfigError::NoAddress)),
        );
    }

    // The log has the problems. They may quote a secret, and any user can read the unit's status.
    restart_when(INVALID_SETTINGS, || {
        !read().is_err_and(|new| new == problems)
    })
}

/// Restarts once the settings differ from these, with which the member cannot start.
pub(crate) fn wait_for_other_settings(
    settings: &HostSettings,
    read: ReadSettings<'_>,
) -> ProcessExit {
    restart_when(INVALID_SETTINGS, || {
        read().is_ok_and(|new| !new.has_same_values(settings))
    })
}

/// Returns only after an error or a shutdown signal.
fn restart_when(reason: &str, should_retry: impl Fn() -> bool) -> ProcessExit {
    let wait = async {
        let mut signals = Signals::register()?;
        // A reload needs no action, but must not end the process.
        let _hangup = signal(SignalKind::hangup())?;
        warn!(reason, "start postponed");
        // `kvorum status` shows the unit's status while this is set.
        systemd::notify(&[NotifyState::Errno(
            Errno::AGAIN.raw_os_error().cast_unsigned(),
        )]);

        loop {
            systemd::notify(&[NotifyState::Status(reason), NotifyState::Watchdog]);
            if let Ok(signal) = tokio::time::timeout(POLL_INTERVAL, signals.next()).await {
                info!(signal, "stopped");
                return io::Result::Ok(ProcessExit::Success);
            }

            if should_retry() {
                systemd::notify(&[NotifyState::Errno(0)]);
                return Ok(process::repeat_start());
            }
        }
    };

    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .and_then(|runtime| runtime.block_on(wait))
        .unwrap_or_else(|error| system_error("wait for a retry", &error))
}
