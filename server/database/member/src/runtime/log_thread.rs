//! Raft log writes. The log thread writes all pending batches with one write and one fsync. In a single-member cluster,
//! the replica thread writes directly while the log thread is idle, which saves two thread switches.

use std::sync::Arc;
use std::time::Duration;

use kvorum_core::raft_log::LogBatch;
use kvorum_storage::StorageError;

use crate::state::MemberState;
use crate::state::inputs::{LogInput, ReplicaInput, StoreInput};

/// Delay before a write is retried on a full disk.
const FULL_DISK_PAUSE: Duration = Duration::from_millis(250);

/// Runs the log thread until it is stopped or the disk fails.
pub(crate) fn run(shared: &Arc<MemberState>) {
    let mut inputs = Vec::new();
    loop {
        inputs.clear();
        shared.log.receive(&mut inputs);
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
                let released = shared.log.release(&release);
                shared.send_to_replica(ReplicaInput::LogReleased(released));
            }
            LogInput::Reset(index, term, hard_state) => {
                // The batches queued before the reset continue the old log, so write them first.
                write_all(shared, &mut batches)?;
                shared.log.reset(index, term, hard_state)?;
                shared.store_thread.push(StoreInput::LogReset(index));
            }
            LogInput::FollowFormat(format) => shared.log.follow_format(format),
            LogInput::ClearLoss => shared.log.clear_loss()?,
            LogInput::Stop => {
                // The marker tells the next start that damage before it is corruption, and not an interrupted write.
                write_all(shared, &mut batches)?;
                shared.log.write_sync_marker()?;
                return Ok(true);
            }
        }
    }

    write_all(shared, &mut batches)?;
    shared.log.write_sync_marker_if_due()?;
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
        let result = shared.log.append(batches, shared.telemetry.metrics());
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
