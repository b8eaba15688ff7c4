//! Finds the revision of a point in the backups, and the time at which it was written.

use std::time::Duration;

use kvorum_core::mvcc::stamp;
use kvorum_core::mvcc::time_search::{TimeSearch, UnknownState};
use kvorum_types::Timestamp;

use super::files::{FileSource, read_changes};
use super::{ExcerptError, ExcerptPlan};
use crate::catalog::RestorePoint;
use crate::format::{BackupFile, Entry};

/// Number of change logs whose stamps decide on a time. The names of the earlier ones have shown that no clock was set back.
const DATED_FILES: usize = 32;
/// A change log is dated a little after its last change, because the revision is polled.
const DATING_DELAY: Duration = Duration::from_secs(5);

impl ExcerptPlan {
    fn dated_entries(&self) -> &[Entry] {
        let count = match self.point {
            RestorePoint::Time(_) => DATED_FILES,
            RestorePoint::Latest | RestorePoint::Revision(_) => 1,
        };
        &self.changes[self.changes.len().saturating_sub(count)..]
    }

    /// Returns the files that [`Self::locate`] reads, in that order.
    #[must_use]
    pub fn dated_files(&self) -> Vec<BackupFile> {
        self.dated_entries().iter().map(Entry::content).collect()
    }

    /// Returns the revision of the plan's point, and its time if a change log has that. Blocks.
    pub fn locate(
        &self,
        source: &mut dyn FileSource,
    ) -> Result<(i64, Option<Timestamp>), ExcerptError> {
        let files = self.dated_entries();
        let before_files = files.first().map_or(0, |first| first.revision - 1);
        let mut read = self.snapshot.revision.max(before_files);
        let mut found = (read, None);

        // The times of the files say when a member noticed the changes. Their stamps say when they were made.
        let wanted = match self.point {
            RestorePoint::Time(time) => Some(time),
            _ => None,
        };
        let mut search = wanted.map(|time| TimeSearch::new(time.unix_ms()));
        let mut includes = |revision, unix_ms| match (&mut search, self.point) {
            (Some(search), _) => search.add(revision, unix_ms),
            (None, RestorePoint::Revision(last)) => revision <= last,
            (None, _) => true,
        };
        includes(read, Some(0));

        for file in files {
            // The first change log may overlap the snapshot.
            for record in read_changes(*file, &self.readers, source)?.records {
                let (revision, unix_ms) = (record.revision.main, stamp::unix_ms(&record.stamp));
                if revision > read && includes(revision, unix_ms) {
                    found = (revision, unix_ms.map(Timestamp::from_unix_ms));
                }
            }
            read = read.max(file.end.revision);
        }

        if let Some((search, wanted)) = search.zip(wanted) {
            let end = files.last().unwrap_or(&self.snapshot).time;
            let is_found = search.finish(end.unix_ms())?.is_some();

            // If the last file was dated late, the next one may have more changes from before that time.
            if !is_found || found.0 == read && end > wanted + DATING_DELAY {
                return Err(UnknownState(vec![found.0]).into());
            }
        }
        Ok(found)
    }
}
