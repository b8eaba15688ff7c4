//! Where snapshots come from and go to. The transport sees only chunks.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use kvorum_core::MemberId;
use kvorum_storage::SnapshotReader;
use tower::BoxError;

use crate::metrics::SnapshotTimer;

/// A staged state, complete and durable.
pub type Staged = Box<dyn std::any::Any + Send>;

/// Source of a snapshot's chunks. Its methods may block.
pub trait SnapshotChunks: Send {
    /// Returns the next chunk, or `None` after the last. An error aborts the snapshot.
    fn next_chunk(&mut self) -> Result<Option<Bytes>, BoxError>;
    /// Rewinds to an earlier chunk. Returns `false` if no such chunk was produced.
    fn resume(&mut self, number: u64) -> bool;
}

/// Creates the sink for a new snapshot and discards the previous one. May block. Fails if the disk is full or another
/// snapshot is about to be installed.
pub type SnapshotStaging = Arc<dyn Fn() -> Result<Box<dyn SnapshotSink>, BoxError> + Send + Sync>;

/// Sink of a snapshot's chunks. Its methods may block.
pub trait SnapshotSink: Send {
    /// Returns the number of the next chunk.
    fn next_chunk_number(&self) -> u64;
    /// Writes a chunk. An error aborts the snapshot.
    fn write(&mut self, chunk: &[u8]) -> Result<(), BoxError>;
    /// Verifies that the snapshot is complete and makes it durable.
    fn finish(self: Box<Self>) -> Result<Staged, BoxError>;
}

/// Snapshot being received. Its lock is held during disk I/O, so async tasks must use `try_lock`.
pub(crate) struct IncomingSnapshot {
    /// Sender and number of the transfer.
    pub(crate) id: (MemberId, u64),
    pub(crate) sink: Box<dyn SnapshotSink>,
    pub(crate) last_progress: Instant,
    pub(crate) timer: SnapshotTimer,
}

impl SnapshotChunks for SnapshotReader {
    fn next_chunk(&mut self) -> Result<Option<Bytes>, BoxError> {
        Ok(Self::next_chunk(self)?)
    }

    fn resume(&mut self, number: u64) -> bool {
        Self::resume(self, number)
    }
}
