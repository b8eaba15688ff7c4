//! Writes a snapshot from a peer to the data directory, and makes space for the next attempt if it does not fit.

use std::error::Error;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Instant;

use kvorum_peer::{SnapshotSink, Staged};
use kvorum_storage::{DataDir, RealDisk, SnapshotChunkError, SnapshotWriter};

use crate::cluster::earlier_files;
use crate::state::MemberState;
use crate::state::disk_gate::SnapshotFailure;

type BoxError = Box<dyn Error + Send + Sync>;

struct DataDirSink {
    writer: SnapshotWriter,
    /// The transport, which owns the sink, is part of this state.
    shared: Weak<MemberState>,
    /// Free space before the first chunk, in bytes.
    free_bytes: u64,
}

/// Returns the sink for a new snapshot, and discards the previous one.
pub(crate) fn start(shared: &Arc<MemberState>) -> Result<Box<dyn SnapshotSink>, BoxError> {
    let writer = SnapshotWriter::new(Arc::new(RealDisk::new(&shared.options.data_dir)));
    let free_bytes = DataDir::free_bytes(&shared.options.data_dir).unwrap_or(u64::MAX);
    let shared = Arc::downgrade(shared);
    Ok(Box::new(DataDirSink {
        writer: writer.map_err(|error| handle_failure(&shared, error.into(), free_bytes, 0))?,
        shared,
        free_bytes,
    }))
}

impl SnapshotSink for DataDirSink {
    fn next_chunk_number(&self) -> u64 {
        self.writer.next_chunk_number()
    }

    fn write(&mut self, chunk: &[u8]) -> Result<(), BoxError> {
        let chunks = self.next_chunk_number();
        let written = self.writer.write_chunk(chunk);
        written.map_err(|error| handle_failure(&self.shared, error, self.free_bytes, chunks))?;

        if let Some(shared) = self.shared.upgrade() {
            shared.disk_pressure.record_stored_chunks(chunks);
        }
        Ok(())
    }

    fn finish(self: Box<Self>) -> Result<Staged, BoxError> {
        let Self {
            writer,
            shared,
            free_bytes,
        } = *self;
        let chunks = writer.next_chunk_number();
        let staged = writer.finish();
        Ok(Box::new(staged.map_err(|error| {
            handle_failure(&shared, error, free_bytes, chunks)
        })?))
    }
}

/// Records a failure of the disk. If that is full, deletes the earlier files that are expendable, or else names them in
/// the error. A member without data cannot report its health, but the leader shows this error.
fn handle_failure(
    shared: &Weak<MemberState>,
    error: SnapshotChunkError,
    free_bytes: u64,
    chunks: u64,
) -> BoxError {
    let (Some(shared), SnapshotChunkError::Storage(cause)) = (shared.upgrade(), &error) else {
        return error.into();
    };

    let is_out_of_space = cause.is_out_of_space();
    let earlier = shared.snapshot_failure();
    *shared.disk_pressure.snapshot_failure.lock() = Some(SnapshotFailure {
        since: earlier.map_or_else(Instant::now, |earlier| earlier.since),
        applied: shared.published.applied.load(Ordering::Relaxed),
        is_out_of_space,
        free_bytes,
        chunks,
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
