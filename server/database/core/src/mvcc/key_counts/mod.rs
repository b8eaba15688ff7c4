//! Number of keys in a range, without visiting each key.
//!
//! Every range response has the count of all keys in its range, so a client that pages through a prefix has the rest
//! counted again for each page. To keep that from being quadratic, the index is divided into blocks of consecutive
//! entries, and each block knows how many of its keys are live.
//!
//! A block's count also holds for past revisions, back to the last creation or deletion in it. Overwriting a key does
//! not touch its block.
//!
//! The counts also let a scan skip deleted keys. They stay in the index until a compaction, so the prefix of a queue or a
//! lock has far more of them than live keys.

use std::collections::BTreeMap;
use std::iter;
use std::ops::Bound::{Excluded, Included, Unbounded};

use super::interval::KeyBounds;
use super::key_index::KeyIndex;
use super::key_map::KeyMap;
use crate::types::Revision;

/// Number of entries above which a block is split in two.
const BLOCK_ENTRIES_MAX: usize = 512;

/// Consecutive entries of the index.
#[derive(Clone, Copy, Debug, Default)]
struct Block {
    /// Number of entries, including deleted keys that are not compacted yet.
    entries: usize,
    live: usize,
    /// No key of the block was created or deleted after this main revision.
    changed_at: i64,
}

impl Block {
    fn of(entry: &KeyIndex) -> Self {
        let latest = entry.latest();
        Self {
            entries: 1,
            live: usize::from(latest.is_some()),
            changed_at: latest.map_or(entry.mod_revision().main, |key| key.create_revision),
        }
    }

    fn plus(self, other: Self) -> Self {
        Self {
            entries: self.entries + other.entries,
            live: self.live + other.live,
            changed_at: self.changed_at.max(other.changed_at),
        }
    }
}

/// Result of counting a range, or a part of it.
#[derive(Debug, Default)]
pub(super) struct KeyCount<'a> {
    /// Keys that existed at the requested revision.
    pub(super) live: usize,
    /// Entries of the index, which a scan of the range would visit.
    pub(super) entries: usize,
    /// First key that was not counted, if the count was interrupted.
    pub(super) rest: Option<&'a [u8]>,
}

/// Counts of the key index. The store reports each change of the index that affects them.
#[derive(Debug)]
pub(super) struct KeyCounts {
    /// Blocks by their lowest possible key. The first starts at the empty key, so every key has a block.
    blocks: BTreeMap<Box<[u8]>, Block>,
}

impl KeyCounts {
    /// Counts an existing index.
    pub(super) fn new(index: &KeyMap) -> Self {
        let mut blocks = BTreeMap::new();
        let (mut start, mut block) = (Box::default(), Block::default());

        for (key, entry) in index.iter() {
            if block.entries == BLOCK_ENTRIES_MAX / 2 {
                let start = std::mem::replace(&mut start, key.to_vec().into());
                blocks.insert(start, std::mem::take(&mut block));
            }
            block = block.plus(Block::of(entry));
        }

        blocks.insert(start, block);
        Self { blocks }
    }

    fn block_of(&mut self, key: &[u8]) -> (&[u8], &mut Block) {
        let mut before = self.blocks.range_mut::<[u8], _>((Unbounded, Included(key)));
        let (start, block) = before.next_back().expect("the first block covers any key");
        (start, block)
    }

    /// Records that a key was created at `main`. `is_new_entry` is false if `index` still had its tombstone.
    pub(super) fn on_created(&mut self, index: &KeyMap, key: &[u8], main: i64, is_new_entry: bool) {
        let (start, block) = self.block_of(key);
        block.entries += usize::from(is_new_entry);
        block.live += 1;
        block.changed_at = main;
        if block.entries <= BLOCK_ENTRIES_MAX {
            return;
        }

        let entries = || index.range((Included(start), Unbounded));
        let lower = entries()
            .take(BLOCK_ENTRIES_MAX / 2)
            .fold(Block::default(), |sum, (_, entry)| {
                sum.plus(Block::of(entry))
            });
        let middle = entries()
            .nth(lower.entries)
            .map(|(key, _)| key.to_vec())
            .expect("the block has more entries");

        let upper = Block {
            entries: block.entries - lower.entries,
            live: block.live - lower.live,
            changed_at: main,
        };
        *block = lower;
        self.blocks.insert(middle.into(), upper);
    }

