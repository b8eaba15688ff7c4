//! The changes under a prefix, newest first.
//!
//! The index has the revisions of each key, so merging those of a small folder costs nothing for other keys, however
//! busy they are. That needs a visit of each key in the folder, so for a large folder, or for only a few revisions, the
//! records are read backward instead. Either way, the index is locked for at most one page of keys.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashSet};

use kvorum_core::backend::Record;
use kvorum_core::mvcc::encoding::key_of;
use kvorum_core::mvcc::interval_set::IntervalSet;
use kvorum_core::mvcc::{ChangeVersions, RangeScan};
use kvorum_core::{Error, Revision};
use kvorum_member::request_memory;
use kvorum_proto::etcdserverpb::RangeRequest;
use kvorum_proto::prefix_range_end;

use crate::inspect::Inspector;
use crate::inspect::record_cursor::RecordCursor;
use crate::inspect::records::Records;

/// Number of revisions up to which reading their records is cheaper than visiting a folder.
const FEW_REVISIONS: i64 = 256;
/// Maximum number of keys of a folder that is merged.
const MERGED_KEYS_MAX: usize = 100_000;

/// Change of a key.
#[derive(Clone, Debug)]
pub(super) struct Change {
    pub(super) revision: i64,
    pub(super) key: Vec<u8>,
    pub(super) versions: ChangeVersions,
    /// Its record, if that was read.
    pub(super) record: Option<Record>,
}

impl Change {
    pub(super) fn new(store: Records<'_>, revision: i64, key: Vec<u8>) -> Self {
        Self {
            versions: store.look_up(|index| index.change_versions(&key, revision)),
            revision,
            key,
            record: None,
        }
    }
}

/// Revision and key of a change. The keys of a transaction are visited in ascending order, which their records often have too.
type Queued = (i64, Reverse<Vec<u8>>);

/// Result of one step, which takes a bounded time.
pub(super) enum Step {
    Found(Change),
    /// The step has passed a change that is not selected.
    Skipped,
    End,
}

enum Order {
    /// The next change of each key.
    Merged(BinaryHeap<Queued>),
    /// The next record, and the keys to skip.
    Records(Revision, HashSet<Vec<u8>>),
}

pub(super) struct Walk<'a> {
    store: Records<'a>,
    prefix: &'a [u8],
    scope: &'a IntervalSet,
    /// The walk ends before this revision.
    floor: i64,
    order: Order,
    cursor: RecordCursor,
    /// The key that was returned last.
    latest_key: Vec<u8>,
    /// The revision of that change, if its predecessor is not in the heap yet.
    latest_revision: Option<i64>,
}

impl<'a> Walk<'a> {
    /// Starts at revision `newest`, and ends before revision `floor`.
    pub(super) fn new(
        inspector: &'a Inspector,
        prefix: &'a [u8],
        newest: i64,
        floor: i64,
    ) -> Result<Self, Error> {
        let merged =
            (newest - floor > FEW_REVISIONS).then(|| merge(inspector, prefix, newest, floor));
        let merged = merged.transpose()?.flatten();
        let records = || Order::Records(Revision::first_of(newest), HashSet::new());

        Ok(Self {
            store: inspector.store(),
            prefix,
            scope: &inspector.scope,
            floor,
            order: merged.map_or_else(records, Order::Merged),
            cursor: RecordCursor::default(),
            latest_key: Vec::new(),
            latest_revision: None,
        })
    }

    /// Returns the newest revision that may have changes left, or `None` at the end.
    pub(super) fn position(&mut self) -> Option<i64> {
        match &mut self.order {
            Order::Records(next, _) => Some(next.main).filter(|main| *main > self.floor),
            Order::Merged(heap) => {
                if let Some(revision) = self.latest_revision.take() {
                    let key = &self.latest_key;
                    let last_change = self
                        .store
                        .look_up(|index| index.last_change(key, revision - 1));
                    let earlier = last_change.filter(|earlier| *earlier > self.floor);
                    heap.extend(earlier.map(|revision| (revision, Reverse(key.clone()))));
                }
                heap.peek().map(|(revision, _)| *revision)
            }
        }
    }

