//! Cache of the records that clients have read from the state store. It uses memory that the pool has to spare.
//!
//! The record at a revision never changes, and the key index decides which revisions a read sees, so neither writes nor
//! compactions invalidate anything.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use foldhash::HashMap;
use kvorum_core::Revision;
use kvorum_core::backend::{BackendError, Record, RecordReader, read_up_to};
use kvorum_core::mvcc::encoding::{ARENA_BYTES, SHARED_PAIR_BYTES_MAX};
use kvorum_host::rw_lock::RwLock;

/// Memory of an entry in the map and in the queue, which are less than half full after they have grown.
const ENTRY_BYTES: usize =
    (size_of::<(Revision, Bytes)>() + size_of::<(Revision, usize)>()) * 9 / 4;
/// A full cache admits one of this many records. Otherwise a repeated listing that does not fit would evict each record
/// before it reads it again.
const ADMISSION_INTERVAL: usize = 16;

/// Reader that caches lookups by revision. Scans bypass it. It serves reads of values, so it does not keep the stamps.
pub(crate) struct ReadCache {
    source: Arc<dyn RecordReader>,
    entries: RwLock<Entries>,
}

#[derive(Default)]
struct Entries {
    pairs: HashMap<Revision, Bytes>,
    /// Revision and memory of each entry, oldest first. Evicting in this order frees whole buffers.
    queue: VecDeque<(Revision, usize)>,
    arena: BytesMut,
    bytes: usize,
    bytes_max: usize,
    offered_while_full: usize,
}

impl std::fmt::Debug for ReadCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReadCache").finish_non_exhaustive()
    }
}

impl ReadCache {
    pub(crate) fn new(source: Arc<dyn RecordReader>, bytes_max: usize) -> Arc<Self> {
        let entries = RwLock::new(Entries {
            bytes_max,
            ..Entries::default()
        });
        Arc::new(Self { source, entries })
    }

    /// Changes the size of the cache, and evicts what no longer fits.
    pub(crate) fn resize(&self, bytes_max: usize) {
        let mut entries = self.entries.write();
        entries.bytes_max = bytes_max;
        entries.evict();

        let capacity = 2 * entries.queue.len();
        entries.pairs.shrink_to(capacity);
        entries.queue.shrink_to(capacity);
    }
}

impl Entries {
    fn get(&self, revision: Revision) -> Option<Record> {
        let kv = self.pairs.get(&revision)?.clone();
        Some(Record {
            revision,
            tombstone: false,
            kv,
            stamp: Bytes::new(),
        })
    }

    fn offer(&mut self, record: &Record) {
        let len = record.kv.len();
        let mut bytes = len + ENTRY_BYTES;
        if self.bytes + bytes > self.bytes_max {
            self.offered_while_full = (self.offered_while_full + 1) % ADMISSION_INTERVAL;
            if self.offered_while_full != 0 || bytes > self.bytes_max {
                return;
            }
        }
        if record.tombstone || self.pairs.contains_key(&record.revision) {
            return;
        }

        // The allocator would round each pair up by as much as a quarter, so small ones share buffers.
        let kv = if len > SHARED_PAIR_BYTES_MAX {
            bytes += len / 4;
            record.kv.clone()
        } else {
            if self.arena.capacity() < len {
                bytes += self.arena.capacity();
                self.arena = BytesMut::with_capacity(ARENA_BYTES);
            }
            self.arena.extend_from_slice(&record.kv);
            self.arena.split().freeze()
        };

        self.pairs.insert(record.revision, kv);
        self.queue.push_back((record.revision, bytes));
        self.bytes += bytes;
        self.evict();
    }

    fn evict(&mut self) {
        while self.bytes > self.bytes_max
            && let Some((revision, bytes)) = self.queue.pop_front()
        {
            self.pairs.remove(&revision);
            self.bytes -= bytes;
        }
    }
}

impl RecordReader for ReadCache {
    fn get(&self, revision: Revision) -> Result<Option<Record>, BackendError> {
        if let Some(record) = self.entries.read().get(revision) {
            return Ok(Some(record));
        }

        let record = self.source.get(revision)?;
        Ok(record.inspect(|record| self.entries.write().offer(record)))
    }

