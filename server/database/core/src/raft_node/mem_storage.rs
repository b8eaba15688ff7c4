//! Raft's storage: the tail of the log in memory. Entries stay here from the proposal until they are applied and
//! replicated. A peer that needs older ones gets them from the log on disk.

use std::collections::VecDeque;

use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

use super::convert;
use super::error::RaftStateError;
use super::evicted::EvictedEntries;
use crate::raft_log;
use crate::types::{Index, Term};

/// Recovered state from which a node starts.
#[derive(Clone, Debug, Default)]
pub struct RaftStart {
    /// Voters and learners, encoded as in the meta table.
    pub conf_state: bytes::Bytes,
    /// Hard state of the log; zero for a new member.
    pub hard_state: raft_log::HardState,
    /// Consecutive entries of the log.
    pub entries: Vec<raft_log::Entry>,
    /// Last entry whose effects are in the state store. The log may start right after it.
    pub applied: Index,
    /// Term of that entry.
    pub applied_term: Term,
    /// Entries that may be missing after `entries`.
    pub loss: Option<raft_log::LogLoss>,
}

impl RaftStart {
    /// Returns the index of the last entry in the log or the state.
    #[must_use]
    pub fn last_index(&self) -> u64 {
        let last = self.entries.last().map_or(0, |entry| entry.index);
        last.max(self.applied.0)
    }

    /// Returns `true` if synced entries are lost.
    #[must_use]
    pub fn lacks_synced_entries(&self) -> bool {
        self.loss
            .is_some_and(|loss| loss.synced_index > self.last_index())
    }
}

#[derive(Debug)]
pub(super) struct MemStorage {
    hard_state: HardState,
    conf_state: ConfState,
    /// Entries before the first one in memory.
    pub(super) evicted: EvictedEntries,
    entries: VecDeque<Entry>,
    bytes: usize,
    /// Index and term of the last flushed entry, with the configuration there. Snapshots are created at this index.
    flushed_snapshot: (u64, u64, ConfState),
    /// Configurations of entries that are applied but not flushed yet.
    conf_changes: VecDeque<(u64, ConfState)>,
}

impl MemStorage {
    pub(super) fn new(start: RaftStart) -> Result<Self, RaftStateError> {
        let conf_state = convert::decode_raft_conf_state(&start.conf_state)?;
        let applied = start.applied.0;
        let term = start.applied_term.0;
        let mut entries = VecDeque::from(start.entries);
        let mut previous = (applied, term);

        if entries.iter().any(|e| (e.index, e.term) == previous) {
            // Keep the applied entries, or a peer that lacks only a few of them would need a snapshot. The first entry
            // only provides the index and term that precede the rest.
            let first = entries.pop_front();
            previous = first.map_or(previous, |e| (e.index, e.term));
        } else {
            // The log does not contain the last applied entry, so nothing up to that index can be trusted.
            entries.retain(|e| e.index > applied);
        }

        if let Some(first) = entries.front()
            && first.index != previous.0 + 1
        {
            return Err(RaftStateError::LogGap {
                first: first.index,
                applied,
            });
        }
        if let Some(older) = entries.iter().find(|e| e.index > applied && e.term < term) {
            return Err(RaftStateError::TermMismatch {
                index: older.index,
                term: older.term,
                applied_term: term,
            });
        }

        let last = entries.back().map_or(applied, |e| e.index);
        let mut hard_state = convert::raft_hard_state(start.hard_state);

        // The commit index is only written together with later entries, so it may be lower than the applied index.
        hard_state.commit = hard_state.commit.clamp(applied, last);
        hard_state.term = hard_state.term.max(term);
        let bytes = entries.iter().map(|e| e.data.len()).sum();
        let entries = entries.into_iter().map(convert::raft_entry).collect();

        Ok(Self {
            hard_state,
            flushed_snapshot: (applied, term, conf_state.clone()),
            conf_changes: VecDeque::new(),
            conf_state,
            evicted: EvictedEntries::after(previous.0, previous.1),
            entries,
            bytes,
        })
    }

    /// Stores the configuration that the entry at `index` has set.
    pub(super) fn set_conf_state(&mut self, index: u64, state: ConfState) {
        self.conf_changes.push_back((index, state.clone()));
        self.conf_state = state;
    }

    /// Records that the state store contains everything up to `index`.
    pub(super) fn set_flushed(&mut self, index: u64) {
        let Ok(term) = self.term(index) else { return };
        if index <= self.flushed_snapshot.0 {
            return;
        }

        (self.flushed_snapshot.0, self.flushed_snapshot.1) = (index, term);
        while let Some((at, _)) = self.conf_changes.front() {
            if *at > index {
                break;
            }
            if let Some((_, state)) = self.conf_changes.pop_front() {
                self.flushed_snapshot.2 = state;
            }
        }
    }

