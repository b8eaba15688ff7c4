//! The Raft log, as the replica thread, the log thread and the store thread share it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use kvorum_core::raft_log::{HardState, LogBatch, LogRead, LogRetention};
use kvorum_core::{Index, Term};
use kvorum_host::MonotonicClock;
use kvorum_storage::{LogReader, RaftLog, RecordFormat, StorageError};
use kvorum_telemetry::metrics::MemberMetrics;
use parking_lot::Mutex;

use super::batch_queue::BatchQueue;
use super::inputs::{LogInput, LogRelease};

/// Minimum interval between sync markers.
const MARKER_INTERVAL: Duration = Duration::from_secs(3);
/// Frames per marker in a log that is never idle. A marker costs as much flash wear as a small frame.
const FRAMES_PER_MARKER: u64 = 8;

/// The log and the queue of the log thread. Methods that write or release block on the disk, and on each other.
#[derive(Debug)]
pub(crate) struct SharedLog {
    queue: BatchQueue<LogInput>,
    writer: Mutex<LogWriter>,
    /// Log entries that peers still need, as of the last tick.
    retention: Mutex<LogRetention>,
    clock: MonotonicClock,
    /// Start of the write in progress, by `clock`; 0 for none.
    write_since_ms: AtomicU64,
    /// The log has started a new segment since the last flush.
    has_rolled: AtomicBool,
    is_out_of_space: AtomicBool,
}

impl SharedLog {
    pub(crate) fn new(log: RaftLog) -> Self {
        Self {
            queue: BatchQueue::default(),
            writer: Mutex::new(LogWriter::new(log)),
            retention: Mutex::default(),
            clock: MonotonicClock::start(),
            write_since_ms: AtomicU64::new(0),
            has_rolled: AtomicBool::new(false),
            is_out_of_space: AtomicBool::new(false),
        }
    }

    /// Queues an input for the log thread.
    pub(crate) fn push(&self, input: LogInput) {
        self.queue.push(input);
    }

    /// Moves the queued inputs to `into`. Waits for the first, but not past the time for a sync marker.
    pub(crate) fn receive(&self, into: &mut Vec<LogInput>) {
        self.queue.recv_all(into, MARKER_INTERVAL);
    }

    /// Writes and syncs batches.
    pub(crate) fn append(
        &self,
        batches: &[LogBatch],
        metrics: &MemberMetrics,
    ) -> Result<(), StorageError> {
        self.append_to(&mut self.writer.lock().log, batches, metrics)
    }

    /// Like [`append`](Self::append), for the replica thread. Returns `false` if the log thread must write the batch instead.
    pub(crate) fn try_append(
        &self,
        batch: &LogBatch,
        metrics: &MemberMetrics,
    ) -> Result<bool, StorageError> {
        // A queued input, such as a reset, precedes this batch.
        if !self.queue.is_empty() {
            return Ok(false);
        }
        let Some(mut writer) = self.writer.try_lock() else {
            return Ok(false);
        };

        match self.append_to(&mut writer.log, std::slice::from_ref(batch), metrics) {
            // The disk is full, and nothing was written. The replica thread must not block, so leave the batch to the log
            // thread, which waits for space.
            Err(error) if error.is_out_of_space() => Ok(false),
            result => result.map(|()| true),
        }
    }

    fn append_to(
        &self,
        log: &mut RaftLog,
        batches: &[LogBatch],
        metrics: &MemberMetrics,
    ) -> Result<(), StorageError> {
        // A write to a stalled disk never returns to report its duration, so publish its start first.
        let start = Instant::now();
        self.write_since_ms
            .store(self.clock.now_ms().max(1), Ordering::Relaxed);
        let stats = log.append(batches);
        self.write_since_ms.store(0, Ordering::Relaxed);
        let is_out_of_space = stats.as_ref().is_err_and(StorageError::is_out_of_space);
        self.is_out_of_space
            .store(is_out_of_space, Ordering::Relaxed);

        let stats = stats?;
        metrics.wal_synced(start.elapsed(), &stats);
        if stats.rolled > 0 {
            self.has_rolled.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Returns `true` while a write waits for disk space.
    pub(crate) fn is_out_of_space(&self) -> bool {
        self.is_out_of_space.load(Ordering::Relaxed)
    }

    /// Returns the duration of the write in progress; zero if there is none.
    pub(crate) fn write_duration(&self) -> Duration {
        match self.write_since_ms.load(Ordering::Relaxed) {
            0 => Duration::ZERO,
            since_ms => Duration::from_millis(self.clock.now_ms().saturating_sub(since_ms)),
        }
    }

    /// Releases the segments that are no longer needed, and returns the index of the last released entry.
    pub(crate) fn release(&self, release: &LogRelease) -> Index {
        let log = &mut self.writer.lock().log;
        let flushed = release.flushed.0;

        // Entries that are not flushed always stay. Those that peers need stay until they exceed a budget, which is
        // smaller for disconnected peers.
        log.release(flushed.min(release.needed.all));
        log.release_beyond(flushed.min(release.needed.connected), release.absent_bytes);
        log.release_beyond(flushed, release.connected_bytes);
        Index(log.released())
    }

    /// Restarts the log after a snapshot that ends at `index`.
    pub(crate) fn reset(
        &self,
        index: Index,
        term: Term,
        hard_state: HardState,
    ) -> Result<(), StorageError> {
        self.writer.lock().log.reset(index.0, term.0, hard_state)?;
        Ok(())
    }

    /// See [`RaftLog::follow_format`].
    pub(crate) fn follow_format(&self, format: RecordFormat) {
        self.writer.lock().log.follow_format(format);
    }

    /// Records that the loss with which the log was opened is settled.
    pub(crate) fn clear_loss(&self) -> Result<(), StorageError> {
        self.writer.lock().log.clear_loss()
    }

    pub(crate) fn write_sync_marker(&self) -> Result<(), StorageError> {
        self.writer.lock().log.write_sync_marker()
    }

    pub(crate) fn write_sync_marker_if_due(&self) -> Result<(), StorageError> {
        self.writer.lock().mark_if_due()
    }

    /// Returns a reader that works without this log's lock.
    pub(crate) fn reader(&self, read: LogRead) -> LogReader {
        self.writer.lock().log.reader(read)
    }

    /// Returns `true` if the next segment should be preallocated.
    pub(crate) fn needs_preallocation(&self) -> bool {
        self.writer.lock().log.needs_preallocation()
    }

    pub(crate) fn set_retention(&self, retention: LogRetention) {
        *self.retention.lock() = retention;
    }

    pub(crate) fn retention(&self) -> LogRetention {
        *self.retention.lock()
    }

    /// Returns `true` if the log has started a new segment since [`clear_rolled`](Self::clear_rolled).
    pub(crate) fn has_rolled(&self) -> bool {
        self.has_rolled.load(Ordering::Relaxed)
    }

    pub(crate) fn clear_rolled(&self) {
        self.has_rolled.store(false, Ordering::Relaxed);
    }
}

/// The log, and when it last needed a sync marker.
#[derive(Debug)]
struct LogWriter {
    log: RaftLog,
    /// Time of the last check, and the number of frames without a marker after it.
    checked: (Instant, u64),
}

impl LogWriter {
    fn new(log: RaftLog) -> Self {
        Self {
            log,
            checked: (Instant::now(), 0),
        }
    }

    /// Writes a sync marker if the log has been idle since the last check, or if enough frames have none.
    fn mark_if_due(&mut self) -> Result<(), StorageError> {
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
