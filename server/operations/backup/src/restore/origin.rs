//! The record by which a restored cluster knows where its past lies in the backups.

use kvorum_core::backend::MetadataWrite;
use kvorum_core::console::ConsoleStore;
use kvorum_member::{MemberHandle, Record};
use serde::{Deserialize, Serialize};

/// It is written only with the first state of a cluster, and an earlier release ignores it.
const ORIGIN_RECORD: Record<RestoreOrigin> = Record::json("restore-origin");

/// The last restore of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreOrigin {
    /// Revision whose keys were restored.
    pub restored_revision: i64,
    /// Revision at which the cluster has continued.
    pub first_revision: i64,
}

impl RestoreOrigin {
    /// Returns the origin of a member's cluster, if a restore has recorded it.
    #[must_use]
    pub fn of(member: &MemberHandle) -> Option<Self> {
        ORIGIN_RECORD.get(&member.console()).ok()?
    }

    pub(super) fn writes(self) -> Vec<MetadataWrite> {
        ConsoleStore::initial_writes(std::iter::empty(), &[ORIGIN_RECORD.initial(&self)])
    }
}
