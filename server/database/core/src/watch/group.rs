//! Watchers, grouped by selector and indexed by key.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::ops::Bound::{Included, Unbounded};

use bytes::Bytes;

use super::stream::WatcherKey;
use crate::backend::Record;
use crate::mvcc::Interval;
use crate::mvcc::encoding::key_of;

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

    /// Returns a prefix that all keys of the interval have. For a single key or a prefix watch, that is the key itself.
    fn common_prefix(&self) -> Bytes {
        let len = match self.interval() {
            Interval::Key(key) => key.len(),
            Interval::FromKey(_) => 0,
            Interval::Range(start, end) => {
                // The end is excluded, so `ab` to `ac` has only keys that start with `ab`.
                let len = common_len(start, end);
                let successor = start.get(len).and_then(|byte| byte.checked_add(1));
                len + usize::from(successor.is_some_and(|byte| end[len..] == [byte]))
            }
        };
        self.key.slice(..len)
    }
}

/// Watchers by their selector.
type Groups = BTreeMap<WatchSelector, BTreeSet<WatcherKey>>;

/// Groups of watchers, filed under the prefix that all keys of their interval have.
///
/// An event can only match the groups that are filed under a prefix of its key. Watchers of other keys and prefixes
/// therefore add almost nothing to its cost.
#[derive(Debug, Default)]
pub(super) struct WatcherGroups {
    by_prefix: BTreeMap<Bytes, Groups>,
}

impl WatcherGroups {
    pub(super) fn insert(&mut self, selector: &WatchSelector, watcher: WatcherKey) {
        let groups = self.by_prefix.entry(selector.common_prefix()).or_default();
        groups.entry(selector.clone()).or_default().insert(watcher);
    }

    pub(super) fn remove(&mut self, selector: &WatchSelector, watcher: WatcherKey) {
        let prefix = selector.common_prefix();
        let Some(groups) = self.by_prefix.get_mut(&prefix) else {
            return;
        };

        if let Some(watchers) = groups.get_mut(selector) {
            watchers.remove(&watcher);
            if watchers.is_empty() {
                groups.remove(selector);
            }
        }
        if groups.is_empty() {
            self.by_prefix.remove(&prefix);
        }
    }

    pub(super) fn watchers(&self, selector: &WatchSelector) -> impl Iterator<Item = WatcherKey> {
        let groups = self.by_prefix.get(&selector.common_prefix());
        let watchers = groups.and_then(|groups| groups.get(selector));
        watchers.into_iter().flatten().copied()
    }

    /// Returns the changes that each group receives, in their given order. Groups without any are left out.
    pub(super) fn distribute<'c, Change>(
        &self,
        changes: impl IntoIterator<Item = &'c Change>,
        record_of: impl Fn(&Change) -> &Record,
    ) -> BTreeMap<WatchSelector, Vec<&'c Change>> {
        let mut received: BTreeMap<WatchSelector, Vec<&Change>> = BTreeMap::new();
        for change in changes {
            let record = record_of(change);
            let key = key_of(&record.kv);

            for selector in self.candidates(key) {
                if !selector.interval().contains(key) || !selector.accepts(record.tombstone) {
                    continue;
                }
                match received.get_mut(selector) {
                    Some(changes) => changes.push(change),
                    None => drop(received.insert(selector.clone(), vec![change])),
                }
            }
        }

        received
    }

    /// Returns the groups that are filed under any prefix of `key`.
    fn candidates(&self, key: &[u8]) -> impl Iterator<Item = &WatchSelector> {
        // A filed prefix of `rest` is at most the last entry up to `rest`, so it is also a prefix of that entry. Each
        // step can therefore cut `rest` to what the two have in common.
        let mut next = Some(key);
        let filed = iter::from_fn(move || {
            loop {
                let rest = next?;
                let mut up_to_rest = self.by_prefix.range::<[u8], _>((Unbounded, Included(rest)));
                let (prefix, groups) = up_to_rest.next_back()?;

                let common = &rest[..common_len(prefix, rest)];
                if common.len() == prefix.len() {
                    next = common.split_last().map(|(_, shorter)| shorter);
                    return Some(groups);
                }
                next = Some(common);
            }
        });
        filed.flat_map(Groups::keys)
    }
}

/// Returns the length of the longest common prefix.
fn common_len(a: &[u8], b: &[u8]) -> usize {
    iter::zip(a, b).take_while(|(a, b)| a == b).count()
}

#[cfg(test)]
mod tests {
    use kvorum_proto::prefix_range_end;

    use super::*;

    #[test]
    fn event_is_not_compared_with_watchers_of_other_keys() {
        let mut groups = WatcherGroups::default();
        let mut watch = |key: String, range_end: Vec<u8>| {
            let selector = WatchSelector {
                key: key.into(),
                range_end: range_end.into(),
                prev_kv: false,
                no_put: false,
                no_delete: false,
            };
            groups.insert(&selector, WatcherKey(0));
        };

        watch("/".to_owned(), b"0".to_vec());
        for device in 0..10_000 {
            let prefix = format!("/devices/{device:04}");
            let end = prefix_range_end(prefix.as_bytes()).expect("it has an end");
            watch(format!("{prefix}/state"), Vec::new());
            watch(prefix, end);
        }

        let candidates = groups.candidates(b"/devices/9998/state");
        let keys = Vec::from_iter(candidates.map(|selector| selector.key.clone()));
        assert_eq!(keys, ["/devices/9998/state", "/devices/9998", "/"]);
    }
}
