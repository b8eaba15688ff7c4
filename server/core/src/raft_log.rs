//! Contents of the Raft log on disk as plain types. `raft_node` converts them to those of the Raft library.

use bytes::Bytes;

/// Type of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// Encoded `kvorumpb.EntryBatch`, or empty for the first entry of a leader.
    Normal,
    /// Change of one voter or learner.
    ConfChange,
    /// Joint change of the configuration.
    ConfChangeV2,
}

/// Entry of the Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Term of the leader that created the entry.
    pub term: u64,
    /// Position in the log.
    pub index: u64,
    /// Type of `data`.
    pub kind: EntryKind,
    /// Encoded payload; see [`EntryKind`].
    pub data: Bytes,
}

/// Raft state that must be durable, besides the entries. (Raft paper, figure 2)
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// Latest known term.
    pub term: u64,
    /// Candidate that received the vote in `term`, 0 for none.
    pub vote: u64,
    /// Highest index known to be committed.
    pub commit: u64,
}

/// Entries and hard state of one atomic, synced write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogBatch {
    /// Ascending number, returned once the batch is durable.
    pub number: u64,
    /// Entries in ascending index order. They replace all existing entries from the first index on.
    pub entries: Vec<Entry>,
    /// New hard state, if it changed.
    pub hard_state: Option<HardState>,
}

impl LogBatch {
    /// Returns `true` if there is nothing to write.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.hard_state.is_none()
    }
}

/// Entries to read back from the log on disk, for a peer that is behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRead {
    /// Index of the first entry.
    pub first: u64,
    /// Index of the last entry. The result may end earlier.
    pub last: u64,
    /// Term of all requested entries. An entry with a different term has been overwritten.
    pub term: u64,
}

/// How much of the log the peers still need. Each field is the highest index that can be released without affecting
/// that group of peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRetention {
    /// Peers that are connected or are receiving a snapshot.
    pub connected: u64,
    /// All peers.
    pub all: u64,
}

impl Default for LogRetention {
    /// Returns the retention if no peer needs anything.
    fn default() -> Self {
        Self {
            connected: u64::MAX,
            all: u64::MAX,
        }
    }
}
