//! Multi-version store: the index of all keys, the latest records, and counters.
//!
//! Writers lock it for a few commands at a time, readers for one page. Values that are not in memory are read from the
//! state store without locking it.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kvorum_proto::mvccpb::KeyValue;
use prost::Message as _;

use super::encoding::{self, KeyValueRef};
use super::interval::KeyBounds;
use super::key_counts::KeyCounts;
use super::key_index::{KeyIndex, LatestVersion, index_bytes};
use super::key_map::{Key, KeyMap};
use super::logical_size::LogicalSize;
use super::pending_metadata::PendingMetadata;
use super::recent_records::RecentRecords;
use super::stamp::{self, Cause};
use super::state_digest::{HistoryPosition, StateDigest};
use super::usage::Tally;
use crate::backend::{BackendError, MetadataWrite, Record, RecordReader};
use crate::types::{Index, LeaseId, Revision, Term};

/// Meta key of the last scheduled compact revision.
pub const META_SCHEDULED_COMPACT: &str = "scheduled_compact_revision";
/// Meta key of the compact revision up to which all removals are finished.
pub const META_FINISHED_COMPACT: &str = "finished_compact_revision";

/// Meta key of the rolling state digest.
pub const META_DIGEST: &str = "digest";
/// Meta key of the digest of a [`HistoryPosition`].
pub const META_HISTORY_DIGEST: &str = "history_digest";

/// Change of a key, for watchers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Record of the change.
    pub record: Record,
    /// Revision of the previous change, if the key existed. `prev_kv` is read from there.
    pub prev: Option<Revision>,
}

/// State after the last completely applied entry.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AppliedState {
    pub(super) index: Index,
    pub(super) term: Term,
    pub(super) current: i64,
    pub(super) digest: u64,
    pub(super) history_digest: u64,
}

/// In-memory part of the multi-version store: key index, latest records and counters.
pub struct MvccStore {
    pub(super) index: KeyMap,
    pub(super) counts: KeyCounts,
    /// Total length of the keys in the index.
    pub(super) key_bytes: usize,
    pub(crate) recent: RecentRecords,
    pub(super) records: Arc<dyn RecordReader>,
    pub(super) size: LogicalSize,
    pub(super) metadata_writes: PendingMetadata,
    current: i64,
    compact_revision: i64,
    /// The keys that exist, with their latest records.
    pub(super) live: Tally,
    applied_state: AppliedState,
    arena: BytesMut,
    /// Stamp of the changes from now on.
    pub(super) stamp: Bytes,
    stamp_arena: BytesMut,
    /// Rolling digest of all effects of entries on the store and the metadata.
    digest: StateDigest,
    /// Rolling digest of the key changes only. Unlike `digest`, it can be recomputed from the records.
    history_digest: StateDigest,
}

impl std::fmt::Debug for MvccStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store")
            .field("current", &self.current)
            .field("compact", &self.compact_revision)
            .field("keys", &self.live.keys)
            .finish_non_exhaustive()
    }
}

/// Changes of a write transaction in progress. They share one main revision, which is only used if there are any.
#[derive(Debug)]
pub struct OpenRevision {
    main: i64,
    /// Changes so far, in order.
    pub events: Vec<Event>,
}

impl OpenRevision {
    /// Returns the revision of the next change.
    pub(super) fn next(&self) -> Revision {
        let sub = u32::try_from(self.events.len()).expect("2^32 changes do not fit into memory");
        Revision {
            main: self.main,
            sub,
        }
    }
}

impl MvccStore {
    /// Creates an empty store at revision 1. `recent_bytes` limits the memory for records that are flushed.
    #[must_use]
    pub fn new(records: Arc<dyn RecordReader>, recent_bytes: usize) -> Self {
        Self {
            index: KeyMap::default(),
            counts: KeyCounts::new(&KeyMap::default()),
            key_bytes: 0,
            recent: RecentRecords::new(Revision::last_of(1), recent_bytes),
            records,
            size: LogicalSize::default(),
            metadata_writes: PendingMetadata::default(),
            current: 1,
            compact_revision: -1,
            live: Tally::default(),
            applied_state: AppliedState::default(),
            arena: BytesMut::new(),
            stamp: Bytes::new(),
            stamp_arena: BytesMut::new(),
            digest: StateDigest::default(),
            history_digest: StateDigest::default(),
        }
    }

