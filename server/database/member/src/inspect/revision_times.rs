//! Conversion between revisions and times, from the stamps of the stored changes.

use kvorum_core::Error;
use kvorum_core::mvcc::stamp;
use kvorum_core::watch::HistoryReader as _;

use crate::inspect::inspector::Inspector;
use crate::kv::history::StoreHistory;

/// Revision that the store had at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RevisionAtTime {
    /// The last revision that was written up to that time.
    Found(i64),
    /// The time precedes the compact revision.
    Compacted,
    /// The revisions of that period have no time.
    NotRecorded,
}

impl Inspector {
    /// Returns the time of each revision in Unix seconds, or `None` if it was imported or compacted. May read the disk.
    ///
    /// # Errors
    /// Returns an error if the state store has failed.
    pub fn revision_times(&self, revisions: &[i64]) -> Result<Vec<Option<u64>>, Error> {
        let history = StoreHistory(&self.handle.shared);
        let time = |revision: &i64| {
            let unix_ms = history.time_of(*revision);
            let unix_ms = unix_ms.map_err(|error| self.handle.storage_failed(error))?;
            Ok(unix_ms.map(|unix_ms| unix_ms.unsigned_abs() / 1000))
        };
        revisions.iter().map(time).collect()
    }

    /// Returns the revision that the store had at a time, in Unix milliseconds. May read the disk.
    ///
    /// # Errors
    /// Returns an error if the state store has failed.
    pub fn revision_at_time(&self, unix_ms: i64) -> Result<RevisionAtTime, Error> {
        let history = StoreHistory(&self.handle.shared);
        let time_of = |revision| {
            let time = history.time_of(revision);
            time.map_err(|error| self.handle.storage_failed(error))
        };

        // Revision 1 is the empty store, which has always existed.
        let compacted = history.compacted();
        let revisions = (compacted.max(2), history.current());
        let found = stamp::revision_at_time(revisions, unix_ms, time_of)?;

        Ok(if found < compacted {
            RevisionAtTime::Compacted
        } else if found == 1 || time_of(found)?.is_some() {
            RevisionAtTime::Found(found)
        } else {
            RevisionAtTime::NotRecorded
        })
    }
}
