//! Raft log wrapper that detects idle periods.

use kvorum_core::raft_log::LogBatch;
use kvorum_storage::{AppendStats, RaftLog, StorageError};

#[derive(Debug)]
pub(crate) struct LogWriter {
    pub(crate) log: RaftLog,
    writes: u64,
    writes_at_check: u64,
}

impl LogWriter {
    pub(crate) fn new(log: RaftLog) -> Self {
        Self {
            log,
            writes: 0,
            writes_at_check: 0,
        }
    }

    /// Appends the batches and syncs the log.
    pub(crate) fn append(&mut self, batches: &[LogBatch]) -> Result<AppendStats, StorageError> {
        let stats = self.log.append(batches)?;
        self.writes += 1;
        Ok(stats)
    }

    /// Writes a sync marker if nothing was written since the last check.
    pub(crate) fn check_idle(&mut self) -> Result<(), StorageError> {
        if self.writes == self.writes_at_check {
            return self.log.write_sync_marker();
        }
        self.writes_at_check = self.writes;
        Ok(())
    }
}
