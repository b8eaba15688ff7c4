//! Receiving side: writes chunks to a separate file.

use std::sync::Arc;

use kvorum_core::backend::StateSummary;
use kvorum_core::feature_level::{FeatureLevelState, META_FEATURE_LEVEL};
use kvorum_core::mvcc::flush::decode_meta_i64;
use kvorum_core::mvcc::store::META_SCHEDULED_COMPACT;
use kvorum_core::types::Revision;
use redb::Value as _;

use super::chunk::{Chunk, ChunkKind, RowIter, chain};
use super::header::{RowCounts, SnapshotHeader};
use super::staging::{StagedDatabase, StagingDatabase};
use super::{DIGEST_LEN, Digest, SnapshotChunkError};
use crate::byte_array::array8;
use crate::disk::Disk;
use crate::error::StorageError;
use crate::state_store::backend::{convert_error, convert_storage_error};
use crate::state_store::panic_context::RedbCallGuard;
use crate::state_store::tails::TailWriter;
use crate::state_store::{
    HEADER, HEADER_APPLIED, HEADER_BASE, HEADER_BASE_TERM, HEADER_FORMAT, HEADER_SAVED,
    HEADER_TERM, LEASES, META, RECORDS, RecordFormat, codec,
};

/// Bytes of rows per transaction of the staged file.
const COMMIT_BYTES: usize = 8 << 20;

/// Incoming snapshot. Dropping it removes the received data.
#[derive(Debug)]
pub struct SnapshotWriter {
    staging: StagingDatabase,
    header: Option<SnapshotHeader>,
    next_number: u64,
    kind: ChunkKind,
    counts: RowCounts,
    summary: StateSummary,
    /// Bytes that compression has saved in the received records.
    saved_bytes: u64,
    digest: Digest,
    /// Error after which all chunks are rejected.
    failed: Option<SnapshotChunkError>,
}

impl SnapshotWriter {
    /// Creates the file for the received data.
    ///
    /// # Errors
    /// Returns an I/O error if the file cannot be created, as on a full disk.
    pub fn new(disk: Arc<dyn Disk>) -> Result<Self, StorageError> {
        let _guard = RedbCallGuard::enter();
        Ok(Self {
            staging: StagingDatabase::new(disk)?,
            header: None,
            next_number: 0,
            kind: ChunkKind::Header,
            counts: RowCounts::default(),
            summary: StateSummary::default(),
            saved_bytes: 0,
            digest: [0; DIGEST_LEN],
            failed: None,
        })
    }

    /// Returns the header, or `None` before the first chunk.
    #[must_use]
    pub fn header(&self) -> Option<&SnapshotHeader> {
        self.header.as_ref()
    }

    /// Returns the number of the expected chunk, at which the sender resumes after a lost connection.
    #[must_use]
    pub fn next_chunk_number(&self) -> u64 {
        self.next_number
    }

    /// Returns the number of rows received so far.
    #[must_use]
    pub fn counts(&self) -> RowCounts {
        self.counts
    }

    /// Verifies and writes a chunk. Returns `true` if it was the last one, after which `finish` must be called.
    ///
    /// # Errors
    /// Returns `Chunk` if the chunk is corrupt or not the expected one; the state is unchanged. After any other error
    /// the snapshot is unusable.
    pub fn write_chunk(&mut self, bytes: &[u8]) -> Result<bool, SnapshotChunkError> {
        if let Some(failed) = &self.failed {
            return Err(failed.clone());
        }

        let _guard = RedbCallGuard::enter();
        let chunk = self.parse(bytes)?;
        let applied = self.apply(chunk);
        if let Err(failed) = &applied {
            self.failed = Some(failed.clone());
        }

        applied?;
        self.digest = chain(&self.digest, bytes);
        self.kind = chunk.kind;
        self.next_number += 1;
        Ok(self.is_complete())
    }