    /// Returns the revision of the latest transaction; 1 for an empty store.
    #[must_use]
    pub fn current(&self) -> i64 {
        self.current
    }

    /// Returns the compact revision; −1 if the store was never compacted.
    #[must_use]
    pub fn compacted(&self) -> i64 {
        self.compact_revision
    }

    /// Returns the number of live keys.
    #[must_use]
    pub fn key_count(&self) -> u64 {
        self.live.keys as u64
    }

    /// Returns the logical size, which is independent of the size of the files.
    #[must_use]
    pub fn size(&self) -> &LogicalSize {
        &self.size
    }

    /// Estimates the memory of the key index, in bytes. Unlike the caches, it cannot be limited.
    #[must_use]
    pub fn index_bytes(&self) -> usize {
        let deleted_keys = self.index.len() - self.live.keys;
        let changes = self.size.count().saturating_sub(deleted_keys);
        index_bytes(self.index.len(), self.key_bytes, changes)
    }

    /// Estimates how much a put of a new key adds to [`Self::index_bytes`]. One of an existing key adds less.
    #[must_use]
    pub fn index_cost(key: &[u8]) -> usize {
        index_bytes(1, key.len(), 1)
    }

    /// Returns the last applied entry.
    #[must_use]
    pub fn applied(&self) -> (Index, Term) {
        (self.applied_state.index, self.applied_state.term)
    }

    /// Returns the entry whose flush contains everything visible now: the entry being applied, if some of its effects
    /// are visible already.
    #[must_use]
    pub fn visible_index(&self) -> Index {
        let in_progress = u64::from(self.current != self.applied_state.current);
        Index(self.applied_state.index.0 + in_progress)
    }

    /// Records that an entry is fully applied. Flushes stop at this point, because a partially flushed entry would be
    /// applied twice after a crash.
    ///
    /// # Panics
    /// Panics if the index or the term decreases.
    pub fn set_applied(&mut self, index: Index, term: Term) {
        let before = self.applied();
        assert!(
            index >= before.0 && term >= before.1,
            "entry {index} of term {term} is applied after {before:?}"
        );

        self.metadata_writes.complete_entry();
        self.applied_state = AppliedState {
            index,
            term,
            current: self.current,
            digest: self.digest.value(),
            history_digest: self.history_digest.value(),
        };
    }

    /// Takes the metadata writes of completely applied entries.
    pub(super) fn take_applied_state(&mut self) -> (AppliedState, Vec<MetadataWrite>) {
        (self.applied_state, self.metadata_writes.take())
    }

    /// Queues a replicated metadata write for the next flush.
    pub fn add_metadata_write(&mut self, change: MetadataWrite) {
        self.digest.add_metadata(&change);
        self.metadata_writes.push(change);
    }

    /// Queues a metadata write that is local to this member. It is excluded from the digest, which must match on all
    /// members.
    pub fn add_local_metadata_write(&mut self, change: MetadataWrite) {
        self.metadata_writes.push(change);
    }

