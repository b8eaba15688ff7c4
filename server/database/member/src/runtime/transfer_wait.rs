//! Delays the removal of compacted records while a watcher receives them in pieces.

use std::time::{Duration, Instant};

use crate::state::MemberState;

/// Longest delay, which only a client that has stopped reading causes.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Wait of the next compaction.
#[derive(Debug, Default)]
pub(super) struct TransferWait {
    since: Option<Instant>,
}

impl TransferWait {
    /// Returns `true` if the compaction at `at` must not remove records yet. A watcher never delays another client, so a
    /// compaction that a request or the disk needs does not wait.
    pub(super) fn delays(&mut self, shared: &MemberState, at: i64, is_disk_short: bool) -> bool {
        let compactions = shared.store.compactions();
        let is_disk_waiting =
            Some(*shared.disk_pressure.compact_to.borrow()) > compactions.removed_to();
        if is_disk_short || is_disk_waiting || compactions.is_awaited() {
            self.since = None;
            return false;
        }

        let mut is_needed = false;
        for watch_service in shared.io_threads.watch_services() {
            watch_service.with_hub(|hub| is_needed |= hub.has_transfer_hit_by(at));
        }

        let since = self.since.unwrap_or_else(Instant::now);
        self.since = Some(since).filter(|_| is_needed && since.elapsed() < WAIT_MAX);
        self.since.is_some()
    }
}
