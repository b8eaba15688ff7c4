//! Records where the history of a cluster ends that a forced recovery replaces, so that the new one can finish its backups.

use kvorum_core::mvcc::HistoryPosition;
use kvorum_member::Record;
use prost::Message;

pub(crate) const REPLACED_CLUSTERS_RECORD: Record<ReplacedClusters> =
    Record::protobuf("replaced-clusters");

/// The last position that the survivor of a cluster had.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct ReplacedCluster {
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    #[prost(int64, tag = "2")]
    pub revision: i64,
    #[prost(fixed64, tag = "3")]
    pub digest: u64,
}

impl ReplacedCluster {
    pub(crate) const fn position(self) -> HistoryPosition {
        HistoryPosition {
            revision: self.revision,
            digest: self.digest,
        }
    }
}

/// A cluster may be recovered again before the backup target is back, so the earlier ones stay in the list.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct ReplacedClusters {
    /// Oldest first.
    #[prost(message, repeated, tag = "1")]
    pub clusters: Vec<ReplacedCluster>,
}
