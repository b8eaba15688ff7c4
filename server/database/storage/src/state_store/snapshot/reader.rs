//! Sending side: produces chunks from a view of the store.

use std::borrow::Cow;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::types::Revision;
use redb::{Key, ReadableTable as _, ReadableTableMetadata as _, TableDefinition, Value};

use super::chunk::{ChunkKind, ChunkWriter, chain};
use super::header::{RowCounts, SnapshotHeader};
use super::{CHUNK_BYTES, DIGEST_LEN, Digest, META_CONF_STATE};
use crate::error::StorageError;
use crate::state_store::panic_context::RedbCallGuard;
use crate::state_store::read_guard::ReadTxnGuard;
use crate::state_store::tails::TailReader;
use crate::state_store::{LEASES, META, RECORDS, StateStore, codec};

/// Position at which the next chunk starts.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Position {
    Header,
    Records(Option<Revision>),
    Leases(Option<i64>),
    Meta(Option<String>),
    End,
    Done,
}

/// Source of the chunks of one snapshot. Does not block writers; the pages that they replace are kept until this is
/// dropped.
#[derive(Debug)]
pub struct SnapshotReader {
    store: Arc<StateStore>,
    txn: ReadTxnGuard,
    header: SnapshotHeader,
    position: Position,
    /// Start position of each chunk produced so far, and the digest of the chunks before it.
    checkpoints: Vec<(Position, Digest)>,
    number: usize,
    digest: Digest,
}

impl SnapshotReader {
    /// Opens a view of the last flushed state. `id` must be unique among the snapshots that a member sends.
    ///
    /// # Errors
    /// Returns an error if the disk fails, or the leases or the metadata are corrupt.
    pub fn new(store: Arc<StateStore>, id: u64) -> Result<Self, StorageError> {
        let _guard = RedbCallGuard::enter();
        let txn = store.begin_read()?;
        let restored = store.read_tables(&txn)?;
        let records = txn
            .open_table(RECORDS)
            .map_err(|e| store.redb_error("open", e.into()))?
            .len()
            .map_err(|e| store.storage_error("read", e))?;

        // Only an empty store has no configuration; a member does not start with any other that lacks it. An empty
        // configuration has no voters, so a receiver would reject the snapshot.
        let conf_state = restored.meta.iter().find(|(key, _)| key == META_CONF_STATE);
        let header = SnapshotHeader {
            id,
            index: restored.applied,
            term: restored.term,
            conf_state: conf_state.map(|(_, s)| s.clone()).unwrap_or_default(),
            counts: RowCounts {
                records,
                leases: restored.leases.len() as u64,
                meta: restored.meta.len() as u64,
            },
        };

        Ok(Self {
            store,
            txn,
            header,
            position: Position::Header,
            checkpoints: Vec::new(),
            number: 0,
            digest: [0; DIGEST_LEN],
        })
    }

    /// Returns the header of the snapshot, which is also its first chunk.
    #[must_use]
    pub fn header(&self) -> &SnapshotHeader {
        &self.header
    }

