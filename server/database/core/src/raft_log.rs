//! Contents of the Raft log on disk as plain types. `raft_node` converts them to those of the Raft library.

use std::fmt;
use std::str::FromStr;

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

/// Position of the last entry of a log. Ordered by term, then index, as in Raft's up-to-date check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    /// Term of the entry.
    pub term: u64,
    /// Index of the entry.
    pub index: u64,
}

impl LogPosition {
    /// Returns a position after every entry of `term`.
    #[must_use]
    pub const fn end_of(term: u64) -> Self {
        Self {
            term,
            index: u64::MAX,
        }
    }
}

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.index, self.term)
    }
}

/// Error parsing a [`LogPosition`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not INDEX.TERM, such as 1042.7")]
pub struct ParseLogPositionError(String);

impl FromStr for LogPosition {
    type Err = ParseLogPositionError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let numbers = text.split_once('.').and_then(|(index, term)| {
            Some(Self {
                index: index.parse().ok()?,
                term: term.parse().ok()?,
            })
        });
        numbers.ok_or_else(|| ParseLogPositionError(text.to_owned()))
    }
}

/// Entries that may be missing from the end of a recovered log, although this member has acknowledged them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogLoss {
    /// Upper bound for the position of the last missing entry.
    pub up_to: LogPosition,
    /// Highest missing index that is known to have been synced; 0 if there is none.
    pub synced_index: u64,
}

impl LogLoss {
    /// The loss for a log whose last frame is invalid and lies beyond the sync marker. As in etcd, such a frame counts
    /// as a write that a crash interrupted before it was acknowledged, so this loss covers no entry. It only prepares
    /// the member for a leader that believes it to have more entries than it does.
    pub const TORN_WRITE: Self = Self {
        up_to: LogPosition { term: 0, index: 0 },
        synced_index: 0,
    };

    /// Returns `true` if synced entries are missing, which no crash can cause.
    #[must_use]
    pub const fn is_certain(&self) -> bool {
        self.synced_index > 0
    }

    /// Returns a loss that covers both.
    #[must_use]
    pub fn merge(first: Option<Self>, second: Option<Self>) -> Option<Self> {
        first.into_iter().chain(second).reduce(|a, b| Self {
            up_to: a.up_to.max(b.up_to),
            synced_index: a.synced_index.max(b.synced_index),
        })
    }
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
