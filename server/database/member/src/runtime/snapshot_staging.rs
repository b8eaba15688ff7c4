//! Writes a snapshot from a peer to the data directory, and makes space for the next attempt if it does not fit.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_peer::{SnapshotSink, Staged};
use kvorum_storage::{RealDisk, SnapshotChunkError, SnapshotWriter};

use crate::cluster::earlier_files;

type BoxError = Box<dyn Error + Send + Sync>;

struct DataDirSink {
    writer: SnapshotWriter,
    data_dir: PathBuf,
}

/// Returns the sink for a new snapshot, and discards the previous one.
pub(crate) fn start(data_dir: &Path) -> Result<Box<dyn SnapshotSink>, BoxError> {
    let writer = SnapshotWriter::new(Arc::new(RealDisk::new(data_dir)));
    Ok(Box::new(DataDirSink {
        writer: writer.map_err(|error| handle_failure(data_dir, error.into()))?,
        data_dir: data_dir.to_owned(),
    }))
}

impl SnapshotSink for DataDirSink {
    fn next_chunk_number(&self) -> u64 {
        self.writer.next_chunk_number()
    }

    fn write(&mut self, chunk: &[u8]) -> Result<(), BoxError> {
        let written = self.writer.write_chunk(chunk).map(drop);
        written.map_err(|error| handle_failure(&self.data_dir, error))
    }

    fn finish(self: Box<Self>) -> Result<Staged, BoxError> {
        let Self { writer, data_dir } = *self;
        let staged = writer.finish();
        Ok(Box::new(
            staged.map_err(|error| handle_failure(&data_dir, error))?,
        ))
    }
}

/// If the disk is full, deletes the earlier files that are expendable, or else names them in the error. A member without
/// data cannot report its health, but the leader shows this error.
fn handle_failure(data_dir: &Path, error: SnapshotChunkError) -> BoxError {
    let is_full = matches!(&error, SnapshotChunkError::Storage(cause) if cause.is_out_of_space());
    if is_full
        && !earlier_files::free_space(data_dir)
        && let Some(advice) = earlier_files::space_advice(data_dir)
    {
        return format!("{error}; {advice}").into();
    }
    error.into()
}
