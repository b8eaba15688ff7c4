//! The changes under a prefix, newest first.
//!
//! The index has the revisions of each key, so merging those of a small folder costs nothing for other keys, however
//! busy they are. That needs a visit of each key in the folder, so for a large folder, or for only a few revisions, the
//! records are read backward instead. Either way, the index is locked for at most one page of keys.

use std::collections::{BinaryHeap, HashSet};

use kvorum_core::mvcc::encoding::key_of;
use kvorum_core::mvcc::interval_set::IntervalSet;
use kvorum_core::{Error, Revision};
use kvorum_member::{StoreReader, request_memory};
use kvorum_proto::prefix_range_end;

use crate::inspect::Inspector;

/// Number of revisions up to which reading their records is cheaper than visiting a folder.
const FEW_REVISIONS: i64 = 256;
/// Maximum number of keys of a folder that is merged.
const MERGED_KEYS_MAX: usize = 100_000;

/// Change of a key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Change {
    pub(super) revision: i64,
    pub(super) key: Vec<u8>,
}

/// Result of one step, which takes a bounded time.
pub(super) enum Step {
    Found(Change),
    /// The step has passed a change that is not selected.
    Skipped,
    End,
}

enum Order {
    /// The next change of each key.
    Merged(BinaryHeap<Change>),
    /// The next record, and the keys to skip.
    Records(Revision, HashSet<Vec<u8>>),
}

pub(super) struct Walk<'a> {
    store: StoreReader<'a>,
    prefix: &'a [u8],
    scope: &'a IntervalSet,
    /// The walk ends before this revision.
    floor: i64,
    order: Order,
    /// The change that was returned last. Its predecessor is not in the heap yet.
    latest: Option<Change>,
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
            latest: None,
        })
    }

    /// Returns the newest revision that may have changes left, or `None` at the end.
    pub(super) fn position(&mut self) -> Option<i64> {
        match &mut self.order {
            Order::Records(next, _) => Some(next.main).filter(|main| *main > self.floor),
            Order::Merged(heap) => {
                if let Some(Change { revision, key }) = self.latest.take() {
                    let last_change = self
                        .store
                        .look_up(|index| index.last_change(&key, revision - 1));
                    let earlier = last_change.filter(|earlier| *earlier > self.floor);
                    heap.extend(earlier.map(|revision| Change { revision, key }));
                }
                heap.peek().map(|next| next.revision)
            }
        }
    }

    /// Takes one step. May read the disk.
    pub(super) fn step(&mut self) -> Result<Step, Error> {
        if self.position().is_none() {
            return Ok(Step::End);
        }

        let found = match &mut self.order {
            Order::Merged(heap) => heap.pop(),
            Order::Records(next, ignored) => {
                let revision = next.main;
                let record = self.store.change(*next)?;
                match record {
                    Some(_) => next.sub += 1,
                    None => *next = Revision::first_of(revision - 1),
                }

                let key = record
                    .as_ref()
                    .map(|record| key_of(&record.kv))
                    .filter(|key| key.starts_with(self.prefix) && !ignored.contains(*key))
                    .filter(|key| self.scope.contains(key));
                key.map(|key| Change {
                    revision,
                    key: key.to_vec(),
                })
            }
        };

        self.latest.clone_from(&found);
        Ok(found.map_or(Step::Skipped, Step::Found))
    }

    /// Skips the earlier changes of the key that was found last.
    pub(super) fn ignore_key(&mut self) {
        let latest = self.latest.take();
        if let Order::Records(_, ignored) = &mut self.order {
            ignored.extend(latest.map(|change| change.key));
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
) -> Result<Option<BinaryHeap<Change>>, Error> {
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
                bytes += size_of::<Change>() + key.len();
                let key = (bytes <= bytes_max).then(|| key.to_vec());
                changes.extend(key.map(|key| Change { revision, key }));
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
