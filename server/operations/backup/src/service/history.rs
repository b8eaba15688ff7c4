//! The writer's view of a member.

use kvorum_core::backend::Record;
use kvorum_core::mvcc::HistoryPosition;
use kvorum_member::{Error, MemoryReservation};
use kvorum_types::Timestamp;

use super::error::BackupError;
use crate::format::{ChangeLog, LeaseTable, PublicKey};
use crate::keys::MemberKeys;
use crate::offline::ReplacedCluster;

/// What the writer needs from its member.
pub(super) trait History {
    fn position(&self) -> HistoryPosition;

    /// Returns the changes of one or more revisions starting at `from`, or none if that revision does not exist yet.
    /// Returns `Compacted` if they are gone.
    async fn records(&self, from: i64) -> Result<Vec<Record>, Error>;

    /// Like [`records`](Self::records), with their times and leases.
    async fn changes(&self, from: i64) -> Result<ChangeLog, Error>;

    /// Like [`records`](Self::records), for changes that this member has compacted. Returns `None` if no member has them.
    /// Afterward, this member has them too.
    async fn fetch(&self, _from: i64) -> Result<Option<Vec<Record>>, BackupError> {
        Ok(None)
    }

    /// Counts the memory of changes that have been read against the member's limit, until the result is dropped.
    fn charge(&self, _log: &ChangeLog) -> Option<MemoryReservation> {
        None
    }

    /// Returns the leases that exist now, or `None` if they cannot be listed. It may lack some, but has no ended one.
    async fn leases(&self) -> Option<LeaseTable>;

    /// Returns the current keys. Called after the data was read, so that they are never older than the data.
    fn keys(&self) -> Result<MemberKeys, BackupError>;

    /// Returns the public keys of the members that hold the cluster key.
    fn key_holders(&self) -> Vec<PublicKey> {
        Vec::new()
    }

    /// Restored clusters all start with the same digest, so the ID is part of each position in the target.
    fn cluster_id(&self) -> u64;

    /// Returns the clusters whose history this one has taken over in forced recoveries, oldest first.
    fn replaced_clusters(&self) -> Vec<ReplacedCluster> {
        Vec::new()
    }

    fn now(&self) -> Timestamp;

    /// Returns `true` if this history has passed through `earlier`, and still has all changes since.
    async fn continues(&self, mut earlier: HistoryPosition) -> Result<bool, BackupError> {
        let current = self.position();
        while earlier.revision < current.revision {
            let page = match self.records(earlier.revision + 1).await {
                Err(Error::Compacted) => match self.fetch(earlier.revision + 1).await? {
                    Some(records) => records,
                    None => return Ok(false),
                },
                // These revisions existed a moment ago, so a snapshot from the leader has just replaced the store.
                // Fail, so that the caller retries.
                Ok(records) if records.is_empty() => return Err(Error::Timeout.into()),
                records => records?,
            };
            let records = page
                .iter()
                .take_while(|record| record.revision.main <= current.revision);
            earlier = records.fold(earlier, HistoryPosition::after);
        }
        Ok(earlier == current)
    }
}
