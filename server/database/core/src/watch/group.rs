//! Synced watchers, grouped by selector and indexed by key.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::stream::WatcherKey;
use crate::mvcc::Interval;

/// Interval and options of a watcher. Watchers with equal selectors share their encoded events.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WatchSelector {
    pub(super) key: Bytes,
    pub(super) range_end: Bytes,
    pub(super) prev_kv: bool,
    pub(super) no_put: bool,
    pub(super) no_delete: bool,
}

impl WatchSelector {
    pub(super) fn interval(&self) -> Interval<'_> {
        Interval::new(&self.key, &self.range_end)
    }

    pub(super) fn accepts(&self, tombstone: bool) -> bool {
        if tombstone {
            !self.no_delete
        } else {
            !self.no_put
        }
    }
}

/// All groups of synced watchers. Single keys are looked up; intervals, of which there are usually few different ones,
/// are scanned up to the first that starts after the key.
#[derive(Debug, Default)]
pub(super) struct WatcherGroups {
    watchers: BTreeMap<WatchSelector, BTreeSet<WatcherKey>>,
    exact: BTreeMap<Bytes, BTreeSet<WatchSelector>>,
    intervals: BTreeSet<WatchSelector>,
}

impl WatcherGroups {
    pub(super) fn insert(&mut self, selector: &WatchSelector, watcher: WatcherKey) {
        let watchers = self.watchers.entry(selector.clone()).or_default();
        if watchers.is_empty() {
            if selector.range_end.is_empty() {
                self.exact
                    .entry(selector.key.clone())
                    .or_default()
                    .insert(selector.clone());
            } else {
                self.intervals.insert(selector.clone());
            }
        }

        watchers.insert(watcher);
    }

    pub(super) fn remove(&mut self, selector: &WatchSelector, watcher: WatcherKey) {
        let Some(watchers) = self.watchers.get_mut(selector) else {
            return;
        };

        watchers.remove(&watcher);
        if !watchers.is_empty() {
            return;
        }

        self.watchers.remove(selector);
        self.intervals.remove(selector);
        if let Some(group) = self.exact.get_mut(&selector.key) {
            group.remove(selector);
            if group.is_empty() {
                self.exact.remove(&selector.key);
            }
        }
    }

    /// Returns the groups that receive an event for this key.
    pub(super) fn matching<'a>(
        &'a self,
        key: &'a [u8],
        tombstone: bool,
    ) -> impl Iterator<Item = &'a WatchSelector> {
        let exact = self.exact.get(key).into_iter().flatten();
        let intervals = self
            .intervals
            .iter()
            .take_while(move |w| w.key.as_ref() <= key)
            .filter(move |w| w.interval().contains(key));
        exact.chain(intervals).filter(move |w| w.accepts(tombstone))
    }

    pub(super) fn watchers(&self, selector: &WatchSelector) -> impl Iterator<Item = WatcherKey> {
        self.watchers.get(selector).into_iter().flatten().copied()
    }
}
