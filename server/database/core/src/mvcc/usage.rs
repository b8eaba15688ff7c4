//! What keys and their versions take of the quota and of the key index.

use std::iter::Sum;
use std::ops::{Add, AddAssign, Sub, SubAssign};

use super::key_index::index_bytes;
use super::logical_size::RECORD_BYTES;

/// Amounts of the two resources that stored changes use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Logical size, which counts against the quota, in bytes.
    pub data_bytes: u64,
    /// Estimated memory of the key index, in bytes.
    pub index_bytes: u64,
}

impl Usage {
    /// Returns `true` if neither resource exceeds `limit`.
    #[must_use]
    pub const fn fits(self, limit: Self) -> bool {
        self.data_bytes <= limit.data_bytes && self.index_bytes <= limit.index_bytes
    }

    /// Applies a function to both resources.
    #[must_use]
    pub fn map(self, function: impl Fn(u64) -> u64) -> Self {
        self.zip(self, |bytes, _| function(bytes))
    }

    /// Combines each resource with the same one of `other`.
    #[must_use]
    pub fn zip(self, other: Self, combine: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            data_bytes: combine(self.data_bytes, other.data_bytes),
            index_bytes: combine(self.index_bytes, other.index_bytes),
        }
    }
}

impl Add for Usage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.zip(other, u64::saturating_add)
    }
}

/// Saturates at zero.
impl Sub for Usage {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        self.zip(other, u64::saturating_sub)
    }
}

/// Entries of the index and records, from which a [`Usage`] follows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Tally {
    pub(super) keys: usize,
    pub(super) key_bytes: usize,
    pub(super) records: usize,
    pub(super) kv_bytes: u64,
}

impl Tally {
    pub(super) fn of_key(key_bytes: usize) -> Self {
        Self {
            keys: 1,
            key_bytes,
            ..Self::default()
        }
    }

    pub(super) fn of_record(kv_bytes: usize) -> Self {
        Self {
            records: 1,
            kv_bytes: kv_bytes as u64,
            ..Self::default()
        }
    }

    pub(super) fn usage(self) -> Usage {
        Usage {
            data_bytes: self.kv_bytes + RECORD_BYTES * self.records as u64,
            index_bytes: index_bytes(self.keys, self.key_bytes, self.records) as u64,
        }
    }

    /// Returns what this takes beyond `live`, which is a part of it.
    pub(super) fn usage_beyond(self, live: Self) -> Usage {
        let deleted_keys = self.keys.saturating_sub(live.keys);
        let changes = self.records.saturating_sub(deleted_keys);
        let total = Usage {
            index_bytes: index_bytes(self.keys, self.key_bytes, changes) as u64,
            ..self.usage()
        };
        total - live.usage()
    }
}

impl Add for Tally {
    type Output = Self;

    fn add(mut self, other: Self) -> Self {
        self += other;
        self
    }
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.keys += other.keys;
        self.key_bytes += other.key_bytes;
        self.records += other.records;
        self.kv_bytes += other.kv_bytes;
    }
}

impl SubAssign for Tally {
    fn sub_assign(&mut self, other: Self) {
        self.keys -= other.keys;
        self.key_bytes -= other.key_bytes;
        self.records -= other.records;
        self.kv_bytes -= other.kv_bytes;
    }
}

impl Sum for Tally {
    fn sum<I: Iterator<Item = Self>>(tallies: I) -> Self {
        tallies.fold(Self::default(), Add::add)
    }
}
