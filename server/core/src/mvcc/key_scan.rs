//! Live keys under a prefix at one revision, visited in short locked sections.
//!
//! Writers wait for one section at most, so that a search or a count may visit every key of a large store.

use std::ops::Bound;

use kvorum_proto::prefix_range_end;

use super::interval::KeyBounds;
use super::range::PAGE_KEYS;
use super::store::MvccStore;
use crate::error::Error;
use crate::types::Revision;

/// Part of a locked section that skipping keys takes, in visited keys: the tree is searched from its root.
const SKIP_COST: usize = 8;

/// Key that exists at the revision of the scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LiveKey<'s> {
    /// Key.
    pub key: &'s [u8],
    /// Revision of its record.
    pub revision: Revision,
    /// Lease of the key now, 0 for none. Known only if the key was not deleted since the revision of the scan.
    pub lease: i64,
    /// Revision at which the key was created, 0 if it was deleted since the revision of the scan.
    pub create_revision: i64,
}

/// Continuation of a scan after a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanStep {
    /// With the next key.
    NextKey,
    /// With the first key that does not begin with this many bytes of the visited one.
    SkipPrefix(usize),
}

/// Scan in progress.
#[derive(Clone, Debug)]
pub struct KeyScan {
    revision: i64,
    current: i64,
    end: Option<Vec<u8>>,
    /// Start of the next section; `None` after the last key.
    from: Option<Vec<u8>>,
}

impl KeyScan {
    /// Starts a scan of the keys with `prefix`, from the key `from` on, which may be empty. A `revision` of 0 or less
    /// is the newest.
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
            from: Some(prefix.max(from).to_vec()),
        })
    }

    /// Returns the revision of the scan.
    #[must_use]
    pub const fn revision(&self) -> i64 {
        self.revision
    }

    /// Returns the newest revision at the start of the scan.
    #[must_use]
    pub const fn current(&self) -> i64 {
        self.current
    }

    /// Returns the key from which the scan continues; `None` after the last one.
    #[must_use]
    pub fn next_key(&self) -> Option<&[u8]> {
        self.from.as_deref()
    }

    /// Visits the live ones of up to `PAGE_KEYS` keys. Returns `true` if more remain.
    ///
    /// # Errors
    /// Returns `Compacted` if the revision was compacted since the start.
    pub fn page<'s>(
        &mut self,
        store: &'s MvccStore,
        mut visit: impl FnMut(LiveKey<'s>) -> ScanStep,
    ) -> Result<bool, Error> {
        if self.revision < store.compacted() {
            return Err(Error::Compacted);
        }

        let mut budget = PAGE_KEYS;
        while let Some(from) = self.from.take() {
            let Some(bounds) = bounds(&from, self.end.as_deref()) else {
                break;
            };
            for (key, index) in store.index.range::<[u8], _>(bounds) {
                if budget == 0 {
                    self.from = Some(key.to_vec());
                    return Ok(true);
                }

                budget -= 1;
                let Some(revision) = index.revision_at(self.revision) else {
                    continue;
                };

                // The same generation of the key, which may have a newer value meanwhile.
                let latest = index.latest();
                let latest = latest.filter(|it| it.create_revision <= self.revision);
                let step = visit(LiveKey {
                    key,
                    revision,
                    lease: latest.map_or(0, |it| it.lease),
                    create_revision: latest.map_or(0, |it| it.create_revision),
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

/// Returns the revision of a read that asks for `requested`, 0 or less being the newest.
///
/// # Errors
/// Returns an error if it is compacted or in the future.
pub(super) fn readable_revision(store: &MvccStore, requested: i64) -> Result<i64, Error> {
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
