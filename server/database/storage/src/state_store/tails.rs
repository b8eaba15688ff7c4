//! The ends of large rows, in a table of their own.
//!
//! redb gives a row of more than 4 KiB a page to itself, whose size is a power of two. A row of 4.2 kB would take 8 KiB.
//! Such a row is therefore split: its *head* fills the next smaller page in the record table, and its *tail* shares a page
//! with other tails. Only the file has these parts. Checksums and snapshots deal with whole rows.

use std::borrow::Cow;
use std::ops::Bound;

use kvorum_core::types::Revision;
use redb::{
    ReadOnlyTable, ReadTransaction, ReadableTable as _, TableDefinition, TableError,
    WriteTransaction,
};

use super::codec::{self, RevisionKey};

/// Exists only once a row has been split.
const TAILS: TableDefinition<RevisionKey, &[u8]> = TableDefinition::new("tails");

/// Bytes of tails that a writer collects before it appends them.
const PENDING_BYTES_MAX: usize = 256 << 10;

/// Joins heads with their tails.
pub(super) struct TailReader<'a> {
    txn: &'a ReadTransaction,
    /// Opened for the first split row.
    table: Option<ReadOnlyTable<RevisionKey, &'static [u8]>>,
}

impl<'a> TailReader<'a> {
    pub(super) const fn new(txn: &'a ReadTransaction) -> Self {
        Self { txn, table: None }
    }

    /// Returns the whole row for a value of the record table. If the tail is missing, its checksum will not match.
    pub(super) fn join<'r>(
        &mut self,
        revision: Revision,
        head: &'r [u8],
    ) -> Result<Cow<'r, [u8]>, redb::Error> {
        if !codec::is_split(head) {
            return Ok(head.into());
        }

        let table = match &self.table {
            Some(table) => table,
            None => match self.txn.open_table(TAILS) {
                Err(TableError::TableDoesNotExist(_)) => return Ok(head.into()),
                opened => self.table.insert(opened?),
            },
        };
        let tail = table.get(revision)?;
        Ok(tail.map_or(head.into(), |tail| [head, tail.value()].concat().into()))
    }
}

/// Splits rows that are appended to the record table, and stores their tails.
///
/// An insert would leave each page of tails half empty. They are therefore collected, and appended with a cursor.
pub(super) struct TailWriter<'a> {
    txn: &'a WriteTransaction,
    pending: Vec<(Revision, Vec<u8>)>,
    pending_bytes: usize,
}

impl<'a> TailWriter<'a> {
    pub(super) const fn new(txn: &'a WriteTransaction) -> Self {
        Self {
            txn,
            pending: Vec::new(),
            pending_bytes: 0,
        }
    }

    /// Keeps the tail of a whole row, if it has one, and returns the value for the record table. Call
    /// [`flush`](Self::flush) after the last row.
    pub(super) fn split<'r>(
        &mut self,
        revision: Revision,
        row: &'r [u8],
    ) -> Result<&'r [u8], redb::Error> {
        if !codec::is_split(row) {
            return Ok(row);
        }

        // Only the tails of earlier rows, whose order the record table has checked.
        if self.pending_bytes >= PENDING_BYTES_MAX {
            self.flush()?;
        }

        let (head, tail) = row.split_at(codec::head_len(row.len()));
        self.pending_bytes += tail.len();
        self.pending.push((revision, tail.to_vec()));
        Ok(head)
    }

    /// Appends the collected tails.
    pub(super) fn flush(&mut self) -> Result<(), redb::Error> {
        if self.pending.is_empty() {
            return Ok(());
        }

        let mut table = self.txn.open_table(TAILS)?;
        let mut cursor = table.upper_bound_mut(Bound::<Revision>::Unbounded)?;
        for (revision, tail) in self.pending.drain(..) {
            match cursor.insert_before(revision, tail.as_slice()) {
                Ok(()) => {}
                Err(redb::CursorError::Storage(error)) => return Err(error.into()),
                Err(_) => return Err(redb::Error::Corrupted("tails are out of order".into())),
            }
        }

        self.pending_bytes = 0;
        Ok(cursor.close()?)
    }
}

/// Removes the tail of a value that was removed from the record table, and returns the whole row.
pub(super) fn remove<'r>(
    txn: &WriteTransaction,
    revision: Revision,
    head: &'r [u8],
) -> Result<Cow<'r, [u8]>, redb::Error> {
    if !codec::is_split(head) {
        return Ok(head.into());
    }

    let mut table = txn.open_table(TAILS)?;
    let tail = table.remove(revision)?;
    Ok(tail.map_or(head.into(), |tail| [head, tail.value()].concat().into()))
}
