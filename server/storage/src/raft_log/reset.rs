//! Checks of the log's range against the state store and the hard state, and the reset of the log after a snapshot.
//!
//! A state that was installed from a snapshot, or created for a new cluster, is durable before the log is reset to it.
//! Until then, the state store records its index and term as the base. After a crash in between, the log ends before
//! the base or has an entry of another term there; then only its term and vote are kept.

use kvorum_core::raft_log::{HardState, LogBatch};

use super::frame::{LastEntry, OVERHEAD};
use super::recovery::{LogReplay, SegmentReader};
use super::{AppendStats, ExtraRecord, RaftLog, RaftLogOptions, RecoveredLog, segment};
use crate::disk::Disk;
use crate::error::StorageError;

/// Index and term of an entry.
type LogId = (u64, u64);

impl RaftLog {
    /// Resets the log to start after `index`, after a snapshot was installed: all existing entries are discarded, also
    /// later ones, which were never committed. The state at `index` must be durable in the state store.
    ///
    /// # Errors
    /// Returns `OutOfOrder` if the commit index of the hard state is above `index`, otherwise the same errors as
    /// `append`.
    pub fn reset(
        &mut self,
        index: u64,
        term: u64,
        hard_state: HardState,
    ) -> Result<AppendStats, StorageError> {
        self.check_usable()?;
        if hard_state.commit > index {
            let what = format!(
                "commit {} lies behind {index}, where the log begins anew",
                hard_state.commit
            );
            return Err(StorageError::OutOfOrder(what));
        }

        let mut stats = AppendStats::default();
        let group = LogBatch {
            hard_state: Some(hard_state),
            ..LogBatch::default()
        };
        let extra = ExtraRecord::Reset(LastEntry { index, term });
        let groups = std::slice::from_ref(&group);
        self.write_frame(groups, extra, 2 * OVERHEAD, &mut stats)?;
        self.is_marker_last = false;
        self.active.highest = index;

        // Release the segments only now that the frame that voids their entries is durable.
        while let Some((file_id, _)) = self.older.pop_front() {
            self.recycler.retire(file_id);
        }

        Ok(stats)
    }
}

impl RecoveredLog {
    /// Removes all entries after a reset of the log to `base`.
    pub(crate) fn reset_to(&mut self, base: LogId, hard_state: HardState) {
        self.entries.clear();
        self.base = base;
        self.hard_state = hard_state;
        self.was_reset = true;
    }
}

/// Required reset of the log: new base and hard state.
type LogReset = Option<(LogId, HardState)>;

impl LogReplay {
    /// Reads the segments, oldest first, and checks the range of the log. Returns the segments without content, and
    /// the reset that is required. After an error, `self` contains all entries up to the damage.
    pub(crate) fn open(
        &mut self,
        disk: &dyn Disk,
        segments: &[u64],
        options: &RaftLogOptions,
    ) -> Result<(Vec<SegmentReader>, LogReset), StorageError> {
        self.applied = options.applied.unwrap_or(0);
        let mut readers = Vec::new();
        let mut open_error = None;
        for id in segments {
            match SegmentReader::open(disk, *id) {
                Ok(reader) => readers.push(reader),
                Err(error) => {
                    open_error = Some(error);
                    break;
                }
            }
        }

        let empty = self.run(readers);
        // Report damage before the unreadable file first.
        if let Some(error) = open_error {
            return Err(empty.err().unwrap_or(error));
        }

        let empty = empty?;
        Ok((empty, self.check_bounds(disk, options)?))
    }

    /// Checks the range of the log against the hard state and the state store. Returns the reset that is required, if
    /// any.
    pub(crate) fn check_bounds(
        &self,
        disk: &dyn Disk,
        options: &RaftLogOptions,
    ) -> Result<LogReset, StorageError> {
        self.check_reaches(disk, self.hard_state.commit, "the hard state has committed")?;
        let applied = options.applied.unwrap_or(0);
        if let Some(base) = options.base.filter(|base| self.needs_reset(*base)) {
            if self.hard_state.commit >= base.0 {
                let what = format!(
                    "the log has committed another entry {} than the state store holds",
                    base.0
                );
                return Err(StorageError::damaged(disk.path(""), what));
            }
            // An applied index above the base shows that the log had already been reset to it.
            if applied <= base.0 {
                return Ok(Some((base, self.hard_state_after_reset(base))));
            }
        }

        self.check_reaches(disk, applied, "the state store has applied")?;
        if options.applied.is_some() && applied < self.base.index {
            let first = self.base.index + 1;
            let what = format!(
                "the log starts at entry {first}, but the state store has applied only entry {applied}"
            );
            let damage = StorageError::corrupt(disk.path(""), 0, what);
            return Err(damage.missing_from(applied + 1));
        }

        Ok(None)
    }

    fn check_reaches(&self, disk: &dyn Disk, index: u64, who: &str) -> Result<(), StorageError> {
        if self.tail.index >= index {
            return Ok(());
        }

        let (file, offset) = match self.highest.last() {
            Some((file_id, _)) => (disk.path(&segment::name(*file_id)), self.end),
            None => (disk.path(""), 0),
        };
        let what = format!(
            "the log ends at entry {}, but {who} entry {index}",
            self.tail.index
        );
        Err(StorageError::corrupt(&file, offset, what))
    }

    /// Returns `true` if the log ends before `base` or has an entry of another term there. An unknown term counts as
    /// equal.
    fn needs_reset(&self, (index, term): LogId) -> bool {
        if self.tail.index < index {
            return true;
        }
        let Some(behind) = index.checked_sub(self.base.index) else {
            return false;
        };

        let found = match behind
            .checked_sub(1)
            .and_then(|at| usize::try_from(at).ok())
        {
            None => self.base.term,
            Some(at) => self.entries.get(at).map_or(0, |entry| entry.term),
        };
        found != 0 && found != term
    }

    /// Returns the hard state after a reset. The vote is kept only if the term stays the same.
    fn hard_state_after_reset(&self, (index, term): LogId) -> HardState {
        let known = self.hard_state;
        HardState {
            term: known.term.max(term),
            vote: if known.term >= term { known.vote } else { 0 },
            commit: index,
        }
    }
}
