//! Logical size of the store.
//!
//! Clients, alarms and etcd's test suites expect a size that grows with writes and shrinks with compactions, unlike
//! the size of the files. Each record counts with its bytes and the overhead of a bbolt leaf.

/// Size of a new etcd database: five pages.
const EMPTY_BYTES: i64 = 20_480;
const PAGE_BYTES: i64 = 4096;
/// Overhead per record: a revision key of 17 bytes and a leaf header of 16 bytes.
pub const RECORD_BYTES: u64 = 33;

/// Logical size of the store, compared with the quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogicalSize {
    records: i64,
    count: usize,
}

fn signed(size: usize) -> i64 {
    i64::try_from(size).expect("sizes are below 2^63")
}

impl LogicalSize {
    /// Adds a record with an encoded pair of `kv_bytes`.
    pub fn add(&mut self, kv_bytes: usize) {
        self.records += RECORD_BYTES.cast_signed() + signed(kv_bytes);
        self.count += 1;
    }

    /// Sets the size after loading: number of records and total bytes of their encoded pairs.
    pub fn set(&mut self, records: usize, kv_bytes: usize) {
        self.records = RECORD_BYTES.cast_signed() * signed(records) + signed(kv_bytes);
        self.count = records;
    }

    /// Subtracts a removed record.
    ///
    /// # Panics
    /// Panics if more is subtracted than was added: the index and the state store disagree.
    pub fn subtract(&mut self, kv_bytes: usize) {
        self.records -= RECORD_BYTES.cast_signed() + signed(kv_bytes);
        assert!(self.records >= 0, "only counted records are removed");
        self.count -= 1;
    }

    /// Returns the number of records.
    #[must_use]
    pub fn count(&self) -> usize {
        self.count
    }

    /// Returns the total length of the encoded pairs, in bytes.
    pub(super) fn kv_bytes(&self) -> u64 {
        let overhead = RECORD_BYTES * self.count as u64;
        self.records.unsigned_abs().saturating_sub(overhead)
    }

    /// Returns the mean size of the encoded pairs, in bytes.
    pub(super) fn mean_kv_bytes(&self) -> usize {
        let mean = self.records / signed(self.count.max(1)) - RECORD_BYTES.cast_signed();
        usize::try_from(mean).unwrap_or(0)
    }

    /// Returns the size of the records, in bytes.
    #[must_use]
    pub fn in_use(&self) -> i64 {
        EMPTY_BYTES + self.records
    }

    /// Returns the size in whole pages, in bytes. Reported as `dbSize` and compared with the quota.
    #[must_use]
    pub fn total(&self) -> i64 {
        (self.in_use() + PAGE_BYTES - 1) / PAGE_BYTES * PAGE_BYTES
    }
}
