//! Writes of the Raft log: one write and one fsync for all waiting log batches on the log thread, or directly on the
//! replica thread if nothing else waits there, which saves two thread switches.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use kvorum_core::raft_log::LogBatch;
use kvorum_storage::StorageError;

use crate::runtime::log_writer::LogWriter;
use crate::runtime::state::{LogInput, MemberState, ReplicaInput, StoreInput};

/// Interval for detecting an idle log, which then gets a sync marker to prove that its last frame is complete.
const IDLE_CHECK: Duration = Duration::from_millis(100);
/// Pause before a write to a full disk is repeated.
const FULL_DISK_PAUSE: Duration = Duration::from_millis(250);

/// Appends the groups, and publishes when the write began: a hanging disk never returns to report it.
fn append(
    shared: &MemberState,
    writer: &mut LogWriter,
    groups: &[LogBatch],
) -> Result<(), StorageError> {
    let begin = Instant::now();
    let since_ms = &shared.published.log_write_since_ms;
    since_ms.store(shared.clock.now_ms().max(1), Ordering::Relaxed);
    let stats = writer.append(groups);
    since_ms.store(0, Ordering::Relaxed);
    shared.meters.wal_synced(begin.elapsed(), &stats?);
    Ok(())
}

/// Writes a log batch on the calling thread. Returns `false` if the log thread is busy and must write it instead.
///
/// # Errors
/// Returns an error if the disk failed.
pub(crate) fn write_inline(shared: &MemberState, group: &LogBatch) -> Result<bool, StorageError> {
    if !shared.log.is_empty() {
        return Ok(false);
    }
    let Some(mut writer) = shared.log_writer.try_lock() else {
        return Ok(false);
    };

    match append(shared, &mut writer, std::slice::from_ref(group)) {
        // Nothing was written. The log thread waits for space, as this thread must not block.
        Err(e) if e.is_out_of_space() => Ok(false),
        result => result.map(|()| true),
    }
}

/// Returns `true` if the next segment should be preallocated.
pub(crate) fn needs_next(shared: &MemberState) -> bool {
    shared.log_writer.lock().log.needs_preallocation()
}

/// Runs the log thread until it is told to stop or the disk fails.
pub(crate) fn run(shared: &Arc<MemberState>) {
    let mut inputs = Vec::new();
    loop {
        inputs.clear();
        shared.log.recv_all(&mut inputs, IDLE_CHECK);
        match turn(shared, &mut inputs) {
            Ok(false) => {}
            Ok(true) => return,
            Err(e) => return shared.fail(e),
        }
    }
}

/// Processes the inputs of one pass. Returns `true` after the last one.
fn turn(shared: &MemberState, inputs: &mut Vec<LogInput>) -> Result<bool, StorageError> {
    if inputs.is_empty() {
        shared.log_writer.lock().check_idle()?;
        return Ok(false);
    }

    let mut groups = Vec::new();
    for input in inputs.drain(..) {
        match input {
            LogInput::Append(group) => groups.push(group),
            LogInput::Release(release) => {
                let released = release.apply(&mut shared.log_writer.lock().log);
                shared.tell_replica(ReplicaInput::LogReleased(released));
            }
            LogInput::Reset(index, term, hard_state) => {
                // Earlier batches belong to the old log.
                write_all(shared, &mut groups)?;
                let mut writer = shared.log_writer.lock();
                writer.log.reset(index.0, term.0, hard_state)?;
                shared.store_thread.push(StoreInput::LogBegins(index));
            }
            LogInput::Stop => {
                write_all(shared, &mut groups)?;
                shared.log_writer.lock().log.write_sync_marker()?;
                return Ok(true);
            }
        }
    }

    write_all(shared, &mut groups)?;
    Ok(false)
}

fn write_all(shared: &MemberState, groups: &mut Vec<LogBatch>) -> Result<(), StorageError> {
    if let Some(last) = groups.last().map(|g| g.number) {
        write(shared, groups)?;
        groups.clear();
        shared.tell_replica(ReplicaInput::Persisted(last));
    }
    Ok(())
}

/// Writes log batches. While the disk is full nothing is written: they wait unacknowledged, and reads continue.
fn write(shared: &MemberState, groups: &[LogBatch]) -> Result<(), StorageError> {
    let mut told = false;
    loop {
        let result = append(shared, &mut shared.log_writer.lock(), groups);
        match result {
            Ok(()) => {
                if told {
                    tracing::info!("the disk has space again: writing continues");
                }
                return Ok(());
            }
            Err(e) if e.is_out_of_space() && !shared.is_stopping() => {
                if !told {
                    tracing::error!(error = %e, "the disk is full: writes wait until there is space");
                    told = true;
                }
                std::thread::sleep(FULL_DISK_PAUSE);
            }
            Err(e) => return Err(e),
        }
    }
}
