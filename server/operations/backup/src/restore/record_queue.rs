//! Writes the records of a restore on a thread of its own, while the caller reads and checks the next ones.

use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread::{self, ScopedJoinHandle};
use std::{mem, panic};

use kvorum_core::backend::{FlushMetadata, Record};
use kvorum_storage::{StateStore, StorageError};

use crate::offline::{OfflineError, rejected};

/// Bytes of records that are passed to the thread together.
const BATCH_BYTES: usize = 256 << 10;
/// Maximum number of batches that wait for the thread.
const QUEUE_LEN: usize = 8;
/// Batches per transaction. A commit reads the new pages again, so they should still be in the kernel's cache.
const TRANSACTION_BATCHES: usize = 512;

/// Accepts records in revision order.
pub(super) struct RecordQueue<'scope> {
    batch: Vec<Record>,
    batch_bytes: usize,
    sender: SyncSender<Vec<Record>>,
    /// `None` once its error has been returned.
    writer: Option<ScopedJoinHandle<'scope, Result<(), StorageError>>>,
}

/// Appends the records that `produce` pushes to `state`, durably. After an error, the state has any number of them.
pub(super) fn write_records<T>(
    state: &StateStore,
    produce: impl FnOnce(&mut RecordQueue<'_>) -> Result<T, OfflineError>,
) -> Result<T, OfflineError> {
    thread::scope(|scope| {
        let (sender, receiver) = mpsc::sync_channel(QUEUE_LEN);
        let writer = thread::Builder::new()
            .spawn_scoped(scope, move || write_batches(state, receiver))
            .map_err(|error| rejected(format!("failed to start a thread: {error}")))?;
        let mut queue = RecordQueue {
            batch: Vec::new(),
            batch_bytes: 0,
            sender,
            writer: Some(writer),
        };

        let produced = produce(&mut queue)?;
        queue.send_batch()?;

        let RecordQueue { sender, writer, .. } = queue;
        drop(sender);
        join(writer)?;
        Ok(produced)
    })
}

impl RecordQueue<'_> {
    /// Adds a record. Fails if an earlier one could not be written.
    pub(super) fn push(&mut self, record: Record) -> Result<(), StorageError> {
        self.batch_bytes += record.kv.len();
        self.batch.push(record);
        if self.batch_bytes < BATCH_BYTES {
            return Ok(());
        }

        self.send_batch()
    }

    fn send_batch(&mut self) -> Result<(), StorageError> {
        let next = Vec::with_capacity(self.batch.len());
        let batch = mem::replace(&mut self.batch, next);
        self.batch_bytes = 0;

        // Only an error ends the thread while the sender exists.
        self.sender
            .send(batch)
            .or_else(|_| join(self.writer.take()))
    }
}

fn write_batches(state: &StateStore, receiver: Receiver<Vec<Record>>) -> Result<(), StorageError> {
    let mut batches = receiver.into_iter().peekable();
    while batches.peek().is_some() {
        let records = batches.by_ref().take(TRANSACTION_BATCHES).flatten();
        state.flush(records, &FlushMetadata::default())?;
    }
    Ok(())
}

fn join(
    writer: Option<ScopedJoinHandle<'_, Result<(), StorageError>>>,
) -> Result<(), StorageError> {
    let writer = writer.expect("a restore ends with its first error");
    writer
        .join()
        .unwrap_or_else(|payload| panic::resume_unwind(payload))
}
