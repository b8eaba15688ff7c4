//! Writes a snapshot from a peer to the data directory, and makes space for the next attempt if it does not fit.

use std::error::Error;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Instant;

use kvorum_peer::{SnapshotSink, Staged};
use kvorum_storage::{RealDisk, SnapshotChunkError, SnapshotWriter};

use crate::cluster::earlier_files;
use crate::state::MemberState;
use crate::state::disk_gate::SnapshotFailure;

type BoxError = Box<dyn Error + Send + Sync>;

struct DataDirSink {
    writer: SnapshotWriter,
    /// The transport, which owns the sink, is part of this state.
    shared: Weak<MemberState>,
}

/// Returns the sink for a new snapshot, and discards the previous one.
pub(crate) fn start(shared: &Arc<MemberState>) -> Result<Box<dyn SnapshotSink>, BoxError> {
    let writer = SnapshotWriter::new(Arc::new(RealDisk::new(&shared.options.data_dir)));
    let shared = Arc::downgrade(shared);
    Ok(Box::new(DataDirSink {
        writer: writer.map_err(|error| handle_failure(&shared, error.into()))?,
        shared,
    }))
}

impl SnapshotSink for DataDirSink {
    fn next_chunk_number(&self) -> u64 {
        self.writer.next_chunk_number()
    }

    fn write(&mut self, chunk: &[u8]) -> Result<(), BoxError> {
        let written = self.writer.write_chunk(chunk).map(drop);
        written.map_err(|error| handle_failure(&self.shared, error))
    }

    fn finish(self: Box<Self>) -> Result<Staged, BoxError> {
        let Self { writer, shared } = *self;
        let staged = writer.finish();
        Ok(Box::new(
            staged.map_err(|error| handle_failure(&shared, error))?,
        ))
    }
}

/// Records a failure of the disk. If that is full, deletes the earlier files that are expendable, or else names them in
/// the error. A member without data cannot report its health, but the leader shows this error.
fn handle_failure(shared: &Weak<MemberState>, error: SnapshotChunkError) -> BoxError {
    let (Some(shared), SnapshotChunkError::Storage(cause)) = (shared.upgrade(), &error) else {
        return error.into();
    };

    let is_out_of_space = cause.is_out_of_space();
    let earlier = shared.snapshot_failure();
    *shared.disk_pressure.snapshot_failure.lock() = Some(SnapshotFailure {
        since: earlier.map_or_else(Instant::now, |earlier| earlier.since),
        applied: shared.published.applied.load(Ordering::Relaxed),
        is_out_of_space,
    });

    let data_dir = &shared.options.data_dir;
    if is_out_of_space
        && !earlier_files::free_space(data_dir)
        && let Some(advice) = earlier_files::space_advice(data_dir)
    {
        return format!("{error}; {advice}").into();
    }
    error.into()
}
