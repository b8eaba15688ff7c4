//! Interface between the state machine and the state store.

use bytes::Bytes;

use crate::types::{FeatureLevel, Index, LeaseId, Revision, Term};

/// Change of a key as stored. Reads, watches and the revision table all work on records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Revision of the change.
    pub revision: Revision,
    /// True for a delete; `kv` then holds only the key and `mod_revision`.
    pub tombstone: bool,
    /// Encoded `mvccpb.KeyValue` in canonical form: fields in number order, zero fields omitted.
    pub kv: Bytes,
    /// Encoded time and user of the change (see [`crate::mvcc::stamp`]); empty for imported data.
    pub stamp: Bytes,
}

impl Record {
    /// Returns the length of the pair and the stamp, in bytes.
    #[must_use]
    pub fn stored_len(&self) -> usize {
        self.kv.len() + self.stamp.len()
    }
}

/// Returns an upper bound on the disk space, in bytes, that a record takes in the state store, given the size of its
/// encoded key-value pair.
///
/// Small records share pages, which are at least half full. A large record gets a page whose size is a power of two,
/// and may leave the preceding page nearly empty.
#[must_use]
pub const fn stored_bytes_max(kv_bytes: usize) -> usize {
    const PAGE_BYTES: usize = 4096;
    /// Revision, checksum and offsets.
    const HEADER_BYTES: usize = 32;
    /// Entries for two pages in their parent pages.
    const PARENT_BYTES: usize = 256;
    match kv_bytes + HEADER_BYTES {
        small if small <= PAGE_BYTES / 2 => 2 * small,
        large => large.next_power_of_two() + PAGE_BYTES + PARENT_BYTES,
    }
}

/// Estimates the memory that it takes to delete `keys` with a total length of `key_bytes` in one revision, in bytes.
#[must_use]
pub const fn deletion_bytes(keys: usize, key_bytes: usize) -> usize {
    /// Memory for a deleted key besides copies of the key. Its record and its event take 200 bytes until the next flush. The
    /// rest is for watchers and backups, which read a revision as a whole.
    const DELETION_BYTES: usize = 288;
    /// Number of copies of a deleted key: in its record, in the responses to a few watchers, and in the steps of a backup.
    const COPIES_PER_DELETED_KEY: usize = 8;

    keys * DELETION_BYTES + key_bytes * COPIES_PER_DELETED_KEY
}

/// Kind of a [`BackendError`]. Decides what a member does next: data that is corrupt here may be intact on its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackendErrorKind {
    /// Stored data is corrupt or missing.
    Corrupt,
    /// A read or write failed, or the store no longer accepts writes.
    Io,
}

/// Failed read or write of the state store. Fatal, because applying an entry must not fail.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct BackendError {
    /// Kind of the failure.
    pub kind: BackendErrorKind,
    /// Description for the operator.
    pub message: String,
}

impl BackendError {
    /// Creates an error for corrupt or missing data.
    #[must_use]
    pub fn corrupt(message: impl Into<String>) -> Self {
        Self {
            kind: BackendErrorKind::Corrupt,
            message: message.into(),
        }
    }

    /// Creates an error for a failed read or write.
    #[must_use]
    pub fn io(message: impl Into<String>) -> Self {
        Self {
            kind: BackendErrorKind::Io,
            message: message.into(),
        }
    }
}

/// Read access to the persisted records. Safe to call from many threads; every call sees all finished flushes.
pub trait RecordReader: Send + Sync {
    /// Returns the record at `revision`, or `None` if it was not flushed yet or was compacted.
    ///
    /// # Errors
    /// Returns an error if the read fails or the record's checksum does not match.
    fn get(&self, revision: Revision) -> Result<Option<Record>, BackendError>;

