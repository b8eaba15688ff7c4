//! Rolling hash of all effects that the log had on the state. Members compare it at the same entry (see `replica`) to
//! detect a member whose state differs.

use crate::backend::{MetadataWrite, Record};

/// Identifies the history of the keys: stores with equal positions have made the same changes. It detects accidents, such
/// as a reverted disk, and not attacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct HistoryPosition {
    /// Revision of the store.
    pub revision: i64,
    /// Rolling hash of all key changes up to that revision.
    pub digest: u64,
}

impl HistoryPosition {
    /// Returns the position after one more change.
    #[must_use]
    pub fn after(self, record: &Record) -> Self {
        let mut history = StateDigest(self.digest);
        history.add_record(record);
        Self {
            revision: record.revision.main,
            digest: history.0,
        }
    }
}

/// Rolling hash of the state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct StateDigest(u64);

impl StateDigest {
    pub(super) fn new(value: u64) -> Self {
        Self(value)
    }

    pub(super) fn value(self) -> u64 {
        self.0
    }

    /// Adds a record, and returns its hash, which another digest can add without reading the value again.
    pub(super) fn add_record(&mut self, record: &Record) -> u64 {
        let mut hash = Self::default();
        hash.add_word(record.revision.main.cast_unsigned());
        hash.add_word(u64::from(record.revision.sub) << 1 | u64::from(record.tombstone));
        hash.add_bytes(&record.kv);
        hash.add_bytes(&record.stamp);

        self.add_word(hash.0);
        hash.0
    }

    pub(super) fn add_metadata(&mut self, change: &MetadataWrite) {
        match change {
            MetadataWrite::LeasePut(id, lease) => {
                self.add_word(1);
                self.add_word(id.0.cast_unsigned());
                self.add_bytes(lease);
            }
            MetadataWrite::LeaseDelete(id) => {
                self.add_word(2);
                self.add_word(id.0.cast_unsigned());
            }
            MetadataWrite::MetaPut(name, value) => {
                self.add_word(3);
                self.add_bytes(name.as_bytes());
                self.add_bytes(value);
            }
            MetadataWrite::MetaDelete(name) => {
                self.add_word(4);
                self.add_bytes(name.as_bytes());
            }
        }
    }

    fn add_bytes(&mut self, bytes: &[u8]) {
        self.add_word(bytes.len() as u64);
        let (words, rest) = bytes.as_chunks::<8>();
        words
            .iter()
            .for_each(|w| self.add_word(u64::from_le_bytes(*w)));
        let mut last = [0; 8];
        last.iter_mut().zip(rest).for_each(|(to, from)| *to = *from);
        self.add_word(u64::from_le_bytes(last));
    }

    /// Adds a word: combines both halves of a 128-bit product, as wyhash does.
    pub(super) fn add_word(&mut self, word: u64) {
        let product = u128::from(self.0 ^ 0xa076_1d64_78bd_642f ^ word)
            * u128::from(self.0.rotate_left(32) ^ 0xe703_7ed1_a0b4_28db);
        let low = product & u128::from(u64::MAX);
        let high = product >> 64;
        self.0 = self.0.rotate_left(17)
            ^ u64::try_from(low).unwrap_or(0)
            ^ u64::try_from(high).unwrap_or(0)
            ^ word.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn depends_on_order_and_boundaries() {
        let digest = |parts: &[&[u8]]| {
            let mut digest = StateDigest::default();
            parts.iter().for_each(|p| digest.add_bytes(p));
            digest.value()
        };
        assert_ne!(digest(&[b"ab", b"c"]), digest(&[b"a", b"bc"]));
        assert_ne!(digest(&[b"a", b"b"]), digest(&[b"b", b"a"]));
        assert_ne!(digest(&[b"a\0"]), digest(&[b"a"]));
        assert_eq!(digest(&[b"a", b"b"]), digest(&[b"a", b"b"]));
    }
}
