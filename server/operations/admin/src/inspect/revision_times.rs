//! Conversion between revisions and times, from the stamps of the stored changes.

use kvorum_core::Error;
use kvorum_core::mvcc::stamp;

use super::Inspector;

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
        let time = |revision: &i64| {
            let unix_ms = self.store().time_of(*revision)?;
            Ok(unix_ms.map(|unix_ms| unix_ms.unsigned_abs() / 1000))
        };
        revisions.iter().map(time).collect()
    }

    /// Returns the revision that the store had at a time, in Unix milliseconds. May read the disk.
    ///
    /// # Errors
    /// Returns an error if the state store has failed.
    pub fn revision_at_time(&self, unix_ms: i64) -> Result<RevisionAtTime, Error> {
        let time_of = |revision| self.store().time_of(revision);

        // Revision 1 is the empty store, which has always existed.
        let compacted = self.store().index().compacted();
        let revisions = (compacted.max(2), self.store().index().current());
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
