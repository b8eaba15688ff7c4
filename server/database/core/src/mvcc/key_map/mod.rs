//! Sorted map from each key to its retained changes.
//!
//! A tree with one slot and one allocation per key needs about 110 bytes for a short key, and a lookup misses the CPU's
//! cache at almost every comparison. So the tree holds [blocks](block) of consecutive keys instead, which store their
//! common prefix once. A key is inserted in place if it fits into its block. Every other change rebuilds a few blocks.

mod block;

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::ops::Bound::{self, Excluded, Included, Unbounded};

pub(super) use self::block::Key;
use self::block::{BLOCK_ENTRIES, Block};
use super::interval::KeyBounds;
use super::key_index::KeyIndex;

type Entry = (Vec<u8>, KeyIndex);

/// Keys with their retained changes, in key order.
#[derive(Debug, Default)]
pub(super) struct KeyMap {
    /// Blocks by their first key.
    blocks: BTreeMap<Box<[u8]>, Block>,
    len: usize,
}

impl KeyMap {
    /// Builds a map from entries whose keys are sorted and distinct.
    pub(super) fn from_sorted<K: AsRef<[u8]>>(
        entries: impl Iterator<Item = (K, KeyIndex)>,
    ) -> Self {
        let mut map = Self::default();
        let mut entries = entries.peekable();
        while entries.peek().is_some() {
            map.add_block(&mut entries, BLOCK_ENTRIES);
        }
        map
    }

    /// Returns the number of keys, including deleted ones that are not compacted yet.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&KeyIndex> {
        let (first, block) = self.blocks_up_to(key).next()?;
        Some(&block.values[block.keys.search(first, key).ok()?])
    }

    pub(super) fn get_mut(&mut self, key: &[u8]) -> Option<&mut KeyIndex> {
        let (first, block) = self.block_mut(key)?;
        Some(&mut block.values[block.keys.search(first, key).ok()?])
    }

    /// Returns the entries within `bounds`, whose start must not be after their end.
    pub(super) fn range<'a>(
        &'a self,
        bounds: KeyBounds<'_>,
    ) -> impl DoubleEndedIterator<Item = (Key<'a>, &'a KeyIndex)> {
        let first_block = match bounds.0 {
            Included(key) | Excluded(key) => self.blocks_up_to(key).next(),
            Unbounded => None,
        };
        let start = first_block.map_or(Unbounded, |(first, _)| Included(first));

        let blocks = self.blocks.range::<[u8], _>((start, bounds.1));
        blocks.flat_map(move |(first, block)| {
            let positions = block.keys.positions(first, bounds);
            positions.map(|position| (block.keys.get(first, position), &block.values[position]))
        })
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Key<'_>, &KeyIndex)> {
        self.range((Unbounded, Unbounded))
    }

    /// Returns the entries from the key `from` on.
    pub(super) fn iter_mut_from<'a>(
        &'a mut self,
        from: &[u8],
    ) -> impl Iterator<Item = (Key<'a>, &'a mut KeyIndex)> {
        let start = self
            .blocks_up_to(from)
            .next()
            .map_or(Unbounded, |(first, _)| Included(Box::<[u8]>::from(first)));

        let blocks = self.blocks.range_mut((start, Unbounded));
        blocks.flat_map(move |(first, Block { keys, values })| {
            let positions = keys.positions(first, (Included(from), Unbounded));
            let (keys, values) = (&*keys, &mut values[positions.clone()]);
            positions
                .map(|position| keys.get(first, position))
                .zip(values)
        })
    }

    /// Adds a key.
    ///
    /// # Panics
    /// Panics if the map has the key already.
    pub(super) fn insert(&mut self, key: &[u8], value: KeyIndex) {
        if let Some((first, block)) = self.block_mut(key)
            && block.fits(first, key)
        {
            block.insert(first, key, value);
            self.len += 1;
            return;
        }

        let mut entries = self.take_blocks(key, key);
        let position = entries.binary_search_by(|(other, _)| other[..].cmp(key));
        entries.insert(position.expect_err("the key is new"), (key.into(), value));
        self.add_blocks(entries);
    }

    /// Removes sorted keys. Takes time for every key between the first and the last of them.
    pub(super) fn remove_all(&mut self, keys: &[Vec<u8>]) {
        let (Some(from), Some(to)) = (keys.first(), keys.last()) else {
            return;
        };

        let mut removed = keys.iter().peekable();
        let mut entries = self.take_blocks(from, to);
        entries.retain(|(key, _)| removed.next_if_eq(&key).is_none());
        assert!(removed.next().is_none(), "the keys are sorted and exist");
        self.add_blocks(entries);
    }

    /// Returns the blocks that start at or before `key`, the nearest one first.
    fn blocks_up_to<'a>(
        &'a self,
        key: &[u8],
    ) -> impl Iterator<Item = (&'a [u8], &'a Block)> + use<'a> {
        let blocks = self.blocks.range::<[u8], _>((Unbounded, Included(key)));
        blocks.rev().map(|(first, block)| (&**first, block))
    }

    fn block_mut(&mut self, key: &[u8]) -> Option<(&[u8], &mut Block)> {
        let mut blocks = self.blocks.range_mut::<[u8], _>((Unbounded, Included(key)));
        blocks.next_back().map(|(first, block)| (&**first, block))
    }

    /// Removes the blocks of the keys `from..=to` and returns their entries. It includes one more block on each side,
    /// so that the few entries that a removal may leave can join others.
    fn take_blocks(&mut self, from: &[u8], to: &[u8]) -> Vec<Entry> {
        let bound = |first: Option<&[u8]>| -> Bound<Box<[u8]>> {
            first.map_or(Unbounded, |first| Included(first.into()))
        };
        let start = bound(self.blocks_up_to(from).nth(1).map(|(first, _)| first));
        let mut after = self.blocks.range::<[u8], _>((Excluded(to), Unbounded));
        let end = bound(after.next().map(|(first, _)| &**first));

        let mut entries = Vec::new();
        for (first, Block { keys, values }) in self.blocks.extract_if((start, end), |_, _| true) {
            let keys = (0..).map(|position| keys.get(&first, position).to_vec());
            entries.extend(
                values
                    .into_iter()
                    .zip(keys)
                    .map(|(value, key)| (key, value)),
            );
        }

        self.len -= entries.len();
        entries
    }

    /// Adds sorted entries. No existing key may be between the first and the last of them.
    fn add_blocks(&mut self, entries: Vec<Entry>) {
        let mut entries = entries.into_iter().peekable();
        while entries.len() > 0 {
            // The last block takes the remainder, or small blocks would accumulate.
            let is_last = entries.len() < 2 * BLOCK_ENTRIES;
            let len = if is_last {
                entries.len()
            } else {
                BLOCK_ENTRIES
            };
            self.add_block(&mut entries, len);
        }
    }

    /// Moves at least one and at most `len` entries into a new block.
    fn add_block<K: AsRef<[u8]>>(
        &mut self,
        entries: &mut Peekable<impl Iterator<Item = (K, KeyIndex)>>,
        len: usize,
    ) {
        let (first, block) = Block::build(entries, len);
        self.len += block.values.len();
        self.blocks.insert(first, block);
    }
}

#[cfg(test)]
mod tests;