    /// Returns the number of the next chunk.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.number as u64
    }

    /// Returns the next chunk; `None` after the last one. Verifies the checksum of each row.
    ///
    /// # Errors
    /// Returns an error if the disk fails or a row is corrupt.
    pub fn next_chunk(&mut self) -> Result<Option<Bytes>, StorageError> {
        let _guard = RedbCallGuard::enter();
        let checkpoint = (self.position.clone(), self.digest);
        let chunk = loop {
            let (kind, next) = match &self.position {
                Position::Done => return Ok(None),
                Position::Header => (ChunkKind::Header, Position::Records(None)),
                Position::Records(_) => (ChunkKind::Records, Position::Leases(None)),
                Position::Leases(_) => (ChunkKind::Leases, Position::Meta(None)),
                Position::Meta(_) => (ChunkKind::Meta, Position::End),
                Position::End => (ChunkKind::End, Position::Done),
            };
            let mut out = ChunkWriter::new(self.header.id, self.number(), kind);
            let more = self.fill(&mut out)?;
            self.position = more.unwrap_or(next);
            if !out.is_empty() {
                break out.seal();
            }
        };
        if self.number == self.checkpoints.len() {
            self.checkpoints.push(checkpoint);
        }

        self.digest = chain(&self.digest, &chunk);
        self.number += 1;
        Ok(Some(chunk))
    }

    /// Resumes at an earlier chunk after a lost connection. Returns `false` if that chunk was not produced yet.
    #[must_use]
    pub fn resume(&mut self, number: u64) -> bool {
        if number == self.number() {
            return true;
        }

        let checkpoint = usize::try_from(number)
            .ok()
            .and_then(|index| self.checkpoints.get(index));
        let Some((position, digest)) = checkpoint.cloned() else {
            return false;
        };

        self.position = position;
        self.digest = digest;
        self.number = usize::try_from(number).unwrap_or(self.number);
        true
    }

    /// Fills a chunk. Returns the position in the table after it, or `None` at the end of the table.
    fn fill(&self, out: &mut ChunkWriter) -> Result<Option<Position>, StorageError> {
        match &self.position {
            Position::Header => {
                self.header.encode(&mut out.0);
                Ok(None)
            }
            Position::Records(after) => {
                let last = self.rows(RECORDS, after.as_ref(), out, |key| key)?;
                Ok(last.map(|key| Position::Records(Some(key))))
            }
            Position::Leases(after) => {
                let last = self.rows(LEASES, after.as_ref(), out, |key| key)?;
                Ok(last.map(|key| Position::Leases(Some(key))))
            }
            Position::Meta(after) => {
                let after = after.as_deref();
                let last = self.rows(META, after.as_ref(), out, str::to_owned)?;
                Ok(last.map(|key| Position::Meta(Some(key))))
            }
            Position::End => {
                self.header.counts.encode(&mut out.0);
                out.0.extend_from_slice(&self.digest);
                Ok(None)
            }
            Position::Done => Ok(None),
        }
    }

    /// Adds rows after `after` until the chunk is full. Returns the last key if there may be more.
    fn rows<K, T>(
        &self,
        table: TableDefinition<K, &'static [u8]>,
        after: Option<&K::SelfType<'_>>,
        out: &mut ChunkWriter,
        to_owned: impl Fn(K::SelfType<'_>) -> T,
    ) -> Result<Option<T>, StorageError>
    where
        K: Key + TableKey + 'static,
    {
        let store = &*self.store;
        let table = self
            .txn
            .open_table(table)
            .map_err(|e| store.redb_error("open", e.into()))?;
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let range = table
            .range((from, Bound::Unbounded))
            .map_err(|e| store.storage_error("read", e))?;
        let mut tails = TailReader::new(&self.txn);

        for row in range {
            let (key, value) = row.map_err(|e| store.storage_error("read", e))?;
            let encoded_key = K::encode(&key.value());
            let row = K::whole_row(&mut tails, &key.value(), value.value())
                .map_err(|e| store.redb_error("read", e))?;
            if codec::decode_row(&encoded_key, &row).is_none() {
                return Err(store.bad_checksum(&K::describe_row(&key.value())));
            }
            out.row(&encoded_key, &row);
            if out.len() >= CHUNK_BYTES {
                return Ok(Some(to_owned(key.value())));
            }
        }

        Ok(None)
    }
}

/// Key of a table, as encoded in checksums and chunks.
pub(super) trait TableKey: Value {
    fn encode(key: &Self::SelfType<'_>) -> Vec<u8>;
    fn describe_row(key: &Self::SelfType<'_>) -> String;

    /// Returns the whole row for a value of the table. Only records are ever split.
    fn whole_row<'r>(
        _: &mut TailReader<'_>,
        _: &Self::SelfType<'_>,
        value: &'r [u8],
    ) -> Result<Cow<'r, [u8]>, redb::Error> {
        Ok(value.into())
    }
}

impl TableKey for codec::RevisionKey {
    fn encode(key: &Revision) -> Vec<u8> {
        Self::as_bytes(key).to_vec()
    }

    fn describe_row(key: &Revision) -> String {
        format!("the record of revision {}.{}", key.main, key.sub)
    }

    fn whole_row<'r>(
        tails: &mut TailReader<'_>,
        key: &Revision,
        value: &'r [u8],
    ) -> Result<Cow<'r, [u8]>, redb::Error> {
        tails.join(*key, value)
    }
}

impl TableKey for i64 {
    fn encode(key: &i64) -> Vec<u8> {
        key.to_be_bytes().to_vec()
    }

    fn describe_row(key: &i64) -> String {
        format!("lease {key:x}")
    }
}

impl TableKey for &'static str {
    fn encode(key: &&str) -> Vec<u8> {
        key.as_bytes().to_vec()
    }

    fn describe_row(key: &&str) -> String {
        format!("meta {key:?}")
    }
}
