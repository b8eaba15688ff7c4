//! Progress of compactions, which the replica thread schedules and the store thread carries out.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Instant;

use kvorum_core::backend::RecoveredState;
use kvorum_core::compactor::CompactionPolicy;
use kvorum_core::state_machine::{interrupted_compaction, restored_finished_compaction};
use tokio::sync::{Mutex, OwnedMutexGuard, watch};

/// Value of `removed_to` while a snapshot replaces the state.
const REPLACING: i64 = i64::MAX;

/// Compaction of history that an explicit retention asks for, with the settings under which that did not fit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shortening {
    pub(crate) time: Instant,
    pub(crate) policy: CompactionPolicy,
    pub(crate) quota_bytes: i64,
}

/// All revisions here are main revisions, and 0 means none.
#[derive(Debug)]
pub(crate) struct Compactions {
    /// Compact revision that the store thread has not taken yet.
    scheduled: AtomicI64,
    /// The store thread has taken a compaction, and has not removed all of its records.
    is_running: AtomicBool,
    /// First revision that backups still need; compactions at or above it wait. The backup service starts after the
    /// store thread, so all revisions count as needed until it has named one.
    needed_from: AtomicI64,
    /// Latest revision whose changes a compaction may have removed.
    removed_to: AtomicI64,
    /// Compact revision up to which this process has removed the old records.
    finished: watch::Sender<i64>,
    /// Held during a compaction that makes space for writes.
    for_space: Arc<Mutex<()>>,
    /// Writes have waited for space since the last compaction finished.
    is_space_needed: AtomicBool,
    last_shortening: parking_lot::Mutex<Option<Shortening>>,
}

impl Compactions {
    pub(super) fn new(restored: &RecoveredState) -> Self {
        Self {
            scheduled: AtomicI64::new(interrupted_compaction(restored).unwrap_or(0)),
            is_running: AtomicBool::new(false),
            needed_from: AtomicI64::new(1),
            // An interrupted compaction may have been waiting for the backups. If it had begun, they no longer need what it
            // has removed.
            removed_to: AtomicI64::new(restored_finished_compaction(restored).unwrap_or(0)),
            finished: watch::Sender::new(0),
            for_space: Arc::default(),
            is_space_needed: AtomicBool::new(false),
            last_shortening: parking_lot::Mutex::default(),
        }
    }

    /// Replaces the scheduled compaction. A later one includes the work of an earlier one.
    pub(crate) fn schedule(&self, at: Option<i64>) {
        self.scheduled.store(at.unwrap_or(0), Ordering::SeqCst);
    }

    /// Hands the scheduled compaction to the store thread.
    pub(crate) fn take_scheduled(&self) -> Option<i64> {
        let at = Some(self.scheduled.swap(0, Ordering::SeqCst)).filter(|at| *at > 0)?;
        self.set_running(true);
        Some(at)
    }

    pub(crate) fn set_running(&self, is_running: bool) {
        self.is_running.store(is_running, Ordering::SeqCst);
    }

    /// Returns `true` if a compaction is scheduled or running.
    pub(crate) fn is_pending(&self) -> bool {
        self.scheduled.load(Ordering::SeqCst) > 0 || self.is_running.load(Ordering::SeqCst)
    }

    /// Delays compactions that would remove changes at or after `from`. 0 releases them.
    pub(crate) fn keep_from(&self, from: i64) {
        self.needed_from.store(from, Ordering::SeqCst);
    }

    /// Returns `true` if a compaction at `at` may start to remove records, and then announces that. History readers
    /// check the announcement after they have read, so it must precede the first removal.
    pub(crate) fn begin_removal(&self, at: i64, has_backups: bool) -> bool {
        let needed_from = self.needed_from.load(Ordering::SeqCst);
        let may_begin = !has_backups || needed_from == 0 || at < needed_from;
        if may_begin {
            self.removed_to.store(at, Ordering::SeqCst);
        }
        may_begin
    }

    /// Returns the latest revision whose changes may be gone, or `None` while a snapshot replaces the state.
    pub(crate) fn removed_to(&self) -> Option<i64> {
        Some(self.removed_to.load(Ordering::SeqCst)).filter(|at| *at != REPLACING)
    }

    /// Sets what [`removed_to`](Self::removed_to) returns, around the installation of a snapshot.
    pub(crate) fn set_removed_to(&self, at: Option<i64>) {
        self.removed_to
            .store(at.unwrap_or(REPLACING), Ordering::SeqCst);
    }

    pub(crate) fn finish(&self, at: i64) {
        self.is_space_needed.store(false, Ordering::SeqCst);
        self.finished.send_replace(at);
    }

    /// Returns `true` if a request waits for the removal of records.
    pub(crate) fn is_awaited(&self) -> bool {
        self.finished.receiver_count() > 0 || self.is_space_needed.load(Ordering::SeqCst)
    }

    pub(crate) fn watch_finished(&self) -> watch::Receiver<i64> {
        self.finished.subscribe()
    }

    pub(crate) fn record_shortening(&self, shortening: Shortening) {
        *self.last_shortening.lock() = Some(shortening);
    }

    pub(crate) fn last_shortening(&self) -> Option<Shortening> {
        *self.last_shortening.lock()
    }

    /// Returns the right to start a compaction for space, unless any compaction is already on its way.
    pub(crate) fn try_begin_for_space(&self) -> Option<OwnedMutexGuard<()>> {
        let guard = self.for_space.clone().try_lock_owned().ok()?;
        let is_pending = self.is_pending();
        self.is_space_needed.store(is_pending, Ordering::SeqCst);
        (!is_pending).then_some(guard)
    }
}
