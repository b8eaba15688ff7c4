//! Conversion between revisions and times, from the stamps of the stored changes.

use kvorum_core::Error;
use kvorum_core::mvcc::stamp;
use kvorum_types::Timestamp;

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
    /// Returns the time of each revision, or `None` if it was imported or compacted. May read the disk.
    ///
    /// # Errors
    /// Returns an error if the state store has failed.
    pub fn revision_times(&self, revisions: &[i64]) -> Result<Vec<Option<Timestamp>>, Error> {
        let time = |revision: &i64| self.store().time_of(*revision);
        revisions.iter().map(time).collect()
    }

    /// Returns the revision that the store had at a time. May read the disk.
    ///
    /// # Errors
    /// Returns an error if the state store has failed.
    pub fn revision_at_time(&self, time: Timestamp) -> Result<RevisionAtTime, Error> {
        let time_of = |revision| self.store().time_of(revision);

        // Revision 1 is the empty store, which has always existed.
        let compacted = self.store().index().compacted();
        let revisions = (compacted.max(2), self.store().index().current());
        let found = stamp::revision_at_time(revisions, time.unix_ms(), |revision| {
            time_of(revision).map(|time| time.map(Timestamp::unix_ms))
        })?;

        Ok(if found < compacted {
            RevisionAtTime::Compacted
        } else if found == 1 || time_of(found)?.is_some() {
            RevisionAtTime::Found(found)
        } else {
            RevisionAtTime::NotRecorded
        })
    }
}
