//! Who changed keys, and when. The callers check permissions.

use kvorum_admin_api::ChangeAuthor;
use kvorum_core::Error;
use kvorum_core::mvcc::stamp::{self, Cause, ChangeStamp};

use super::Inspector;

impl Inspector {
    /// Returns the time and user of each main revision, or `None` if it was imported or compacted. May read the disk.
    ///
    /// # Errors
    /// Returns an error if the state store has failed.
    pub fn stamps(&self, revisions: &[i64]) -> Result<Vec<Option<ChangeStamp>>, Error> {
        revisions.iter().map(|main| self.stamp(*main)).collect()
    }

    pub(super) fn stamp(&self, main: i64) -> Result<Option<ChangeStamp>, Error> {
        let record = self.store().any_change(main)?;
        Ok(record.and_then(|record| stamp::decode(&record.stamp)))
    }
}

/// Returns the time of a change in Unix milliseconds, if it is known.
#[must_use]
pub fn unix_ms(stamp: Option<&ChangeStamp>) -> Option<u64> {
    u64::try_from(stamp?.unix_ms).ok().filter(|time| *time > 0)
}

/// Returns who made a change.
#[must_use]
pub fn author(stamp: Option<&ChangeStamp>) -> ChangeAuthor {
    let Some(stamp) = stamp else {
        return ChangeAuthor::NotRecorded;
    };

    let user = Some(stamp.user.clone()).filter(|user| !user.is_empty());
    match stamp.cause() {
        Cause::Write => ChangeAuthor::Client { user },
        Cause::LeaseRevoked => ChangeAuthor::LeaseRevoked { user },
        Cause::Local => ChangeAuthor::Local,
        Cause::LeaseExpired => ChangeAuthor::LeaseExpired,
    }
}
