//! The part of a member's history that precedes a forced recovery.

use kvorum_core::backend::Record;
use kvorum_core::mvcc::HistoryPosition;
use kvorum_member::Error;
use kvorum_types::Timestamp;

use super::error::BackupError;
use super::history::History;
use crate::format::{ChangeLog, LeaseTable};
use crate::keys::MemberKeys;
use crate::offline::ReplacedCluster;

/// The history of the replaced `cluster`, as far as the `successor` still has its changes.
pub(super) struct ReplacedHistory<'a, H> {
    pub(super) successor: &'a H,
    pub(super) cluster: ReplacedCluster,
}

impl<H: History> History for ReplacedHistory<'_, H> {
    fn position(&self) -> HistoryPosition {
        self.cluster.position()
    }

    async fn records(&self, from: i64) -> Result<Vec<Record>, Error> {
        self.successor.records(from).await
    }

    async fn changes(&self, from: i64) -> Result<ChangeLog, Error> {
        // Without a bump, the successor's revisions follow directly.
        let mut log = self.successor.changes(from).await?;
        log.records
            .retain(|record| record.revision.main <= self.cluster.revision);
        Ok(log)
    }

    async fn fetch(&self, from: i64) -> Result<Option<Vec<Record>>, BackupError> {
        self.successor.fetch(from).await
    }

    async fn leases(&self) -> Option<LeaseTable> {
        None
    }

    fn keys(&self) -> Result<MemberKeys, BackupError> {
        self.successor.keys()
    }

    fn cluster_id(&self) -> u64 {
        self.cluster.id
    }

    fn now(&self) -> Timestamp {
        self.successor.now()
    }
}
