//! Conversion between revisions and times, from the stamps of the stored changes.

use kvorum_core::mvcc::range::PAGE_KEYS;
use kvorum_core::mvcc::stamp;
use kvorum_core::mvcc::time_search::{TimeSearch, UnknownState};
use kvorum_core::{Error, Revision};
use kvorum_types::Timestamp;

use super::Inspector;

/// Revision that the store had at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RevisionAtTime {
    /// The last revision that was written up to that time.
    Found(i64),
    /// It is this one, the oldest in the history, or an earlier one. Only the backups can tell.
    AtMost(i64),
    Unknown(UnknownState),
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

    /// Returns the revision that the store had at a time. Reads the whole history, because any revision can show that a
    /// clock was wrong.
    ///
    /// # Errors
    /// Returns an error if the state store has failed, or a compaction overtakes the search.
    pub fn revision_at_time(&self, time: Timestamp) -> Result<RevisionAtTime, Error> {
        let (current, oldest) = self.history_bounds();
        let mut search = TimeSearch::new(time.unix_ms());

        // Revision 1 is the empty store, which has always existed. The revision to which a restore has jumped has no time.
        let start = if oldest == 1 {
            Some(Timestamp::EPOCH)
        } else {
            self.store().time_of(oldest)?
        };
        if let Some(start) = start {
            search.add(oldest, Some(start.unix_ms()));
        }

        for first in (oldest + 1..=current).step_by(PAGE_KEYS) {
            let mains = (first..=current).take(PAGE_KEYS);
            let revisions: Vec<Revision> = mains.map(Revision::first_of).collect();

            for record in self.store().changes(&revisions) {
                let record = record?.ok_or(Error::Compacted)?;
                search.add(record.revision.main, stamp::unix_ms(&record.stamp));
            }
        }

        Ok(match search.finish(self.handle.time().now.unix_ms()) {
            Ok(found) => found.map_or(RevisionAtTime::AtMost(oldest), RevisionAtTime::Found),
            Err(unknown) => RevisionAtTime::Unknown(unknown),
        })
    }
}
