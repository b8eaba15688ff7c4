//! Deletes expired backups, and keeps track of a failure to do so.
//!
//! Attempts may be a day apart, so a failure is replicated. A restart or a leader change then does not hide it.

use std::time::Duration;

use kvorum_admin_api::backups::PruneFailure;
use kvorum_member::Record;
use kvorum_types::Timestamp;
use tracing::warn;

use super::BackupTask;
use super::records::{read, replicate};

/// The current failure, or `null`.
const FAILURE_RECORD: Record<Option<PruneFailure>> = Record::json("backup-prune-failure");
/// Time after the first failure from which another one counts as persistent.
const GRACE: Duration = Duration::from_mins(5);
/// Time after which pruning pauses until the next tick, because no changes are saved while it runs.
const TIME_LIMIT: Duration = Duration::from_secs(5);

/// Returns the state after a failed attempt at `now`.
fn after_failure(earlier: Option<&PruneFailure>, error: String, now: Timestamp) -> PruneFailure {
    let since = earlier.map_or(now, |earlier| {
        Timestamp::from_unsigned_ms(earlier.since_unix_ms)
    });
    PruneFailure {
        since_unix_ms: since.unsigned_ms(),
        // The distance, because the clock may have been set back since.
        is_persistent: now.distance(since) >= GRACE,
        error,
    }
}

impl BackupTask {
    pub(super) fn recorded_prune_failure(&self) -> Option<PruneFailure> {
        read(&self.handle, &FAILURE_RECORD)?
    }

    /// Deletes the files that are past retention, and reports the result.
    pub(super) async fn prune(&mut self) {
        let Some(timeline) = &mut self.timeline else {
            return;
        };
        let time = self.handle.time();
        let since = time.settled - self.config.retention;
        let pruning = timeline
            .writer
            .prune(&self.key, since, time.now, TIME_LIMIT);
        let result = pruning.await;
        self.is_pruning = matches!(result, Ok(false));

        let recorded = self.recorded_prune_failure();
        let failure = result.err().map(|error| {
            warn!(%error, "failed to delete expired backups; retrying");
            after_failure(recorded.as_ref(), error.to_string(), time.now)
        });
        self.status.set_prune_failure(failure.clone());

        // The error may differ each time, and an immutable bucket fails forever, so only a change of state is written.
        let state = |failure: &PruneFailure| failure.is_persistent;
        if failure.as_ref().map(state) != recorded.as_ref().map(state) {
            replicate(&self.handle, &FAILURE_RECORD, |recorded| {
                *recorded = Some(failure.clone())
            })
            .await;
        }
    }

    /// Prunes again if the last attempt of any member has failed, or if no snapshot can be saved for lack of space.
    pub(super) async fn retry_pruning(&mut self) {
        let failure = self.recorded_prune_failure();
        let is_due = (failure.is_some() || self.status.is_out_of_space()) && self.can_prune();

        self.status.set_prune_failure(failure);
        if is_due {
            self.prune().await;
        }
    }

    /// Continues an attempt that has reached its time limit.
    pub(super) async fn continue_pruning(&mut self) {
        if self.is_pruning && self.can_prune() {
            self.prune().await;
            if !self.is_pruning {
                self.publish_files().await;
            }
        }
    }

    /// A snapshot that has no entry yet would look abandoned if its upload has outlasted the retention.
    fn can_prune(&self) -> bool {
        self.snapshot.job.is_none() && self.snapshot.uploaded.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_is_persistent_once_a_late_retry_fails() {
        let start = Timestamp::from_unix_s(1_800_000_000);
        let first = after_failure(None, String::new(), start);
        let early = after_failure(Some(&first), String::new(), start + GRACE / 2);
        let late = after_failure(Some(&early), String::new(), start + GRACE);

        assert_eq!(late.since_unix_ms, start.unsigned_ms());
        assert_eq!(
            [first, early, late].map(|failure| failure.is_persistent),
            [false, false, true]
        );
    }
}
