//! Bulk operations: deleting a prefix, and applying a [plan](crate::plan).

use serde::{Deserialize, Serialize};

use crate::changes::RevisionRange;
use crate::plan::KeyPlan;
use crate::{ByteString, format};

/// Request to delete all keys with a prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct BulkChangeRequest {
    /// Prefix of the keys; empty for all.
    pub prefix: ByteString,
    /// Revision that the user read; keys modified since are skipped.
    #[cfg_attr(feature = "openapi", schema(minimum = 1))]
    pub revision: i64,
}

/// Request to stop a bulk operation. Has no effect if it has already finished.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct StopBulkChangeRequest {
    /// Sequence number of the operation.
    pub number: i64,
}

/// Type of a bulk operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum BulkChangeKind {
    /// Deletes the keys with a prefix.
    Delete,
    /// Writes keys as they were at an earlier revision.
    Restore,
    /// Writes keys as they are in a backup.
    RestoreBackup,
    /// Copies keys to other names.
    Copy,
    /// Moves keys to other names.
    Rename,
    /// Compares a file with the store without changing anything.
    Compare,
    /// Writes the keys of a file.
    Import,
}

/// State of a bulk operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum BulkChangeState {
    /// Not finished yet.
    Running,
    /// Finished.
    Done,
    /// Stopped on request or when the client disconnected. Changes already applied are kept.
    Stopped,
    /// Failed with an error. Changes already applied are kept.
    Failed,
}

/// Running or finished bulk operation. For a comparison, the counts are what an import would do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BulkChange {
    /// Sequence number since the member started.
    pub number: i64,
    /// Start time, in Unix milliseconds.
    pub started_unix_ms: u64,
    /// Type of the operation.
    pub kind: BulkChangeKind,
    /// The key or the prefix that is written.
    pub prefix: ByteString,
    /// For a deletion, the revision at its start, from which it can be undone. For a restore, the source revision.
    /// Otherwise, the revision that the source was compared with.
    pub revision: i64,
    /// Current state.
    pub state: BulkChangeState,
    /// Error message if the operation failed; otherwise empty.
    pub error: String,
    /// Progress of a deletion in keys, or of a file in bytes. The progress of a plan is the number of written keys.
    pub done: u64,
    /// Final value of `done`; 0 if unknown.
    pub total: u64,
    /// Number of new keys.
    pub created: u64,
    /// Number of keys whose value was replaced.
    pub replaced: u64,
    /// Number of deleted keys, without the old names of a rename.
    pub deleted: u64,
    /// Number of keys that needed no change.
    pub unchanged: u64,
    /// Number of keys skipped because another client modified them after they were read, or because they had a lease.
    pub skipped: u64,
    /// Some of the skipped keys; for a comparison, some of those that would be replaced.
    pub keys: Vec<ByteString>,
    /// Result of a comparison; only in the response to its request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<KeyPlan>,
    /// Up to 100 of the keys that were not written because they had changed after the preview.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conflicts: Vec<ByteString>,
    /// The revisions of its transactions, oldest first. Those in between belong to other clients.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub written_revisions: Vec<RevisionRange>,
}

impl BulkChange {
    /// Returns the number of keys that were created, replaced or deleted.
    #[must_use]
    pub const fn written(&self) -> u64 {
        self.created + self.replaced + self.deleted
    }

    /// Counts the keys that a rename has moved, such as `5 renamed`. Returns `None` for other operations.
    #[must_use]
    pub fn describe_renamed(&self) -> Option<String> {
        let renamed = format::count(self.written());
        (self.kind == BulkChangeKind::Rename).then(|| match self.replaced {
            0 => format!("{renamed} renamed"),
            keys => format!("{renamed} renamed, overwriting {}", format::count(keys)),
        })
    }
}

/// Large deletion that has not been undone. Undoing it needs its revision in the history or in the backups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PrefixDeletion {
    /// Prefix of the deleted keys; empty for all.
    pub prefix: ByteString,
    /// Revision before the deletion. Restoring from it undoes the deletion.
    pub revision: i64,
    /// Start time, in Unix milliseconds.
    pub unix_ms: u64,
    /// User who deleted the keys.
    pub user: String,
}