    /// Takes one step. May read the disk.
    pub(super) fn step(&mut self) -> Result<Step, Error> {
        if self.position().is_none() {
            return Ok(Step::End);
        }

        let found = match &mut self.order {
            Order::Merged(heap) => heap
                .pop()
                .map(|(revision, Reverse(key))| Change::new(self.store, revision, key)),
            Order::Records(next, ignored) => {
                let revision = next.main;
                let record = self.cursor.change(self.store, *next)?;
                match record {
                    Some(_) => next.sub += 1,
                    None => *next = Revision::first_of(revision - 1),
                }

                let key = record
                    .as_ref()
                    .map(|record| key_of(&record.kv))
                    .filter(|key| key.starts_with(self.prefix) && !ignored.contains(*key))
                    .filter(|key| self.scope.contains(key))
                    .map(<[u8]>::to_vec);
                key.map(|key| Change {
                    record,
                    ..Change::new(self.store, revision, key)
                })
            }
        };

        let Some(found) = found else {
            return Ok(Step::Skipped);
        };
        self.latest_key.clone_from(&found.key);
        self.latest_revision = (found.versions.changes > 1).then_some(found.revision);
        Ok(Step::Found(found))
    }

    /// Skips the earlier changes of the key that was found last.
    pub(super) fn ignore_key(&mut self) {
        self.latest_revision = None;
        if let Order::Records(_, ignored) = &mut self.order {
            ignored.insert(self.latest_key.clone());
        }
    }
}

/// Returns the newest change of each key, or `None` if the folder has too many keys, or if they would take more than a
/// thirty-second of what the request can get.
fn merge(
    inspector: &Inspector,
    prefix: &[u8],
    newest: i64,
    floor: i64,
) -> Result<Option<BinaryHeap<Queued>>, Error> {
    if inspector.scope == IntervalSet::all() && count_keys(inspector, prefix)? > MERGED_KEYS_MAX {
        return Ok(None);
    }
    let bytes_max = request_memory::ceiling_bytes() / 32;

    let mut changes = Vec::new();
    let (mut keys, mut bytes) = (0, 0);

    let end = prefix_range_end(prefix);
    let mut next = Some(prefix.to_vec());
    while let Some(position) = next
        && let Some((from, _)) = inspector.scope.parts(&position, end.as_deref()).next()
    {
        let visit = |key: &[u8], revision: Option<i64>| {
            keys += 1;
            if let Some(revision) = revision.filter(|revision| *revision > floor)
                && inspector.scope.contains(key)
            {
                bytes += size_of::<Queued>() + key.len();
                let key = (bytes <= bytes_max).then(|| key.to_vec());
                changes.extend(key.map(|key| (revision, Reverse(key))));
            }
        };
        next = inspector
            .store()
            .index()?
            .visit_last_changes(prefix, from, newest, visit);

        if keys > MERGED_KEYS_MAX || bytes > bytes_max {
            return Ok(None);
        }
    }
    Ok(Some(changes.into()))
}

/// Returns the number of keys with a prefix, without visiting them.
fn count_keys(inspector: &Inspector, prefix: &[u8]) -> Result<usize, Error> {
    let request = RangeRequest {
        key: prefix.max(&[0]).to_vec().into(),
        range_end: prefix_range_end(prefix).unwrap_or_else(|| vec![0]).into(),
        count_only: true,
        ..RangeRequest::default()
    };

    let store = inspector.store();
    let mut scan = RangeScan::new(&*store.index()?, &request)?;
    loop {
        // If a compaction overtakes the count, the part that it has is good enough.
        if scan.page(&*store.index()?) != Ok(true) {
            return Ok(usize::try_from(scan.count()).unwrap_or(usize::MAX));
        }
    }
}
