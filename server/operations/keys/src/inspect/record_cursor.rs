//! Reads records one by one, at the speed of a scan while they follow each other.
//!
//! Keys that were written together are mostly read together again, in the same order: by the next import, a copy or a rollback.

use std::collections::VecDeque;

use kvorum_core::backend::Record;
use kvorum_core::{Error, Revision};

use super::records::Records;

/// Limits of what is read ahead.
const AHEAD_RECORDS_MAX: usize = 128;
const AHEAD_BYTES: usize = 256 * 1024;
/// Number of records that a reader may skip, and still count as reading in order.
const GAP_MAX: u32 = 4;

/// Reads ahead within a transaction, and at most twice as much as was used before.
#[derive(Debug, Default)]
pub(crate) struct RecordCursor {
    ahead: VecDeque<Record>,
    /// The latest revision that was requested.
    latest: Option<Revision>,
    /// Number of records that were returned from the latest read that has found any.
    used: usize,
    /// Size of the record that was returned last, in bytes.
    record_bytes: usize,
}

impl RecordCursor {
    /// Like [`Records::change`].
    pub(crate) fn change(
        &mut self,
        store: Records<'_>,
        revision: Revision,
    ) -> Result<Option<Record>, Error> {
        while self
            .ahead
            .pop_front_if(|record| record.revision < revision)
            .is_some()
        {}

        let is_wanted = |record: &mut Record| record.revision == revision;
        let mut found = self.ahead.pop_front_if(is_wanted);
        if found.is_none() {
            self.ahead = store.changes_from(revision, self.window(revision))?.into();
            found = self.ahead.pop_front_if(is_wanted);
            if found.is_some() {
                self.used = 0;
            }
        }

        self.latest = Some(revision);
        if let Some(record) = &found {
            self.used += 1;
            self.record_bytes = record.kv.len();
        }
        Ok(found)
    }

    /// Returns the number of records to read from this one on.
    fn window(&self, revision: Revision) -> usize {
        let is_in_order = self.latest.is_some_and(|latest| {
            latest.main == revision.main
                && (1..=GAP_MAX).contains(&revision.sub.saturating_sub(latest.sub))
        });

        let records = if is_in_order {
            2 * self.used
        } else {
            self.used
        };
        records
            .min(AHEAD_BYTES / self.record_bytes.max(1))
            .clamp(1, AHEAD_RECORDS_MAX)
    }
}
