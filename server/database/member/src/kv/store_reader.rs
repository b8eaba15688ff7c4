//! Read access to the store for reports, which need more than range requests offer.
//!
//! Keys and records leave the store only here, in pages of bounded size. Before each page, the
//! [request](crate::request_memory) is charged for what it has kept of the earlier ones, so a report that keeps too much fails.

use std::ops::Deref;

use bytes::{Bytes, BytesMut};
use kvorum_core::backend::{BackendError, Record, RecordReader as _};
use kvorum_core::mvcc::key_scan::PAGE_KEY_BYTES;
use kvorum_core::mvcc::stamp;
use kvorum_core::mvcc::{MvccStore, ReadError};
use kvorum_core::{Error, Revision};
use kvorum_proto::mvccpb::KeyValue;
use kvorum_types::Timestamp;
use prost::Message as _;

use crate::handle::MemberHandle;
use crate::request_memory;
use crate::state::store::history::StoreHistory;

/// Maximum number of records that are read from the disk together.
const BATCH_RECORDS: usize = 128;

/// Reads the key index and the stored records. It checks no permissions: see [`MemberHandle::begin_read`].
///
/// Its methods return `MemoryLimit` if the pool has no room for what the request has allocated. Those that return records
/// may block on the disk. If that fails, they stop the member and return `Stopped`.
#[derive(Clone, Copy, Debug)]
pub struct StoreReader<'a> {
    handle: &'a MemberHandle,
}

impl MemberHandle {
    /// Returns read access to the store.
    #[must_use]
    pub const fn store(&self) -> StoreReader<'_> {
        StoreReader { handle: self }
    }
}

impl<'a> StoreReader<'a> {
    /// Waits until the request has the memory for its next read: the largest record, and its copy.
    ///
    /// # Errors
    /// Returns the errors of [`request_memory::reserve`].
    pub async fn reserve_memory(self) -> Result<(), Error> {
        let record_bytes = self.handle.request_bytes_max().max(PAGE_KEY_BYTES);
        request_memory::reserve_ahead(record_bytes.saturating_mul(2)).await
    }