    /// Returns the rolling digest, which is equal on all members that have applied the same entries.
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.digest.value()
    }

    /// Sets the digest after the store was restored.
    pub fn set_digest(&mut self, value: u64) {
        self.digest = StateDigest::new(value);
        self.applied_state.digest = value;
    }

    /// Returns the position after the last completely applied entry.
    #[must_use]
    pub fn history_position(&self) -> HistoryPosition {
        HistoryPosition {
            revision: self.applied_state.current,
            digest: self.applied_state.history_digest,
        }
    }

    /// Sets the digest of the history after the store was restored.
    pub fn set_history_digest(&mut self, value: u64) {
        self.history_digest = StateDigest::new(value);
        self.applied_state.history_digest = value;
    }

    /// Returns the reader for records that are not in memory.
    #[must_use]
    pub fn records(&self) -> &Arc<dyn RecordReader> {
        &self.records
    }

    /// Returns the latest version of a key.
    #[must_use]
    pub fn latest(&self, key: &[u8]) -> Option<LatestVersion> {
        self.index.get(key).and_then(KeyIndex::latest)
    }

    /// Returns `true` if a put of this value would create the key, or give it a longer value. Reads no record.
    #[must_use]
    pub fn would_grow(&self, key: &Bytes, value: &Bytes) -> bool {
        let entry = self.index.get(key);
        let Some((entry, latest)) = entry.and_then(|entry| Some((entry, entry.latest()?))) else {
            return true;
        };

        let with_value = KeyValue {
            key: key.clone(),
            create_revision: latest.create_revision,
            mod_revision: latest.revision.main,
            version: latest.version,
            value: value.clone(),
            lease: latest.lease,
        };
        with_value.encoded_len() > entry.kv_bytes()
    }

    /// Returns the revision of `key` that is visible at `at`.
    #[must_use]
    pub fn revision_at(&self, key: &[u8], at: i64) -> Option<Revision> {
        self.index.get(key).and_then(|k| k.revision_at(at))
    }

    /// Returns the entries within `bounds`, except for long runs of keys that did not exist just before the change `end`.
    pub(super) fn entries_before<'a>(
        &'a self,
        bounds: KeyBounds<'a>,
        end: Revision,
    ) -> impl Iterator<Item = (Key<'a>, &'a KeyIndex)> {
        let parts = self.counts.occupied(bounds, end);
        parts.flat_map(|part| self.index.range(part))
    }

    /// Returns the keys within `bounds` that exist now, also in the middle of a transaction.
    pub(super) fn live_entries<'a>(
        &'a self,
        bounds: KeyBounds<'a>,
    ) -> impl Iterator<Item = (Key<'a>, LatestVersion)> {
        let entries = self.entries_before(bounds, Revision::first_of(i64::MAX));
        entries.filter_map(|(key, entry)| Some((key, entry.latest()?)))
    }

    /// Returns the retained changes of a key, oldest first.
    #[must_use]
    pub fn history(&self, key: &[u8]) -> Vec<super::key_index::KeyRevision> {
        self.index
            .get(key)
            .map(|k| k.changes().collect())
            .unwrap_or_default()
    }

    /// Returns the encoded pair at `revision`, if it is in memory.
    #[must_use]
    pub fn recent_kv(&self, revision: Revision) -> Option<Bytes> {
        self.recent.get(revision).map(|r| r.kv.clone())
    }

    /// Returns the first record with `from <= revision <= to` that is in memory.
    #[must_use]
    pub fn recent_record(&self, from: Revision, to: Revision) -> Option<Record> {
        self.recent.scan(from, to, 1).next().cloned()
    }

    /// Returns the encoded pair at `revision` from memory or from the state store; `None` if it was compacted.
    ///
    /// # Errors
    /// Returns an error if the state store cannot be read or the record is corrupt.
    pub fn load(&self, revision: Revision) -> Result<Option<Bytes>, BackendError> {
        match self.recent_kv(revision) {
            Some(kv) => Ok(Some(kv)),
            None => Ok(self.records.get(revision)?.map(|r| r.kv)),
        }
    }

    /// Returns the encoded pair of a key's latest revision.
    ///
    /// # Errors
    /// Returns an error if the state store cannot be read or has lost the record. Compactions never remove the latest
    /// pair of a key.
    pub fn load_latest(&self, revision: Revision) -> Result<Bytes, BackendError> {
        self.load(revision)?.ok_or_else(|| {
            let Revision { main, sub } = revision;
            BackendError::corrupt(format!(
                "the record at revision {main}.{sub} is missing; restore this member"
            ))
        })
    }

    /// Sets the time and the user of the changes that follow. Without a time, they get no stamp.
    pub fn set_stamp(&mut self, unix_ms: Option<i64>, user: &str, cause: Cause) {
        let encode = |unix_ms| stamp::encode(&mut self.stamp_arena, unix_ms, user, cause);
        self.stamp = unix_ms.map(encode).unwrap_or_default();
    }

    /// Starts a write transaction. Has no effect until there is a change.
    #[must_use]
    pub fn begin(&self) -> OpenRevision {
        OpenRevision {
            main: self.current + 1,
            events: Vec::new(),
        }
    }

    /// Commits a transaction. The revision advances only if there was a change.
    ///
    /// # Panics
    /// Panics if another transaction was committed since this one started.
    pub fn commit(&mut self, write: &OpenRevision) {
        assert_eq!(write.main, self.current + 1, "transactions do not overlap");
        if !write.events.is_empty() {
            self.current = write.main;
        }
    }

    /// Writes a key-value pair and returns the previous version of the key. The caller has validated the request.
    pub fn put(
        &mut self,
        write: &mut OpenRevision,
        key: &[u8],
        value: &[u8],
        lease: i64,
    ) -> Option<LatestVersion> {
        let revision = write.next();
        let arena = &mut self.arena;
        let mut append = |entry: &mut KeyIndex| {
            let after = entry.put(revision, lease);
            let key_value = KeyValueRef {
                key,
                create_revision: after.create_revision,
                mod_revision: revision.main,
                version: after.version,
                value,
                lease,
            };
            let kv = encoding::encode(arena, &key_value);
            entry.set_kv_bytes(kv.len());
            kv
        };

        let entries = self.index.len();
        let (before, before_bytes, kv) = if let Some(entry) = self.index.get_mut(key) {
            (entry.latest(), entry.kv_bytes(), append(entry))
        } else {
            let mut entry = KeyIndex::default();
            let kv = append(&mut entry);
            self.index.insert(key, entry);
            self.key_bytes += key.len();
            (None, 0, kv)
        };

        self.live += Tally::of_record(kv.len());
        if before.is_some() {
            self.live -= Tally::of_record(before_bytes);
        } else {
            self.live += Tally::of_key(key.len());
            let is_new_entry = self.index.len() > entries;
            self.counts
                .on_created(&self.index, key, revision.main, is_new_entry);
        }

        self.push(
            write,
            Record {
                revision,
                tombstone: false,
                kv,
                stamp: self.stamp.clone(),
            },
            before,
        );
        before
    }

    /// Deletes a key, if it exists, and returns its last version.
    pub fn delete(&mut self, write: &mut OpenRevision, key: &[u8]) -> Option<LatestVersion> {
        let revision = write.next();
        let entry = self.index.get_mut(key)?;
        let before = entry.latest()?;
        self.live -= Tally::of_key(key.len()) + Tally::of_record(entry.kv_bytes());
        entry.tombstone(revision);
        self.counts.on_deleted(key, revision.main);

        let key_value = KeyValueRef {
            key,
            create_revision: 0,
            mod_revision: revision.main,
            version: 0,
            value: &[],
            lease: 0,
        };
        let kv = encoding::encode(&mut self.arena, &key_value);
        entry.set_kv_bytes(kv.len());
        self.push(
            write,
            Record {
                revision,
                tombstone: true,
                kv,
                stamp: self.stamp.clone(),
            },
            Some(before),
        );
        Some(before)
    }

    fn push(&mut self, write: &mut OpenRevision, record: Record, before: Option<LatestVersion>) {
        // The index and the records must order the changes of a key in the same way.
        assert!(
            before.is_none_or(|b| b.revision < record.revision),
            "revisions of a key increase"
        );

        self.size.add(record.kv.len());
        self.history_digest
            .add_word(self.digest.add_record(&record));
        self.recent.push(record.clone());
        write.events.push(Event {
            record,
            prev: before.map(|b| b.revision),
        });
    }

    pub(super) fn set_compacted(&mut self, revision: i64) {
        assert!(
            (self.compact_revision..=self.current).contains(&revision),
            "compaction at {revision} is outside the history of {self:?}"
        );
        self.compact_revision = revision;
    }

    /// Sets the counters after the index was rebuilt.
    pub(super) fn restore_counters(
        &mut self,
        current: i64,
        compact: Option<i64>,
        live: Tally,
        applied: (Index, Term),
    ) {
        self.current = current;
        self.compact_revision = compact.unwrap_or(-1);
        self.live = live;
        self.set_applied(applied.0, applied.1);
        let flushed = Revision::last_of(current);
        self.recent = RecentRecords::new(flushed, self.recent.budget_bytes());
    }

    /// Returns the live keys that have a lease, with its ID.
    pub fn leased_keys(&self) -> impl Iterator<Item = (Vec<u8>, LeaseId)> {
        self.index.iter().filter_map(|(key, entry)| {
            let lease = entry.latest()?.lease;
            (lease != 0).then(|| (key.to_vec(), LeaseId(lease)))
        })
    }
}
