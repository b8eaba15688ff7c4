//! How far back the history reaches. It is remembered, because a status must not wait for the disk.

use kvorum_core::backend::BackendError;
use kvorum_core::mvcc::stamp;
use kvorum_types::Timestamp;

use super::history::StoreHistory;

/// The start of the history of a store with these revisions.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct HistoryStart {
    compacted: i64,
    current: i64,
    /// Time of the oldest readable revision that has one.
    pub(super) time: Option<Timestamp>,
}

impl HistoryStart {
    /// Returns the start of `history`, which is this one unless the store has changed.
    pub(super) fn refresh(self, history: StoreHistory<'_>) -> Result<Self, BackendError> {
        let (compacted, current) = {
            let store = history.0.read();
            (store.compacted(), store.current())
        };
        if compacted == self.compacted && (self.time.is_some() || current == self.current) {
            return Ok(self);
        }

        // Imported revisions have no time, nor has the one to which a restore jumps. A cluster without a clock may have
        // millions of them, so those of earlier calls are not searched again.
        let searched = if compacted == self.compacted {
            self.current
        } else {
            0
        };
        let first = compacted.max(searched + 1).max(2);
        let mut time = history.time_of(first)?;
        if time.is_none() {
            let unix_ms = |revision| {
                Ok::<_, BackendError>(history.time_of(revision)?.map(Timestamp::unix_ms))
            };
            let last_without = stamp::estimate_revision_at((first, current), 0, unix_ms)?;
            time = history.time_of(last_without + 1)?;
        }

        Ok(Self {
            compacted,
            current,
            time,
        })
    }
}