    /// Returns `true` if the last chunk was received.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.kind == ChunkKind::End && self.failed.is_none()
    }

    /// Completes the file durably, ready to be installed.
    ///
    /// # Errors
    /// Returns `Inconsistent` if chunks are missing, or an error if the disk fails.
    pub fn finish(mut self) -> Result<StagedDatabase, SnapshotChunkError> {
        let _guard = RedbCallGuard::enter();
        let Some(header) = self.header.clone().filter(|_| self.is_complete()) else {
            let reason = "chunks are missing";
            return Err(self
                .failed
                .take()
                .unwrap_or_else(|| SnapshotChunkError::Inconsistent(reason.into())));
        };

        self.write_header_table(&header)?;
        let mut staged = self.staging.finish()?;
        staged.complete(header, self.summary);
        Ok(staged)
    }

    fn reject(&self, reason: impl Into<String>) -> SnapshotChunkError {
        SnapshotChunkError::Chunk {
            expected: self.next_number,
            reason: reason.into(),
        }
    }

    /// Decodes a chunk and performs all checks that need no write.
    fn parse<'a>(&self, bytes: &'a [u8]) -> Result<Chunk<'a>, SnapshotChunkError> {
        let chunk = Chunk::parse(bytes).map_err(|reason| self.reject(reason))?;
        if chunk.number != self.next_number {
            return Err(self.reject(format!("received chunk {} instead", chunk.number)));
        }
        if self
            .header
            .as_ref()
            .is_some_and(|header| header.id != chunk.id)
        {
            return Err(self.reject("the chunk belongs to another snapshot"));
        }

        let follows = match chunk.kind {
            ChunkKind::Header => self.header.is_none(),
            kind => self.header.is_some() && self.kind != ChunkKind::End && kind >= self.kind,
        };
        if !follows {
            let reason = format!("{:?} cannot follow {:?}", chunk.kind, self.kind);
            return Err(self.reject(reason));
        }

        Ok(chunk)
    }

    fn apply(&mut self, chunk: Chunk<'_>) -> Result<(), SnapshotChunkError> {
        let truncated = || SnapshotChunkError::Inconsistent("truncated header".into());
        match chunk.kind {
            ChunkKind::Header => {
                let header = SnapshotHeader::decode(chunk.id, chunk.body)?;
                self.header = Some(header.ok_or_else(truncated)?);
                return Ok(());
            }
            ChunkKind::End => return self.check_end(chunk.body),
            ChunkKind::Records => self.write_records(chunk.body)?,
            ChunkKind::Leases => self.write_leases(chunk.body)?,
            ChunkKind::Meta => self.write_meta(chunk.body)?,
        }

        Ok(self.staging.count_written(chunk.body.len(), COMMIT_BYTES)?)
    }

    fn check_end(&self, mut body: &[u8]) -> Result<(), SnapshotChunkError> {
        let counts = RowCounts::decode(&mut body);
        let expected = self.header.as_ref().map(|header| header.counts);
        let reason = if counts.is_none() || body != self.digest {
            "digest mismatch"
        } else if counts != Some(self.counts) || expected != counts {
            "row count mismatch"
        } else {
            return Ok(());
        };
        Err(SnapshotChunkError::Inconsistent(reason.into()))
    }

    fn write_records(&mut self, body: &[u8]) -> Result<(), SnapshotChunkError> {
        let path = self.staging.path();
        let txn = self.staging.txn()?;
        let mut table = txn
            .open_table(RECORDS)
            .map_err(|e| convert_error(&path, "open", e.into()))?;
        let mut cursor = table
            .upper_bound_mut(std::ops::Bound::<Revision>::Unbounded)
            .map_err(|e| convert_storage_error(&path, "read", e))?;
        let mut tails = TailWriter::new(txn);
        let write_error = |e| convert_error(&path, "write", e);
        let mut count = 0;

        for row in RowIter(body) {
            let (key, value) = row.ok_or_else(|| inconsistent("truncated row"))?;
            if key.len() != codec::KEY_LEN || value.len() <= codec::RECORD_HEAD_LEN {
                return Err(inconsistent("truncated record"));
            }

            let revision = codec::RevisionKey::from_bytes(key);
            let verified = codec::RecordRow::verify(revision, value);
            let Some(row) = verified.filter(|row| row.kv().is_some()) else {
                return Err(inconsistent("row checksum mismatch, or malformed record"));
            };

            self.saved_bytes += row.saved_bytes();
            self.summary.revision = self.summary.revision.max(revision.main);
            let head = tails.split(revision, value).map_err(write_error)?;
            cursor.insert_before(revision, head).map_err(|e| match e {
                redb::CursorError::Storage(e) => convert_storage_error(&path, "write", e).into(),
                _ => inconsistent("records are out of order"),
            })?;
            count += 1;
        }

        cursor
            .close()
            .map_err(|e| convert_storage_error(&path, "write", e))?;
        tails.flush().map_err(write_error)?;
        drop(table);
        self.counts.records += count;
        Ok(())
    }

    fn write_leases(&mut self, body: &[u8]) -> Result<(), SnapshotChunkError> {
        let path = self.staging.path();
        let txn = self.staging.txn()?;
        let mut table = txn
            .open_table(LEASES)
            .map_err(|e| convert_error(&path, "open", e.into()))?;
        let mut count = 0;

        for row in RowIter(body) {
            let CheckedRow { key, value, .. } = check_row(row)?;
            if key.len() != size_of::<i64>() {
                return Err(inconsistent("truncated lease"));
            }

            let id = i64::from_be_bytes(array8(key));
            let old = table
                .insert(id, value)
                .map_err(|e| convert_storage_error(&path, "write", e))?;
            if old.is_some() {
                return Err(inconsistent("duplicate lease"));
            }

            count += 1;
        }

        drop(table);
        self.counts.leases += count;
        Ok(())
    }

    fn write_meta(&mut self, body: &[u8]) -> Result<(), SnapshotChunkError> {
        let path = self.staging.path();
        let txn = self.staging.txn()?;
        let mut table = txn
            .open_table(META)
            .map_err(|e| convert_error(&path, "open", e.into()))?;
        let mut count = 0;

        for row in RowIter(body) {
            let CheckedRow {
                key,
                value,
                content,
            } = check_row(row)?;
            let name =
                str::from_utf8(key).map_err(|_| inconsistent("metadata key is not UTF-8"))?;
            summarize_row(&mut self.summary, name, content);

            let old = table
                .insert(name, value)
                .map_err(|e| convert_storage_error(&path, "write", e))?;
            if old.is_some() {
                return Err(inconsistent("duplicate metadata key"));
            }

            count += 1;
        }

        drop(table);
        self.counts.meta += count;
        Ok(())
    }

    /// Sets the format, the applied index, and the base to which the receiver's log must be reset.
    fn write_header_table(&mut self, header: &SnapshotHeader) -> Result<(), SnapshotChunkError> {
        let path = self.staging.path();
        let txn = self.staging.txn()?;
        let mut table = txn
            .open_table(HEADER)
            .map_err(|e| convert_error(&path, "open", e.into()))?;
        let index = header.index.0;
        let term = header.term.0;
        let format = RecordFormat::at(self.summary.feature_level);

        let values = [
            (HEADER_FORMAT, format as u64),
            (HEADER_APPLIED, index),
            (HEADER_TERM, term),
            (HEADER_BASE, index),
            (HEADER_BASE_TERM, term),
        ];
        let saved = (self.saved_bytes > 0).then_some((HEADER_SAVED, self.saved_bytes));
        for (name, value) in values.into_iter().chain(saved) {
            table
                .insert(name, codec::encode_header_field(name, value).as_slice())
                .map_err(|e| convert_storage_error(&path, "write", e))?;
        }

        Ok(())
    }
}

/// Row whose checksum matches.
struct CheckedRow<'a> {
    key: &'a [u8],
    /// Value as it is stored, with its checksum.
    value: &'a [u8],
    /// Value without its checksum.
    content: &'a [u8],
}

/// Returns the row if it is complete and its checksum matches.
fn check_row<'a>(row: Option<(&'a [u8], &'a [u8])>) -> Result<CheckedRow<'a>, SnapshotChunkError> {
    let (key, value) = row.ok_or_else(|| inconsistent("truncated row"))?;
    let content =
        codec::decode_row(key, value).ok_or_else(|| inconsistent("row checksum mismatch"))?;
    Ok(CheckedRow {
        key,
        value,
        content,
    })
}

fn inconsistent(reason: &str) -> SnapshotChunkError {
    SnapshotChunkError::Inconsistent(reason.into())
}

fn summarize_row(summary: &mut StateSummary, name: &str, row: &[u8]) {
    if name == META_FEATURE_LEVEL {
        summary.feature_level = FeatureLevelState::decode(row).level;
    } else if name == META_SCHEDULED_COMPACT
        && let Some(compacted) = decode_meta_i64(row)
    {
        // After a restore with a revision bump, no record has the current revision.
        summary.revision = summary.revision.max(compacted);
    }
}
