//! etcd's write-ahead log and Raft snapshot files. With the database file ([`crate::bbolt`]) they form etcd's data
//! directory.
//!
//! Format: etcd's packages `server/storage/wal`, `walpb` and `etcdserver/api/snap`.

mod read;
mod records;
#[cfg(test)]
mod tests;
mod v2_keys;
mod write;

use bytes::Bytes;
use kvorum_core::raft_log::HardState;
use kvorum_core::{ClusterId, MemberId};
use kvorum_proto::kvorumpb::ConfState;

pub use read::WalReader;
pub use v2_keys::v2_keys;
pub use write::{FIRST_WAL_FILE, encode_snap_file, encode_wal};

/// Entry of etcd's Raft log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WalEntry {
    pub index: u64,
    pub term: u64,
    /// True if `data` is a `raftpb.ConfChange`, false if it is a request or empty.
    pub is_conf_change: bool,
    pub data: Bytes,
}

/// Position at which the log was truncated.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WalSnapshot {
    /// Index of the last entry in the snapshot.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
    /// Voters and learners; `None` before etcd 3.5.
    pub conf_state: Option<ConfState>,
}

impl WalSnapshot {
    /// Returns the name of its `.snap` file.
    #[must_use]
    pub fn file_name(&self) -> String {
        format!("{:016x}-{:016x}.snap", self.term, self.index)
    }
}

/// Content of a log.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct EtcdWal {
    pub member_id: MemberId,
    pub cluster_id: ClusterId,
    /// Last term, vote and commit index.
    pub hard_state: HardState,
    /// Latest snapshot.
    pub snapshot: WalSnapshot,
    /// Entries in ascending order. [`WalReader`] omits old ones.
    pub entries: Vec<WalEntry>,
}
