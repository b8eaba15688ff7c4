//! Liveness of the threads on the write path, for the watchdog.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::handle::MemberHandle;

/// Progress of the replica thread and the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Liveness {
    /// Number of replica thread passes. Increases at least once per heartbeat interval.
    pub replica_passes: u64,
    /// Duration of the log write in progress; zero if there is none or the disk is full.
    pub log_write: Duration,
}

impl MemberHandle {
    #[must_use]
    pub fn liveness(&self) -> Liveness {
        let published = &self.shared.published;
        let log_write_ms = match published.log_write_since_ms.load(Ordering::Relaxed) {
            0 => 0,
            since_ms => self.shared.clock.now_ms().saturating_sub(since_ms),
        };
        Liveness {
            replica_passes: published.replica_passes.load(Ordering::Relaxed),
            log_write: Duration::from_millis(log_write_ms),
        }
    }
}