    /// Resets the log to the state of a snapshot.
    pub(super) fn restore(&mut self, snapshot: &Snapshot) {
        let metadata = snapshot.get_metadata();
        self.entries.clear();
        self.bytes = 0;
        self.evicted = EvictedEntries::after(metadata.index, metadata.term);
        self.conf_state = metadata.get_conf_state().clone();
        self.conf_changes.clear();
        self.flushed_snapshot = (metadata.index, metadata.term, self.conf_state.clone());
        self.hard_state.commit = self.hard_state.commit.max(metadata.index);
    }

    /// Returns the index of the first entry in memory.
    fn first(&self) -> u64 {
        self.evicted.last() + 1
    }

    fn last(&self) -> u64 {
        self.evicted.last() + self.entries.len() as u64
    }

    /// Estimates the size of the entries after `index`, in bytes; `usize::MAX` if some of them are evicted.
    pub(super) fn bytes_after(&self, index: u64) -> usize {
        let mean_bytes = self.bytes / self.entries.len().max(1);
        let count = |position| self.entries.len().saturating_sub(position);
        self.position(index + 1)
            .map_or(usize::MAX, |position| count(position) * mean_bytes)
    }

    fn position(&self, index: u64) -> Option<usize> {
        usize::try_from(index.checked_sub(self.first())?).ok()
    }

    pub(super) fn append(&mut self, new: &[Entry]) {
        let Some(first) = new.first() else { return };
        let keep = self
            .position(first.index)
            .expect("evicted entries are never overwritten");
        assert!(keep <= self.entries.len(), "the log has no gaps");

        while self.entries.len() > keep {
            if let Some(e) = self.entries.pop_back() {
                self.bytes -= e.data.len();
            }
        }

        self.bytes += new.iter().map(|e| e.data.len()).sum::<usize>();
        self.entries.extend(new.iter().cloned());
    }

    pub(super) fn trim(&mut self, index: u64, tail_bytes: usize) {
        while self.bytes > tail_bytes {
            match self.entries.front() {
                Some(e) if e.index <= index => {
                    self.evicted.push(e);
                    self.bytes -= e.data.len();
                    self.entries.pop_front();
                }
                _ => break,
            }
        }

        if self.entries.capacity() > 4 * self.entries.len() {
            self.entries.shrink_to(2 * self.entries.len());
        }
    }
}

impl Storage for MemStorage {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(
            self.hard_state.clone(),
            self.conf_state.clone(),
        ))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let max_bytes = max_size.into().unwrap_or(u64::MAX);
        if low < self.evicted.first() {
            return Err(StorageError::Compacted.into());
        }
        if low > high || high > self.last() + 1 {
            return Err(StorageError::Unavailable.into());
        }
        if let Some(from) = self.position(low) {
            return Ok(copy_entries(self.entries.range(from..), high, max_bytes));
        }

        let cached = self
            .evicted
            .entries_from(low)
            .ok_or(StorageError::LogTemporarilyUnavailable)?;
        Ok(copy_entries(cached.iter(), high, max_bytes))
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if let Some(term) = self.evicted.term(index) {
            return Ok(term);
        }
        let Some(position) = self.position(index) else {
            return Err(StorageError::Compacted.into());
        };

        self.entries
            .get(position)
            .map(|e| e.term)
            .ok_or_else(|| StorageError::Unavailable.into())
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.evicted.first())
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, _to: u64) -> raft::Result<Snapshot> {
        let (index, term, conf_state) = &self.flushed_snapshot;
        if *index < request_index || *index == 0 {
            return Err(StorageError::SnapshotTemporarilyUnavailable.into());
        }

        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        metadata.index = *index;
        metadata.term = *term;
        metadata.set_conf_state(conf_state.clone());
        Ok(snapshot)
    }
}

/// Copies the entries below `high` that fit into `max_bytes`, and at least one.
fn copy_entries<'a>(
    entries: impl Iterator<Item = &'a Entry>,
    high: u64,
    max_bytes: u64,
) -> Vec<Entry> {
    /// Index, term, type and framing.
    const OVERHEAD_BYTES: u64 = 32;

    let mut bytes = 0;
    let fits = |entry: &&Entry| {
        let is_first = bytes == 0;
        bytes += OVERHEAD_BYTES + entry.data.len() as u64;
        entry.index < high && (is_first || bytes <= max_bytes)
    };
    entries.take_while(fits).cloned().collect()
}
