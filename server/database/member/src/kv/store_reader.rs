//! Read access to the store for reports, which need more than range requests offer.

use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::auth::{AuthInfo, RequiredPermission};
use kvorum_core::backend::{BackendError, Record, RecordReader};
use kvorum_core::mvcc::{MvccStore, ReadError};
use kvorum_core::{Error, Revision};
use kvorum_proto::mvccpb::KeyValue;
use kvorum_types::Timestamp;
use prost::Message as _;

use crate::handle::MemberHandle;
use crate::state::store::history::{RetainedChange, StoreHistory};

/// Reads the key index and the stored records. Except for [`key_history`](Self::key_history), it checks no permissions: see
/// [`MemberHandle::begin_read`]. Methods that return records may block on the disk, and stop the member if that fails.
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
    /// Number of key-value pairs read per batch. Small, because each may be large and only its start is kept.
    pub const READ_BATCH: usize = 4;

    /// Locks the key index. Writes wait until the result is dropped, so read one page of keys per call.
    #[must_use]
    pub fn index(self) -> impl Deref<Target = MvccStore> + 'a {
        self.handle.shared.store.read()
    }

    /// Returns one change of a main revision, or `None` if none is left. All its changes have the same stamp.
    ///
    /// # Errors
    /// Stops the member and returns `Stopped` if the state store cannot be read.
    pub fn any_change(self, main: i64) -> Result<Option<Record>, Error> {
        let record = StoreHistory(&self.handle.shared.store).any_change(main);
        record.map_err(|error| self.handle.storage_failed(error))
    }

    /// Returns the change at a revision, or `None` if there is none or it was compacted.
    ///
    /// # Errors
    /// Stops the member and returns `Stopped` if the state store cannot be read.
    pub fn change(self, revision: Revision) -> Result<Option<Record>, Error> {
        let record = StoreHistory(&self.handle.shared.store).any_record(revision, revision);
        record.map_err(|error| self.handle.storage_failed(error))
    }

    /// Returns the time of a main revision, or `None` if it has none or no change of it is left.
    ///
    /// # Errors
    /// Stops the member and returns `Stopped` if the state store cannot be read.
    pub fn time_of(self, main: i64) -> Result<Option<Timestamp>, Error> {
        let time = StoreHistory(&self.handle.shared.store).time_of(main);
        time.map_err(|error| self.handle.storage_failed(error))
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

    /// Returns the encoded key-value pairs for a read at revision `at`. Those not in memory are read from disk without
    /// holding the store lock.
    ///
    /// # Errors
    /// Returns `Compacted` if `at` was compacted during the read. Stops the member and returns `Stopped` if the state
    /// store cannot be read.
    pub fn pairs_at(self, at: i64, revisions: &[Revision]) -> Result<Vec<Bytes>, Error> {
        let found: Vec<Option<Bytes>> = {
            let store = self.handle.shared.store.read();
            revisions.iter().map(|r| store.recent_kv(*r)).collect()
        };
        let missing: Vec<Revision> = revisions
            .iter()
            .zip(&found)
            .filter_map(|(revision, kv)| kv.is_none().then_some(*revision))
            .collect();

        let records: Arc<dyn RecordReader> = self.handle.shared.store.file().clone();
        let loaded = match missing.as_slice() {
            [] => Vec::new(),
            batch => records
                .get_many(batch, usize::MAX)
                .map_err(|error| self.handle.storage_failed(error))?,
        };
        let mut stored = loaded.into_iter();

        found
            .into_iter()
            .map(|kv| match kv {
                Some(kv) => Ok(kv),
                None => match stored.next().flatten() {
                    Some(record) => Ok(record.kv),
                    None => Err(self.missing_record(at)),
                },
            })
            .collect()
    }

    /// Returns the error for a record that a read at revision `at` did not find.
    #[must_use]
    pub fn missing_record(self, at: i64) -> Error {
        let missing = Err(ReadError::Rejected(Error::Compacted));
        self.handle
            .check_missing_record::<Error>(at, missing)
            .unwrap_or_else(|error| error)
    }

    /// Returns the size of each record in bytes; `None` for one that has since been compacted.
    ///
    /// # Errors
    /// Stops the member and returns `Stopped` if the state store cannot be read.
    pub fn record_sizes(self, revisions: &[Revision]) -> Result<Vec<Option<u64>>, Error> {
        let mut sizes = Vec::with_capacity(revisions.len());
        for batch in revisions.chunks(Self::READ_BATCH) {
            let store = self.handle.shared.store.read();
            let recent: Vec<_> = batch
                .iter()
                .map(|revision| store.recent_kv(*revision))
                .collect();
            let records = store.records().clone();
            drop(store);

            let missing: Vec<Revision> = batch
                .iter()
                .zip(&recent)
                .filter(|(_, kv)| kv.is_none())
                .map(|(revision, _)| *revision)
                .collect();
            let stored = records
                .get_many(&missing, usize::MAX)
                .map_err(|error| self.handle.storage_failed(error))?;

            let mut stored = stored.into_iter();
            for kv in recent {
                let kv = kv.or_else(|| Some(stored.next()??.kv));
                sizes.push(kv.map(|kv| kv.len() as u64));
            }
        }

        Ok(sizes)
    }

    /// Returns the latest `limit` retained changes of a key before a revision, including deletions, newest first. Returns
    /// fewer if they would take more than a sixteenth of the memory pool. Also returns `true` if there are older ones.
    ///
    /// # Errors
    /// Returns an error if the caller may not read the key or the state store has failed.
    pub fn key_history(
        self,
        caller: &AuthInfo,
        key: &[u8],
        before: i64,
        limit: usize,
    ) -> Result<(Vec<RetainedChange>, bool), Error> {
        let required = || vec![RequiredPermission::read(key, &[])];
        let permit = self.handle.begin_read(caller, required)?;
        let bytes_max = self.handle.memory().capacity_bytes() / 16;
        let versions = StoreHistory(&self.handle.shared.store)
            .versions(key, before, limit, bytes_max)
            .map_err(|error| self.handle.storage_failed(error))?;
        self.handle.finish_read(caller, permit, required)?;
        Ok(versions)
    }
}
