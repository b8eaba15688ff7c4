//! Checks of the log's range against the state store and the hard state, and the reset of the log after a snapshot.
//!
//! A state that was installed from a snapshot, or created for a new cluster, is durable before the log is reset to it.
//! Until then, the state store records its index and term as the base. After a crash in between, the log ends before
//! the base or has an entry of another term there; then only its term and vote are kept.

use kvorum_core::raft_log::{HardState, LogBatch};

use super::frame::{LastEntry, OVERHEAD};
use super::recovery::{BEFORE_FIRST_FRAME, LogReplay, SegmentReader};
use super::sync_marker::SyncMarker;
use super::{AppendStats, ExtraRecord, RaftLog, RaftLogOptions, RecoveredLog, segment};
use crate::disk::Disk;
use crate::error::StorageError;

/// Index and term of an entry.
type LogId = (u64, u64);

impl RaftLog {
    /// Resets the log to start after `index` once a snapshot is installed. All existing entries are discarded,
    /// including those after `index`, which were never committed. The state at `index` must be durable in the state
    /// store.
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
            let reason = format!(
                "commit index {} is beyond the reset index {index}",
                hard_state.commit
            );
            return Err(StorageError::OutOfOrder(reason));
        }

        let mut stats = AppendStats::default();
        let batch = LogBatch {
            hard_state: Some(hard_state),
            ..LogBatch::default()
        };
        let extra = ExtraRecord::Reset(LastEntry { index, term });
        let batches = std::slice::from_ref(&batch);
        self.write_frame(batches, extra, 2 * OVERHEAD, &mut stats)?;
        self.active.highest = index;

        // Release the segments only now that the frame that invalidates their entries is durable.
        while let Some(segment) = self.older.pop_front() {
            self.recycler.retire(segment.file_id);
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
    /// Replays the segments, oldest first, and checks the range of the log. Returns the empty segments and the required
    /// reset, if any. After an error, `self` contains all entries up to the corruption.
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

        // The segments before an unreadable one may have a defect too. They are replayed first, so that the error names
        // the earliest defect and the first entry that is missing.
        let empty = self.run(readers);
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
        // A marker is written only after the frame that it names is durable. If the log ends before that frame, no
        // crash explains it, even if the end looks like a torn write.
        let (sequence, _) = self.last_frame.unwrap_or(BEFORE_FIRST_FRAME);
        if let Some(marker) = SyncMarker::read(disk)?.filter(|marker| marker.sequence > sequence) {
            let reason = format!(
                "the log ends at frame {sequence}, but frame {} was synced",
                marker.sequence
            );
            return Err(self.corrupt_end(disk, reason));
        }

        // A commit index is never written before its entries, so a log that ends earlier has lost durable frames.
        self.check_reaches(disk, self.hard_state.commit, "the hard state has committed")?;

        let applied = options.applied.unwrap_or(0);
        if let Some(base) = options.base.filter(|base| self.needs_reset(*base)) {
            // Raft installs a snapshot only beyond the commit index, and committed entries never conflict. A log that
            // has committed the base and still differs there is therefore corrupt, and a reset would hide that.
            if self.hard_state.commit >= base.0 {
                let reason = format!(
                    "committed entry {} differs between the log and the state store",
                    base.0
                );
                return Err(StorageError::corrupt_file(disk.path(""), reason));
            }

            // The crash happened between the installation and the reset. If entries after the base were applied, the
            // log had already been reset, and the next check reports it as truncated.
            if applied <= base.0 {
                return Ok(Some((base, self.hard_state_after_reset(base))));
            }
        }

        // The log must overlap the state store: it must reach the applied index, and contain the entry after it.
        self.check_reaches(disk, applied, "the state store has applied")?;
        if options.applied.is_some() && applied < self.base.index {
            let first = self.base.index + 1;
            let reason = format!(
                "the log starts at entry {first}, but the state store has applied only entry {applied}"
            );
            let error = StorageError::corrupt(disk.path(""), 0, reason);
            return Err(error.missing_from(applied + 1));
        }

        Ok(None)
    }

    fn check_reaches(&self, disk: &dyn Disk, index: u64, source: &str) -> Result<(), StorageError> {
        if self.tail.index >= index {
            return Ok(());
        }

        let reason = format!(
            "the log ends at entry {}, but {source} entry {index}",
            self.tail.index
        );
        Err(self.corrupt_end(disk, reason))
    }

    fn corrupt_end(&self, disk: &dyn Disk, reason: String) -> StorageError {
        match self.highest.last() {
            Some((file_id, _)) => {
                StorageError::corrupt(disk.path(&segment::name(*file_id)), self.end, reason)
            }
            None => StorageError::corrupt(disk.path(""), 0, reason),
        }
    }

    /// Returns `true` if the entries after `applied` follow that very entry.
    pub(super) fn continues(&self, applied: LastEntry) -> bool {
        self.base.index <= applied.index && !self.needs_reset((applied.index, applied.term))
    }

    /// Returns `true` if the log ends before `base` or has an entry of another term there. An unknown term counts as
    /// equal.
    fn needs_reset(&self, (index, term): LogId) -> bool {
        if self.tail.index < index {
            return true;
        }
        let Some(distance) = index.checked_sub(self.base.index) else {
            return false;
        };

        let found = match distance
            .checked_sub(1)
            .and_then(|at| usize::try_from(at).ok())
        {
            None => self.base.term,
            Some(at) => self.entries.get(at).map_or(0, |entry| entry.term),
        };
        found != 0 && found != term
    }

    /// Returns the hard state after a reset. The vote must survive if the term does, or the member could vote twice in
    /// that term.
    fn hard_state_after_reset(&self, (index, term): LogId) -> HardState {
        let current = self.hard_state;
        HardState {
            term: current.term.max(term),
            vote: if current.term >= term {
                current.vote
            } else {
                0
            },
            commit: index,
        }
    }
}
