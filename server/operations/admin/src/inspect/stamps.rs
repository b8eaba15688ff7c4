//! Who changed keys, and when. The callers check permissions.

use kvorum_core::Error;
use kvorum_core::mvcc::stamp::{self, ChangeStamp};

use super::Inspector;

/// Number of revisions that are searched for recent changes. It bounds the work if a few keys receive all writes.
const REVISIONS_SEARCHED: usize = 200;

/// Latest change of a key.
#[derive(Clone, Debug, PartialEq)]
pub struct LatestChange {
    /// The key.
    pub key: Vec<u8>,
    /// True if the key was deleted.
    pub is_deletion: bool,
    /// Time and user of the change, `None` for imported data.
    pub stamp: Option<ChangeStamp>,
}

impl Inspector {
    /// Returns the time and user of each main revision, or `None` if it was imported or compacted. May read the disk.
    ///
    /// # Errors
    /// Returns an error if the state store has failed.
    pub fn stamps(&self, revisions: &[i64]) -> Result<Vec<Option<ChangeStamp>>, Error> {
        let stamp_of = |revision: &i64| {
            let record = self.store().any_change(*revision)?;
            Ok(record.and_then(|record| stamp::decode(&record.stamp)))
        };
        revisions.iter().map(stamp_of).collect()
    }

    /// Returns up to `limit` keys that were changed last, newest first, and one key per revision. May read the disk.
    ///
    /// # Errors
    /// Returns an error if the state store has failed.
    pub fn latest_changes(&self, limit: usize) -> Result<Vec<LatestChange>, Error> {
        let oldest = self.store().index().compacted().max(1);
        let revisions = (oldest..=self.store().index().current()).rev();

        let mut changes: Vec<LatestChange> = Vec::new();
        for revision in revisions.take(REVISIONS_SEARCHED) {
            let Some(record) = self.store().any_change(revision)? else {
                continue;
            };

            let key = self.store().decode_pair(record.kv)?.key.to_vec();
            if changes.iter().all(|newer| newer.key != key) {
                changes.push(LatestChange {
                    key,
                    is_deletion: record.tombstone,
                    stamp: stamp::decode(&record.stamp),
                });
            }

            if changes.len() == limit {
                break;
            }
        }

        Ok(changes)
    }
}