    /// Locks the key index. Writes wait until the result is dropped, so read one page of keys per call.
    pub fn index(self) -> Result<impl Deref<Target = MvccStore> + 'a, Error> {
        request_memory::check()?;
        Ok(self.handle.shared.store.read())
    }

    /// Looks up a revision or a number in the key index. The result can own no key, so this needs no memory.
    pub fn look_up<T: Copy>(self, find: impl FnOnce(&MvccStore) -> T) -> T {
        find(&self.handle.shared.store.read())
    }

    /// Returns one change of a main revision, or `None` if none is left. All its changes have the same stamp.
    pub fn any_change(self, main: i64) -> Result<Option<Record>, Error> {
        let record = || StoreHistory(&self.handle.shared.store).any_change(main);
        Ok(self.load(|| Ok(vec![record()?]))?.pop().flatten())
    }

    /// Returns the change at a revision, or `None` if there is none or it was compacted.
    pub fn change(self, revision: Revision) -> Result<Option<Record>, Error> {
        Ok(self.load(|| self.read_batch(&[revision]))?.pop().flatten())
    }

    /// Returns up to `limit` changes of one transaction, from the revision `first` on. It may return fewer than there are,
    /// but has the first one if that exists.
    pub fn changes_from(self, first: Revision, limit: usize) -> Result<Vec<Record>, Error> {
        let store = &self.handle.shared.store;
        let read = || {
            if limit == 1 {
                return Ok(Vec::from_iter(self.read_batch(&[first])?.pop().flatten()));
            }

            let recent = store.read().recent_record(first, first);
            match recent {
                Some(record) => Ok(vec![record]),
                None => store
                    .file()
                    .scan(first, Revision::last_of(first.main), limit),
            }
        };

        request_memory::check()?;
        request_memory::copy_in(
            || read().map_err(|error| self.handle.storage_failed(error)),
            |records| match records {
                Ok(records) => Ok(copy_together(records)),
                Err(error) => Err(*error),
            },
        )
    }

    /// Like [`Self::change`] for each revision, but faster. It reads ahead by one batch.
    pub fn changes(
        self,
        mut revisions: &'a [Revision],
    ) -> impl Iterator<Item = Result<Option<Record>, Error>> + 'a {
        let mut batch = Vec::new().into_iter();

        std::iter::from_fn(move || {
            if batch.as_slice().is_empty() && !revisions.is_empty() {
                match self.load(|| self.read_batch(revisions)) {
                    Ok(records) => batch = records.into_iter(),
                    Err(error) => return Some(Err(error)),
                }
                revisions = &revisions[batch.len()..];
            }
            batch.next().map(Ok)
        })
    }

    /// Returns copies of the records that `read` finds. The originals and the pages of the file belong to the caches.
    fn load(
        self,
        read: impl FnOnce() -> Result<Vec<Option<Record>>, BackendError>,
    ) -> Result<Vec<Option<Record>>, Error> {
        let copy = |record: &Option<Record>| {
            record.as_ref().map(|record| Record {
                kv: Bytes::copy_from_slice(&record.kv),
                stamp: Bytes::copy_from_slice(&record.stamp),
                ..*record
            })
        };

        request_memory::check()?;
        request_memory::copy_in(
            || read().map_err(|error| self.handle.storage_failed(error)),
            |records| match records {
                Ok(records) => Ok(records.iter().map(copy).collect()),
                Err(error) => Err(*error),
            },
        )
    }

    /// Reads the record of the first revision, and possibly of those after it. The disk is read without the store's lock.
    fn read_batch(self, revisions: &[Revision]) -> Result<Vec<Option<Record>>, BackendError> {
        let index = self.handle.shared.store.read();
        let recent = |revision: &Revision| index.recent_record(*revision, *revision);
        if let Some(record) = revisions.first().and_then(recent) {
            return Ok(vec![Some(record)]);
        }

        let batch = revisions.iter().take(BATCH_RECORDS);
        let flushed = batch.take_while(|revision| recent(revision).is_none());
        let flushed = &revisions[..flushed.count()];
        drop(index);

        let file = self.handle.shared.store.file();
        file.get_many(flushed, PAGE_KEY_BYTES)
    }

    /// Returns the time of a main revision, or `None` if it has none or no change of it is left.
    pub fn time_of(self, main: i64) -> Result<Option<Timestamp>, Error> {
        let record = self.any_change(main)?;
        let unix_ms = record.and_then(|record| stamp::unix_ms(&record.stamp));
        Ok(unix_ms.map(Timestamp::from_unix_ms))
    }

    /// Returns the time back to which the history reaches, or `None` if no revision has a time. Never blocks.
    #[must_use]
    pub fn history_start(self) -> Option<Timestamp> {
        self.handle.shared.store.history_start()
    }

    /// Decodes a stored key-value pair.
    ///
    /// # Errors
    /// Stops the member and returns `Stopped` if the bytes are not an encoded pair, because the state store is then
    /// corrupt.
    pub fn decode_pair(self, kv: Bytes) -> Result<KeyValue, Error> {
        KeyValue::decode(kv).map_err(|error| {
            self.handle.storage_failed(BackendError::corrupt(format!(
                "failed to decode stored key-value pair: {error}"
            )))
        })
    }

    /// Returns the error for a record that a read at revision `at` did not find.
    #[must_use]
    pub fn missing_record(self, at: i64) -> Error {
        let missing = Err(ReadError::Rejected(Error::Compacted));
        self.handle
            .check_missing_record::<Error>(at, missing)
            .unwrap_or_else(|error| error)
    }
}

/// Copies records into one allocation.
fn copy_together(records: &[Record]) -> Vec<Record> {
    let mut buffer = BytesMut::with_capacity(records.iter().map(Record::stored_len).sum());
    let mut copy = |bytes: &[u8]| {
        buffer.extend_from_slice(bytes);
        buffer.split().freeze()
    };

    let copies = records.iter().map(|record| Record {
        kv: copy(&record.kv),
        stamp: copy(&record.stamp),
        ..*record
    });
    copies.collect()
}