    fn get_many(
        &self,
        revisions: &[Revision],
        bytes_max: usize,
    ) -> Result<Vec<Option<Record>>, BackendError> {
        let entries = self.entries.read();
        let cached = |revision| Ok::<_, BackendError>(entries.get(revision));
        let mut records = read_up_to(revisions, bytes_max, cached)?;
        drop(entries);

        let missing: Vec<Revision> = revisions
            .iter()
            .zip(&records)
            .filter(|(_, record)| record.is_none())
            .map(|(revision, _)| *revision)
            .collect();
        if missing.is_empty() {
            return Ok(records);
        }

        // No lock is held while the disk is read.
        let loaded = self.source.get_many(&missing, bytes_max)?;
        let mut gaps = (0..records.len()).filter(|index| records[*index].is_none());
        if let Some(first_unread) = gaps.nth(loaded.len()) {
            records.truncate(first_unread);
        }

        let mut entries = self.entries.write();
        for (slot, record) in records.iter_mut().filter(|slot| slot.is_none()).zip(loaded) {
            *slot = record.inspect(|record| entries.offer(record));
        }
        Ok(records)
    }

    fn scan(
        &self,
        from: Revision,
        to: Revision,
        limit: usize,
    ) -> Result<Vec<Record>, BackendError> {
        self.source.scan(from, to, limit)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    const HUNDRED_RECORDS: usize = 100 * (8 + ENTRY_BYTES);

    /// Has a record at every positive revision, and counts lookups.
    #[derive(Default)]
    struct Source(AtomicUsize);

    impl RecordReader for Source {
        fn get(&self, revision: Revision) -> Result<Option<Record>, BackendError> {
            self.0.fetch_add(1, Ordering::Relaxed);
            let kv = Bytes::copy_from_slice(&revision.main.to_be_bytes());
            Ok((revision.main > 0).then_some(Record {
                revision,
                tombstone: false,
                kv,
                stamp: Bytes::new(),
            }))
        }

        fn scan(&self, _: Revision, _: Revision, _: usize) -> Result<Vec<Record>, BackendError> {
            Ok(Vec::new())
        }
    }

    /// Returns a cache, and a function that verifies a read and returns its misses.
    fn cache() -> (Arc<ReadCache>, impl Fn(Range<i64>) -> usize) {
        let source = Arc::new(Source::default());
        let cache = ReadCache::new(source.clone(), HUNDRED_RECORDS);
        (cache.clone(), move |range: Range<i64>| {
            let revisions: Vec<_> = range.map(Revision::first_of).collect();
            for batch in revisions.chunks(10) {
                assert_eq!(
                    cache.get_many(batch, usize::MAX).ok(),
                    Source::default().get_many(batch, usize::MAX).ok()
                );
            }
            source.0.swap(0, Ordering::Relaxed)
        })
    }

    #[test]
    fn loads_only_missing_records() {
        let (cache, misses) = cache();
        assert_eq!([misses(3..6), misses(0..9), misses(0..9)], [3, 6, 1]);

        cache.resize(0);
        assert_eq!([misses(1..50), misses(1..50)], [49, 49]);
    }

    #[test]
    fn ends_at_the_size_without_a_gap() {
        let (cache, misses) = cache();
        misses(2..3);
        misses(7..8);

        // Three records that are loaded exceed the size, and the cached one among them is returned too.
        let revisions: Vec<_> = (1..10).map(Revision::first_of).collect();
        assert_eq!(
            cache.get_many(&revisions, 20).ok(),
            Source::default().get_many(&revisions[..4], usize::MAX).ok()
        );
    }

    #[test]
    fn helps_oversized_listing_and_follows_working_set() {
        let (_, misses) = cache();
        misses(1..126);
        assert!((0..20).all(|_| (25..35).contains(&misses(1..126))));
        assert!((0..200).any(|_| misses(1000..1050) == 0));
    }
}
