//! Consecutive entries of the key map.
//!
//! The first key of a block is its key in the tree, so every method takes it as `first`. The other keys share a prefix
//! with it, and the block stores only what follows that prefix.

use std::iter::Peekable;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::Range;

use crate::mvcc::interval::KeyBounds;
use crate::mvcc::key_index::KeyIndex;

/// Number of entries that a block has at least, unless its keys are long. It may grow to twice that.
pub(super) const BLOCK_ENTRIES: usize = 32;
/// Maximum total length of the keys of a new block, without the first one. It may grow to twice that. The limit keeps
/// offsets within 16 bits, and bounds what a change copies if keys are very long.
const BLOCK_KEY_BYTES: usize = 16 << 10;

/// Key, borrowed from the map in two parts.
#[derive(Clone, Copy, Debug)]
pub(in crate::mvcc) struct Key<'a> {
    prefix: &'a [u8],
    suffix: &'a [u8],
}

impl Key<'_> {
    pub(in crate::mvcc) fn len(self) -> usize {
        self.prefix.len() + self.suffix.len()
    }

    pub(in crate::mvcc) fn to_vec(self) -> Vec<u8> {
        [self.prefix, self.suffix].concat()
    }
}

/// Keys and their values, at the same positions.
#[derive(Debug)]
pub(super) struct Block {
    pub(super) keys: BlockKeys,
    pub(super) values: Vec<KeyIndex>,
}

/// Keys of a block after the first one.
#[derive(Debug)]
pub(super) struct BlockKeys {
    prefix_len: usize,
    /// Suffixes in the order of their insertion.
    bytes: Vec<u8>,
    /// Location of each suffix in `bytes`, in key order.
    suffixes: Vec<Range<u16>>,
}

impl Block {
    /// Takes `len` entries, or fewer if their keys are long, and returns their block with its first key.
    pub(super) fn build<K: AsRef<[u8]>>(
        entries: &mut Peekable<impl Iterator<Item = (K, KeyIndex)>>,
        len: usize,
    ) -> (Box<[u8]>, Self) {
        let (first, value) = entries.next().expect("a block is not empty");
        let mut values = Vec::with_capacity(len);
        values.push(value);

        let mut keys = Vec::with_capacity(len);
        let mut free_bytes = BLOCK_KEY_BYTES;
        while values.len() < len
            && let Some((key, value)) = entries.next_if(|(key, _)| key.as_ref().len() <= free_bytes)
        {
            free_bytes -= key.as_ref().len();
            keys.push(key);
            values.push(value);
        }

        values.shrink_to_fit();
        let keys = BlockKeys::new(first.as_ref(), &keys);
        (first.as_ref().into(), Self { keys, values })
    }

    /// Returns `true` if a key after `first` can be inserted.
    pub(super) fn fits(&self, first: &[u8], key: &[u8]) -> bool {
        let keys = &self.keys;
        let key_bytes = keys.suffixes.len() * keys.prefix_len + keys.bytes.len();

        self.values.len() < 2 * BLOCK_ENTRIES
            && key_bytes + key.len() <= 2 * BLOCK_KEY_BYTES
            && key.starts_with(&first[..keys.prefix_len])
    }

    /// Inserts a new key that [fits](Self::fits).
    pub(super) fn insert(&mut self, first: &[u8], key: &[u8], value: KeyIndex) {
        let position = self.keys.search(first, key).expect_err("the key is new");

        // Doubling would leave a third of the index unused. The allocator rounds sizes up, so few of these steps copy.
        self.values.reserve_exact(1);
        self.values.insert(position, value);
        self.keys.insert(position, key);
    }
}

impl BlockKeys {
    fn new(first: &[u8], others: &[impl AsRef<[u8]>]) -> Self {
        // The keys are sorted, so what the first and the last one have in common is common to all.
        let last = others.last().map_or(first, AsRef::as_ref);
        let prefix_len = first.iter().zip(last).take_while(|(a, b)| a == b).count();
        let suffix_lengths = others.iter().map(|key| key.as_ref().len() - prefix_len);

        let mut keys = Self {
            prefix_len,
            bytes: Vec::with_capacity(suffix_lengths.sum()),
            suffixes: Vec::with_capacity(others.len()),
        };
        for (position, key) in (1..).zip(others) {
            keys.insert(position, key.as_ref());
        }
        keys
    }

    pub(super) fn get<'a>(&'a self, first: &'a [u8], position: usize) -> Key<'a> {
        let (prefix, first_suffix) = first.split_at(self.prefix_len);
        let suffix = match position {
            0 => first_suffix,
            _ => self.suffix(&self.suffixes[position - 1]),
        };
        Key { prefix, suffix }
    }

    /// Returns the position of a key, or as an error the position at which it belongs.
    pub(super) fn search(&self, first: &[u8], key: &[u8]) -> Result<usize, usize> {
        if key <= first {
            return if key == first { Ok(0) } else { Err(0) };
        }
        let Some(wanted) = key.strip_prefix(&first[..self.prefix_len]) else {
            return Err(self.len());
        };

        let found = self
            .suffixes
            .binary_search_by(|other| self.suffix(other).cmp(wanted));
        found.map(|index| index + 1).map_err(|index| index + 1)
    }

    /// Returns the positions of the keys within the bounds.
    pub(super) fn positions(&self, first: &[u8], (from, to): KeyBounds<'_>) -> Range<usize> {
        let keys_before = |key, includes_key| match self.search(first, key) {
            Ok(position) => position + usize::from(includes_key),
            Err(position) => position,
        };

        let start = match from {
            Included(key) => keys_before(key, false),
            Excluded(key) => keys_before(key, true),
            Unbounded => 0,
        };
        let end = match to {
            Included(key) => keys_before(key, true),
            Excluded(key) => keys_before(key, false),
            Unbounded => self.len(),
        };
        start..end
    }

    /// Returns the number of keys, including the first.
    fn len(&self) -> usize {
        self.suffixes.len() + 1
    }

    fn suffix(&self, location: &Range<u16>) -> &[u8] {
        &self.bytes[usize::from(location.start)..usize::from(location.end)]
    }

    fn insert(&mut self, position: usize, key: &[u8]) {
        let offset = |bytes: &[u8]| u16::try_from(bytes.len()).expect("a block's keys are limited");
        let suffix = &key[self.prefix_len..];

        let start = offset(&self.bytes);
        self.bytes.reserve_exact(suffix.len());
        self.bytes.extend_from_slice(suffix);
        self.suffixes
            .insert(position - 1, start..offset(&self.bytes));
    }
}