    /// Records that a key was deleted at `main`.
    pub(super) fn on_deleted(&mut self, key: &[u8], main: i64) {
        let (_, block) = self.block_of(key);
        block.live -= 1;
        block.changed_at = main;
    }

    /// Records that a compaction removed the entry of a deleted key.
    pub(super) fn on_removed(&mut self, key: &[u8]) {
        let mut before = self.blocks.range_mut::<[u8], _>((Unbounded, Included(key)));
        let (start, block) = before.next_back().expect("the first block covers any key");
        block.entries -= 1;

        if let Some((_, previous)) = before.next_back()
            && (block.entries == 0 || previous.entries + block.entries <= BLOCK_ENTRIES_MAX / 2)
        {
            *previous = previous.plus(*block);
            let start = start.clone();
            self.blocks.remove(&start);
        }
    }

    /// Returns the parts of `bounds` in which a key may have existed just before the change `end`, in order.
    pub(super) fn occupied<'a>(
        &'a self,
        (from, to): KeyBounds<'a>,
        end: Revision,
    ) -> impl Iterator<Item = KeyBounds<'a>> {
        let start = match from {
            Included(key) | Excluded(key) => key,
            Unbounded => &[],
        };
        let mut before = self.blocks.range::<[u8], _>((Unbounded, Included(start)));
        let mut after = self.blocks.range::<[u8], _>((Excluded(start), to));

        let mut current = before.next_back().map(|(_, block)| (from, block));
        let parts = iter::from_fn(move || {
            let (from, block) = current?;
            let next = after.next();
            current = next.map(|(start, block)| (Included(&**start), block));
            Some((
                (from, next.map_or(to, |(start, _)| Excluded(&**start))),
                block,
            ))
        });
        parts
            .filter(move |(_, block)| block.live > 0 || block.changed_at >= end.main)
            .map(|(bounds, _)| bounds)
    }

    /// Counts the keys within `bounds` that existed just before the change `end`.
    ///
    /// Blocks at the edges of the range and blocks that have changed since must be scanned. Stops at the next block
    /// after `visits_max` entries of those.
    pub(super) fn count<'a>(
        &'a self,
        index: &KeyMap,
        (from, to): KeyBounds<'_>,
        end: Revision,
        visits_max: usize,
    ) -> KeyCount<'a> {
        let mut count = KeyCount::default();
        let mut visits = 0;
        let mut scan = |count: &mut KeyCount<'_>, bounds: KeyBounds<'_>| {
            for (_, entry) in index.range(bounds) {
                count.live += usize::from(entry.revision_before(end).is_some());
                count.entries += 1;
                visits += 1;
            }
            visits
        };

        let mut blocks = self.blocks.range::<[u8], _>((from, to));
        let Some(mut current) = blocks.next() else {
            scan(&mut count, (from, to));
            return count;
        };
        scan(&mut count, (from, Excluded(&**current.0)));

        // A block is known to end within the range only if another one starts there.
        for next in blocks {
            let (start, block) = std::mem::replace(&mut current, next);
            if block.changed_at < end.main {
                count.live += block.live;
                count.entries += block.entries;
            } else if scan(&mut count, (Included(&**start), Excluded(&**next.0))) >= visits_max {
                count.rest = Some(next.0);
                return count;
            }
        }

        scan(&mut count, (Included(&**current.0), to));
        count
    }
}

#[cfg(test)]
mod tests;
