//! Writes to the lease and meta tables that wait for a flush.
//!
//! Some rows are rewritten by every entry, and some are large, such as a role. Only the last write of each row is kept.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::backend::MetadataWrite;
use crate::types::LeaseId;

/// Memory of a row besides its value, in bytes.
const ROW_BYTES: usize = size_of::<MetadataWrite>() + 32;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Row {
    Lease(LeaseId),
    Meta(String),
}

#[derive(Debug, Default)]
pub(super) struct PendingMetadata {
    /// The writes of the entry that is being applied. A flush must not have a part of an entry.
    in_progress: Vec<MetadataWrite>,
    /// The result of the completely applied entries. `None` deletes the row.
    rows: BTreeMap<Row, Option<Bytes>>,
    /// Total length of the values in `rows`.
    value_bytes: usize,
}

impl PendingMetadata {
    pub(super) fn push(&mut self, write: MetadataWrite) {
        self.in_progress.push(write);
    }

    /// Makes the writes so far part of the next flush.
    pub(super) fn complete_entry(&mut self) {
        for write in self.in_progress.drain(..) {
            let (row, value) = match write {
                MetadataWrite::LeasePut(id, lease) => (Row::Lease(id), Some(lease)),
                MetadataWrite::LeaseDelete(id) => (Row::Lease(id), None),
                MetadataWrite::MetaPut(name, value) => (Row::Meta(name), Some(value)),
                MetadataWrite::MetaDelete(name) => (Row::Meta(name), None),
            };

            self.value_bytes += value.as_ref().map_or(0, Bytes::len);
            let replaced = self.rows.insert(row, value).flatten();
            self.value_bytes -= replaced.as_ref().map_or(0, Bytes::len);
        }
    }

    /// Removes and returns the writes of the completely applied entries.
    pub(super) fn take(&mut self) -> Vec<MetadataWrite> {
        self.value_bytes = 0;
        self.in_progress.shrink_to_fit();

        let rows = std::mem::take(&mut self.rows).into_iter();
        let writes = rows.map(|row| match row {
            (Row::Lease(id), Some(lease)) => MetadataWrite::LeasePut(id, lease),
            (Row::Lease(id), None) => MetadataWrite::LeaseDelete(id),
            (Row::Meta(name), Some(value)) => MetadataWrite::MetaPut(name, value),
            (Row::Meta(name), None) => MetadataWrite::MetaDelete(name),
        });
        writes.collect()
    }

    /// Estimates the memory of all writes, in bytes.
    pub(super) fn bytes(&self) -> usize {
        (self.rows.len() + self.in_progress.len()) * ROW_BYTES + self.value_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(name: &str, bytes: usize) -> MetadataWrite {
        MetadataWrite::MetaPut(name.into(), vec![7; bytes].into())
    }

    #[test]
    fn keeps_the_last_write_of_each_row_and_no_part_of_an_entry() {
        let mut pending = PendingMetadata::default();
        pending.push(MetadataWrite::LeasePut(LeaseId(1), "lease".into()));
        for bytes in 1..=3000 {
            pending.push(put("role", bytes));
            pending.complete_entry();
        }
        pending.push(MetadataWrite::LeaseDelete(LeaseId(1)));
        pending.complete_entry();
        assert_eq!(pending.bytes(), 2 * ROW_BYTES + 3000);

        pending.push(put("role", 5));
        let deletion = MetadataWrite::LeaseDelete(LeaseId(1));
        assert_eq!(pending.take(), [deletion, put("role", 3000)]);

        pending.complete_entry();
        assert_eq!(pending.take(), [put("role", 5)]);
        assert_eq!(pending.bytes(), 0);
    }
}
