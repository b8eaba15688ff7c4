//! Liveness of the threads on the write path, and the timeouts that depend on it.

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
    /// Returns the configured election timeout and the effective one, which is longer with a slow disk or link.
    #[must_use]
    pub fn election_timeouts(&self) -> (Duration, Duration) {
        let configured = self.shared.options.election_timeout;
        let effective_ms = self
            .shared
            .published
            .election_timeout_ms
            .load(Ordering::Relaxed);
        (
            configured,
            configured.max(Duration::from_millis(effective_ms)),
        )
    }

    /// Returns the progress of the replica thread and the disk, from which a watchdog can tell whether the member
    /// hangs.
    #[must_use]
    pub fn liveness(&self) -> Liveness {
        Liveness {
            replica_passes: self.shared.published.replica_passes.load(Ordering::Relaxed),
            log_write: self.shared.log.write_duration(),
        }
    }
}
