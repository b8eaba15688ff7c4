//! Counts the writes of clients, from which outages are measured.

use std::sync::atomic::{AtomicU64, Ordering};

/// Numbers of puts, deletions and transactions, as in [`kvorum_telemetry::history::availability::WriteCounts`].
#[derive(Debug, Default)]
pub(crate) struct WriteAttempts {
    pub(crate) started: AtomicU64,
    pub(crate) ended: AtomicU64,
    pub(crate) applied: AtomicU64,
}

/// A write that is waiting. It ends on drop, because its client may give up.
pub(crate) struct Attempt<'a>(&'a WriteAttempts);

impl WriteAttempts {
    pub(crate) fn start(&self) -> Attempt<'_> {
        self.started.fetch_add(1, Ordering::Relaxed);
        Attempt(self)
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, Ordering::Relaxed);
    }
}
