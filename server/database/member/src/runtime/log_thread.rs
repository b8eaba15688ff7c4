//! Raft log writes. The log thread writes all pending batches with one write and one fsync. In a single-member cluster,
//! the replica thread writes directly while the log thread is idle, which saves two thread switches.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use kvorum_core::raft_log::LogBatch;
use kvorum_storage::StorageError;

use crate::runtime::log_writer::{LogWriter, MARKER_INTERVAL};
use crate::runtime::state::{LogInput, MemberState, ReplicaInput, StoreInput};

/// Delay before a write is retried on a full disk.
const FULL_DISK_PAUSE: Duration = Duration::from_millis(250);

/// Appends the batches. Publishes the start time first, because a write to a stalled disk never returns to report it.
fn append(
    shared: &MemberState,
    writer: &mut LogWriter,
    batches: &[LogBatch],
) -> Result<(), StorageError> {
    let start = Instant::now();
    let since_ms = &shared.published.log_write_since_ms;
    since_ms.store(shared.clock.now_ms().max(1), Ordering::Relaxed);
    let stats = writer.log.append(batches);
    since_ms.store(0, Ordering::Relaxed);

    let stats = stats?;
    shared
        .telemetry
        .metrics()
        .wal_synced(start.elapsed(), &stats);
    if stats.rolled > 0 {
        shared.published.log_rolled.store(true, Ordering::Relaxed);
    }
    Ok(())
}

/// Writes a log batch on the calling thread. Returns `false` if the log thread is busy and must write it instead.
pub(crate) fn write_inline(shared: &MemberState, batch: &LogBatch) -> Result<bool, StorageError> {
    if !shared.log.is_empty() {
        return Ok(false);
    }
    let Some(mut writer) = shared.log_writer.try_lock() else {
        return Ok(false);
    };

    match append(shared, &mut writer, std::slice::from_ref(batch)) {
        // The disk is full, and nothing was written. The replica thread must not block, so leave the batch to the log
        // thread, which waits for space.
        Err(error) if error.is_out_of_space() => Ok(false),
        result => result.map(|()| true),
    }
}

/// Returns `true` if the next segment should be preallocated.
pub(crate) fn needs_next(shared: &MemberState) -> bool {
    shared.log_writer.lock().log.needs_preallocation()
}

/// Runs the log thread until it is stopped or the disk fails.
pub(crate) fn run(shared: &Arc<MemberState>) {
    let mut inputs = Vec::new();
    loop {
        inputs.clear();
        shared.log.recv_all(&mut inputs, MARKER_INTERVAL);
        match process(shared, &mut inputs) {
            Ok(false) => {}
            Ok(true) => return,
            Err(error) => return shared.fail(error),
        }
    }
}

/// Processes the inputs of one pass. Returns `true` after the last one.
fn process(shared: &MemberState, inputs: &mut Vec<LogInput>) -> Result<bool, StorageError> {
    let mut batches = Vec::new();
    for input in inputs.drain(..) {
        match input {
            LogInput::Append(batch) => batches.push(batch),
            LogInput::Release(release) => {
                let released = release.apply(&mut shared.log_writer.lock().log);
                shared.send_to_replica(ReplicaInput::LogReleased(released));
            }
            LogInput::Reset(index, term, hard_state) => {
                // The batches queued before the reset continue the old log, so write them first.
                write_all(shared, &mut batches)?;
                let mut writer = shared.log_writer.lock();
                writer.log.reset(index.0, term.0, hard_state)?;
                shared.store_thread.push(StoreInput::LogReset(index));
            }
            LogInput::ClearLoss => shared.log_writer.lock().log.clear_loss()?,
            LogInput::Stop => {
                write_all(shared, &mut batches)?;
                shared.log_writer.lock().log.write_sync_marker()?;
                return Ok(true);
            }
        }
    }

    write_all(shared, &mut batches)?;
    shared.log_writer.lock().mark_if_due()?;
    Ok(false)
}

fn write_all(shared: &MemberState, batches: &mut Vec<LogBatch>) -> Result<(), StorageError> {
    if let Some(last) = batches.last().map(|batch| batch.number) {
        // Only the last number is reported, and it acknowledges all lower ones, so the batches must be in order.
        assert!(
            batches.is_sorted_by_key(|batch| batch.number),
            "log batches are out of order"
        );
        write(shared, batches)?;
        batches.clear();
        shared.send_to_replica(ReplicaInput::Persisted(last));
    }
    Ok(())
}

/// Writes log batches. While the disk is full nothing is written: they wait unacknowledged, and reads continue.
fn write(shared: &MemberState, batches: &[LogBatch]) -> Result<(), StorageError> {
    let mut is_logged = false;
    loop {
        let result = append(shared, &mut shared.log_writer.lock(), batches);
        match result {
            Ok(()) => {
                if is_logged {
                    tracing::info!("the disk has space again: resuming log writes");
                }
                return Ok(());
            }
            Err(error) if error.is_out_of_space() && !shared.is_stopping() => {
                if !is_logged {
                    tracing::error!(%error, "the disk is full: writes wait until there is space");
                    is_logged = true;
                }
                std::thread::sleep(FULL_DISK_PAUSE);
            }
            Err(error) => return Err(error),
        }
    }
}
