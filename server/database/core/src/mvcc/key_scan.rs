//! Paged scan of the live keys under a prefix at one revision.
//!
//! The store is locked for one page at a time, so a search or count can visit every key of a large store without
//! blocking writers for long.

use std::ops::Bound;

use kvorum_proto::prefix_range_end;

use super::interval::KeyBounds;
use super::interval_set::IntervalSet;
use super::range::PAGE_KEYS;
use super::store::MvccStore;
use crate::error::Error;
use crate::types::Revision;

/// Cost of skipping a prefix, in visited keys. A skip searches the tree from its root.
const SKIP_COST: usize = 8;
/// Total length of the keys at which a page of a scan or a listing ends, in bytes. A page has at least one key.
pub const PAGE_KEY_BYTES: usize = 256 * 1024;
/// Length of a key that costs as much as one more visit. This bounds the memory of a caller that keeps a page of keys.
const KEY_BYTES_PER_VISIT: usize = PAGE_KEY_BYTES / PAGE_KEYS;

/// Key that exists at the revision of the scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LiveKey<'s> {
    /// Key, borrowed for the duration of the visit.
    pub key: &'s [u8],
    /// Revision of its record.
    pub revision: Revision,
    /// Current lease of the key. 0 if it has none, or was deleted after the scan's revision.
    pub lease: i64,
    /// Revision at which the key was created, 0 if it was deleted since the revision of the scan.
    pub create_revision: i64,
}

/// How a scan continues after a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanStep {
    /// Continue with the next key.
    NextKey,
    /// Skip all keys that share this many leading bytes with the visited key.
    SkipPrefix(usize),
}

/// Scan in progress.
#[derive(Clone, Debug)]
pub struct KeyScan {
    revision: i64,
    current: i64,
    end: Option<Vec<u8>>,
    scope: IntervalSet,
    /// Start of the next page; `None` after the last key.
    from: Option<Vec<u8>>,
}

impl KeyScan {
    /// Starts a scan of the keys with `prefix` at the key `from`, which may be empty. A `revision` of 0 or less means
    /// the latest.
    ///
    /// # Errors
    /// Returns an error if the revision is compacted or in the future.
    pub fn new(
        store: &MvccStore,
        prefix: &[u8],
        from: &[u8],
        revision: i64,
    ) -> Result<Self, Error> {
        Ok(Self {
            revision: readable_revision(store, revision)?,
            current: store.current(),
            end: prefix_range_end(prefix),
            scope: IntervalSet::all(),
            from: Some(prefix.max(from).to_vec()),
        })
    }

    /// Skips the keys outside `scope`.
    #[must_use]
    pub fn within(self, scope: IntervalSet) -> Self {
        Self { scope, ..self }
    }

    /// Returns the revision of the scan.
    #[must_use]
    pub const fn revision(&self) -> i64 {
        self.revision
    }

    /// Returns the latest revision at the start of the scan.
    #[must_use]
    pub const fn current(&self) -> i64 {
        self.current
    }

    /// Returns the key from which the scan continues; `None` after the last one.
    #[must_use]
    pub fn next_key(&self) -> Option<&[u8]> {
        self.from.as_deref()
    }

    /// Scans up to `PAGE_KEYS` keys and calls `visit` for the live ones. Returns `true` if more remain.
    ///
    /// # Errors
    /// Returns `Compacted` if the revision was compacted since the start.
    pub fn page(
        &mut self,
        store: &MvccStore,
        mut visit: impl FnMut(LiveKey<'_>) -> ScanStep,
    ) -> Result<bool, Error> {
        if self.revision < store.compacted() {
            return Err(Error::Compacted);
        }

        let mut budget = PAGE_KEYS;
        while let Some(from) = self.from.take() {
            let Some((start, end)) = self.scope.parts(&from, self.end.as_deref()).next() else {
                break;
            };
            let Some(bounds) = bounds(start, end) else {
                break;
            };

            self.from = end.map(<[u8]>::to_vec);
            for (key, index) in store.index.range(bounds) {
                if budget == 0 {
                    self.from = Some(key.to_vec());
                    return Ok(true);
                }

                budget -= 1;
                let Some(revision) = index.revision_at(self.revision) else {
                    continue;
                };

                // Use the index metadata only if it belongs to the same generation. The value may have changed since.
                let latest = index
                    .latest()
                    .filter(|latest| latest.create_revision <= self.revision);
                let key = key.to_vec();
                budget = budget.saturating_sub(key.len() / KEY_BYTES_PER_VISIT);
                let step = visit(LiveKey {
                    key: &key,
                    revision,
                    lease: latest.map_or(0, |latest| latest.lease),
                    create_revision: latest.map_or(0, |latest| latest.create_revision),
                });
                if let ScanStep::SkipPrefix(len) = step {
                    budget = budget.saturating_sub(SKIP_COST);
                    self.from = key.get(..len).and_then(prefix_range_end);
                    break;
                }
            }
        }

        Ok(false)
    }
}

/// Returns the start of a page whose first entry is `key`, and that follows the entry `previous`. That is `key`, but a
/// long one is cut off where it differs from `previous`, because a cursor has to fit into a URL.
#[must_use]
pub fn cursor_between(previous: &[u8], key: &[u8]) -> Vec<u8> {
    let pairs = previous.iter().zip(key);
    let common_bytes = pairs.take_while(|(left, right)| left == right).count();
    let bytes = KEY_BYTES_PER_VISIT.max(common_bytes + 1);
    key.get(..bytes).unwrap_or(key).to_vec()
}

/// Resolves the revision of a read. 0 or less means the latest.
///
/// # Errors
/// Returns an error if it is compacted or in the future.
pub fn readable_revision(store: &MvccStore, requested: i64) -> Result<i64, Error> {
    match requested {
        ..=0 => Ok(store.current()),
        future if future > store.current() => Err(Error::FutureRevision),
        old if old < store.compacted() => Err(Error::Compacted),
        readable => Ok(readable),
    }
}

/// Returns the bounds of `[from, end)`, or `None` if it is empty, for which the map would panic.
pub(super) fn bounds<'a>(from: &'a [u8], end: Option<&'a [u8]>) -> Option<KeyBounds<'a>> {
    match end {
        None => Some((Bound::Included(from), Bound::Unbounded)),
        Some(end) if from < end => Some((Bound::Included(from), Bound::Excluded(end))),
        Some(_) => None,
    }
}
