//! Raft log wrapper that decides when to write a sync marker.

use std::time::{Duration, Instant};

use kvorum_storage::{RaftLog, StorageError};

/// Minimum interval between sync markers.
pub(crate) const MARKER_INTERVAL: Duration = Duration::from_secs(3);
/// Frames per marker in a log that is never idle. A marker costs as much flash wear as a small frame.
const FRAMES_PER_MARKER: u64 = 8;

#[derive(Debug)]
pub(crate) struct LogWriter {
    pub(crate) log: RaftLog,
    /// Time of the last check, and the number of frames without a marker after it.
    checked: (Instant, u64),
}

impl LogWriter {
    pub(crate) fn new(log: RaftLog) -> Self {
        Self {
            log,
            checked: (Instant::now(), 0),
        }
    }

    /// Writes a sync marker if the log has been idle since the last check, or if enough frames have none.
    pub(crate) fn mark_if_due(&mut self) -> Result<(), StorageError> {
        let (checked_at, checked_frames) = self.checked;
        if checked_at.elapsed() < MARKER_INTERVAL {
            return Ok(());
        }

        let frames = self.log.unmarked_frames();
        if frames == checked_frames || frames >= FRAMES_PER_MARKER {
            self.log.write_sync_marker()?;
        }
        self.checked = (Instant::now(), self.log.unmarked_frames());
        Ok(())
    }
}