    /// Returns the records at `revisions`, in that order. May end early, after the record with which their key-value
    /// pairs exceed `bytes_max`.
    ///
    /// # Errors
    /// Returns the same errors as `get`.
    fn get_many(
        &self,
        revisions: &[Revision],
        bytes_max: usize,
    ) -> Result<Vec<Option<Record>>, BackendError> {
        read_up_to(revisions, bytes_max, |revision| self.get(revision))
    }

    /// Returns up to `limit` records with `from <= revision <= to`, in order. May end earlier, as [`ScanSize`] says.
    ///
    /// # Errors
    /// Returns the same errors as `get`.
    fn scan(&self, from: Revision, to: Revision, limit: usize)
    -> Result<Vec<Record>, BackendError>;
}

/// Limits a scan by bytes. A limit on the number of records alone would suit small records, but load gigabytes of large
/// ones.
#[derive(Debug, Default)]
pub struct ScanSize {
    bytes: usize,
    main: i64,
}

impl ScanSize {
    /// Size of the key-value pairs after which a scan ends with the next revision.
    const BYTES: usize = 1 << 20;

    /// Counts the next record. Returns `true` if the earlier ones are large enough and it starts a revision, or if they are
    /// twice as large. A scan ends with that record, which shows that the revisions before it are complete.
    pub fn is_last(&mut self, record: &Record) -> bool {
        let starts_revision = record.revision.main != self.main;
        let is_last = self.bytes > Self::BYTES && starts_revision || self.bytes > 2 * Self::BYTES;
        self.bytes += record.kv.len();
        self.main = record.revision.main;
        is_last
    }
}

/// Implements [`RecordReader::get_many`] with a function that reads one record.
///
/// # Errors
/// Returns the first error of `read`.
pub fn read_up_to<E>(
    revisions: &[Revision],
    bytes_max: usize,
    mut read: impl FnMut(Revision) -> Result<Option<Record>, E>,
) -> Result<Vec<Option<Record>>, E> {
    let mut records = Vec::with_capacity(revisions.len());
    let mut bytes = 0;
    for revision in revisions {
        let record = read(*revision)?;
        bytes += record.as_ref().map_or(0, |record| record.kv.len());
        records.push(record);
        if bytes > bytes_max {
            break;
        }
    }

    Ok(records)
}

/// Write to the lease or meta table, committed in the same transaction as the applied index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetadataWrite {
    /// Inserts or replaces a lease, an encoded `leasepb.Lease`.
    LeasePut(LeaseId, Bytes),
    /// Deletes a lease.
    LeaseDelete(LeaseId),
    /// Inserts or replaces a row of the meta table (compaction revisions, alarms, members, cluster version, conf state
    /// and so on).
    MetaPut(String, Bytes),
    /// Deletes a row of the meta table.
    MetaDelete(String),
}

/// Metadata of one flush, which persists all effects of the log up to `applied` in one transaction.
#[derive(Clone, Debug, Default)]
pub struct FlushMetadata {
    /// Last applied entry whose effects are part of the flush.
    pub applied: Index,
    /// Term of that entry.
    pub term: Term,
    /// Writes to the lease and meta tables since the previous flush. The last write of a row counts.
    pub writes: Vec<MetadataWrite>,
}

/// Properties of a snapshot that the receiver checks before installing it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateSummary {
    /// Revision of the store.
    pub revision: i64,
    /// Feature level of the cluster.
    pub feature_level: FeatureLevel,
}

impl Default for StateSummary {
    /// Returns the summary of an empty state.
    fn default() -> Self {
        Self {
            revision: 1,
            feature_level: FeatureLevel::BASE,
        }
    }
}

/// State read when the state store was opened, without the records.
#[derive(Clone, Debug, Default)]
pub struct RecoveredState {
    /// Last applied entry whose effects are in the store.
    pub applied: Index,
    /// Term of that entry.
    pub term: Term,
    /// Rows of the lease table.
    pub leases: Vec<(LeaseId, Bytes)>,
    /// Rows of the meta table.
    pub meta: Vec<(String, Bytes)>,
}
