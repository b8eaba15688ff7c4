//! When keys changed, from the index alone. Revisions are main revisions, and a deletion is a change.

use kvorum_proto::prefix_range_end;

use super::interval::Interval;
use super::key_index::{KeyIndex, KeyRevision};
use super::key_scan::bounds;
use super::range::PAGE_KEYS;
use super::store::MvccStore;
use crate::types::Revision;

/// What the index knows about a change of a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChangeVersions {
    /// The version that it has replaced or deleted.
    pub before: Option<Revision>,
    /// The version that it has written.
    pub after: Option<Revision>,
    /// Number of the key's retained changes, up to and including this one.
    pub changes: usize,
}

impl MvccStore {
    /// Returns the versions of `key` before and after the revision `main`.
    #[must_use]
    pub fn change_versions(&self, key: &[u8], main: i64) -> ChangeVersions {
        let versions = |index: &KeyIndex| ChangeVersions {
            before: index.revision_at(main - 1),
            after: index.revision_at(main),
            changes: changes_until(index, main),
        };
        self.index.get(key).map(versions).unwrap_or_default()
    }

    /// Returns the latest retained change of `key` up to revision `at`.
    #[must_use]
    pub fn last_change(&self, key: &[u8], at: i64) -> Option<i64> {
        last_change(self.index.get(key)?, at)
    }

    /// Returns the retained change of `key` that precedes its latest one up to revision `at` by `distance` changes.
    #[must_use]
    pub fn earlier_change(&self, key: &[u8], at: i64, distance: usize) -> Option<i64> {
        let index = self.index.get(key)?;
        let position = changes_until(index, at).checked_sub(distance + 1)?;
        Some(index.change_revision(position).main)
    }

    /// Returns the latest `limit` retained changes of a key up to revision `at`, newest first.
    #[must_use]
    pub fn last_changes(&self, key: &[u8], at: i64, limit: usize) -> Vec<Revision> {
        let Some(index) = self.index.get(key) else {
            return Vec::new();
        };

        let positions = (0..changes_until(index, at)).rev().take(limit);
        positions
            .map(|position| index.change_revision(position))
            .collect()
    }

    /// Returns the last version of a key that is deleted at revision `at`, and its tombstone, if both are retained.
    #[must_use]
    pub fn last_deletion(&self, key: &[u8], at: i64) -> Option<(Revision, Revision)> {
        let index = self.index.get(key)?;
        if index.revision_at(at).is_some() {
            return None;
        }

        let version = changes_until(index, at).checked_sub(2)?;
        Some((
            index.change_revision(version),
            index.change_revision(version + 1),
        ))
    }

    /// Visits one page of the keys with `prefix`, including deleted ones, from the key `from` on. `visit` gets each key
    /// with its latest retained change up to revision `at`. Returns the start of the next page.
    pub fn visit_last_changes(
        &self,
        prefix: &[u8],
        from: &[u8],
        at: i64,
        mut visit: impl FnMut(&[u8], Option<i64>),
    ) -> Option<Vec<u8>> {
        let end = prefix_range_end(prefix);
        let bounds = bounds(prefix.max(from), end.as_deref())?;
        let mut entries = self.index.range(bounds);

        for (key, index) in entries.by_ref().take(PAGE_KEYS) {
            visit(&key.to_vec(), last_change(index, at));
        }
        entries.next().map(|(key, _)| key.to_vec())
    }

    /// Returns the changes of an interval in the revisions `from` to `to`, in order.
    ///
    /// Returns `None` if `from` is compacted, or if the interval has more than `limit` changes or a page of keys.
    #[must_use]
    pub fn changes(
        &self,
        interval: Interval<'_>,
        from: i64,
        to: i64,
        limit: usize,
    ) -> Option<Vec<KeyRevision>> {
        if from < self.compacted() {
            return None;
        }

        let mut changes = Vec::new();
        for (visited, (_, index)) in self.index.range(interval.bounds()?).enumerate() {
            let missed = index
                .changes_since(from)
                .take_while(|change| change.revision.main <= to);
            changes.extend(missed.take(limit + 1));
            if visited == PAGE_KEYS || changes.len() > limit {
                return None;
            }
        }

        changes.sort_unstable_by_key(|change| change.revision);
        Some(changes)
    }
}

fn last_change(index: &KeyIndex, at: i64) -> Option<i64> {
    let latest = index.mod_revision().main;
    if latest <= at {
        return Some(latest);
    }

    let position = changes_until(index, at).checked_sub(1)?;
    Some(index.change_revision(position).main)
}

/// Returns the number of retained changes up to revision `at`.
fn changes_until(index: &KeyIndex, at: i64) -> usize {
    // The changes before `low` are up to `at`, and those from `high` on are later.
    let (mut low, mut high) = (0, index.change_count());
    while low < high {
        let middle = low.midpoint(high);
        if index.change_revision(middle).main <= at {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    low
}
