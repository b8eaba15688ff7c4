//! Synced watchers, grouped by selector and indexed by key.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::ops::Bound::{Included, Unbounded};

use bytes::Bytes;

use crate::backend::Record;
use crate::mvcc::Interval;
use crate::mvcc::encoding::key_of;

/// Maximum length of the prefix under which a group is filed. It limits the number of lookups for one event.
const PREFIX_BYTES_MAX: usize = 256;

/// ID of a watcher within its hub. Never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WatcherKey(pub u64);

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

    pub(super) fn selects(&self, record: &Record) -> bool {
        self.accepts(record.tombstone) && self.interval().contains(key_of(&record.kv))
    }

    /// Returns a prefix that all keys of the interval have. For a single key or a prefix, it is usually the key itself.
    fn common_prefix(&self) -> &[u8] {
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
        &self.key[..len.min(PREFIX_BYTES_MAX)]
    }
}

/// All groups of synced watchers. Each is filed under a prefix that all keys of its interval have.
///
/// An event can only match the groups that are filed under a prefix of its key. Watchers of other keys and prefixes
/// therefore add almost nothing to its cost.
#[derive(Debug, Default)]
pub(super) struct WatcherGroups {
    watchers: BTreeMap<WatchSelector, BTreeSet<WatcherKey>>,
    by_prefix: BTreeMap<Box<[u8]>, BTreeSet<WatchSelector>>,
}

impl WatcherGroups {
    pub(super) fn insert(&mut self, selector: &WatchSelector, watcher: WatcherKey) {
        let watchers = self.watchers.entry(selector.clone()).or_default();
        if watchers.is_empty() {
            let filed = self.by_prefix.entry(selector.common_prefix().into());
            filed.or_default().insert(selector.clone());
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
        let prefix = selector.common_prefix();
        if let Some(filed) = self.by_prefix.get_mut(prefix) {
            filed.remove(selector);
            if filed.is_empty() {
                self.by_prefix.remove(prefix);
            }
        }
    }

    /// Returns the groups that receive an event for this key.
    pub(super) fn matching(
        &self,
        key: &[u8],
        tombstone: bool,
    ) -> impl Iterator<Item = &WatchSelector> {
        self.candidates(key).filter(move |selector| {
            selector.interval().contains(key) && selector.accepts(tombstone)
        })
    }

    pub(super) fn watchers(&self, selector: &WatchSelector) -> impl Iterator<Item = WatcherKey> {
        self.watchers.get(selector).into_iter().flatten().copied()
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
        filed.flatten()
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
