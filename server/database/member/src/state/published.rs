//! What the replica thread publishes. No other thread writes it, and readers need no lock.

use std::sync::atomic::{AtomicBool, AtomicU64};

/// Status published by the replica thread after each pass.
#[derive(Debug, Default)]
pub(crate) struct PublishedStatus {
    pub(crate) leader: AtomicU64,
    pub(crate) term: AtomicU64,
    pub(crate) committed: AtomicU64,
    pub(crate) applied: AtomicU64,
    /// Index and term of the last log entry.
    pub(crate) last_index: AtomicU64,
    pub(crate) last_term: AtomicU64,
    pub(crate) leases: AtomicU64,
    pub(crate) pending: AtomicU64,
    /// Whether this member is the only voter and its state is current, so that reads need no read index.
    pub(crate) is_sole_authority: AtomicBool,
    pub(crate) nospace: AtomicBool,
    /// Passes of the replica thread, for a watchdog.
    pub(crate) replica_passes: AtomicU64,
    pub(crate) is_learner: AtomicBool,
    pub(crate) leader_changes: AtomicU64,
    /// Age of the oldest log batch that is not yet durable, in milliseconds.
    pub(crate) disk_waiting_ms: AtomicU64,
    /// Effective election timeout in milliseconds; 0 before the first tick.
    pub(crate) election_timeout_ms: AtomicU64,
}
