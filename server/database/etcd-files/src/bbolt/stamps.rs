//! Times and users of the revisions in a snapshot. They have a bucket of their own, which etcd ignores, so that the rows
//! of the keys stay exactly etcd's.
//!
//! A row of that bucket holds the stamps of many revisions, and its key is the first of them. Each stamp is preceded
//! by two varints: the distance from the previous revision, and its length.

use bytes::{Buf as _, Bytes};
use kvorum_core::mvcc::stamp::STAMP_BYTES_MAX;
use kvorum_storage::StorageError;
use prost::encoding::{decode_varint, encode_varint};

use super::schema::STAMPS;
use super::writer::{BoltWriter, BucketTree};

/// Size at which a row is complete, in bytes.
const ROW_BYTES: usize = 32 << 10;

/// Writer of the stamps of a snapshot, in revision order.
#[derive(Debug, Default)]
pub(super) struct StampWriter {
    tree: BucketTree,
    row: Vec<u8>,
    /// First and last revision in `row`.
    first: i64,
    last: i64,
}

impl StampWriter {
    pub(super) fn add(
        &mut self,
        file: &mut BoltWriter,
        main: i64,
        stamp: &[u8],
    ) -> Result<(), StorageError> {
        if stamp.is_empty() || main == self.last {
            return Ok(());
        }
        if self.row.is_empty() {
            (self.first, self.last) = (main, main);
        }

        encode_varint(main.abs_diff(self.last), &mut self.row);
        encode_varint(stamp.len() as u64, &mut self.row);
        self.row.extend_from_slice(stamp);
        self.last = main;

        if self.row.len() >= ROW_BYTES {
            self.write_row(file)?;
        }
        Ok(())
    }

    fn write_row(&mut self, file: &mut BoltWriter) -> Result<(), StorageError> {
        let row = std::mem::take(&mut self.row);
        file.put(&mut self.tree, &self.first.to_be_bytes(), &row)
    }

    /// Completes the bucket. A snapshot without stamps has none.
    pub(super) fn finish(mut self, file: &mut BoltWriter) -> Result<(), StorageError> {
        if self.last == 0 {
            return Ok(());
        }

        if !self.row.is_empty() {
            self.write_row(file)?;
        }
        file.finish_bucket(STAMPS, self.tree)
    }
}

/// Stamps of a snapshot, to be looked up in revision order. They take about 20 bytes of memory per revision.
#[derive(Debug, Default)]
pub(super) struct StampReader {
    rows: std::collections::VecDeque<StampRow>,
    /// Stamp that was decoded last, with its revision.
    current: (i64, Bytes),
}

#[derive(Clone, Debug)]
struct StampRow {
    main: i64,
    rest: Bytes,
}

impl StampRow {
    /// Advances to the next stamp, and returns its length; `None` at the end of the row, or if the row is invalid.
    fn next_len(&mut self) -> Option<usize> {
        let mut rest = &self.rest[..];
        let distance = decode_varint(&mut rest).ok()?;
        let len = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
        if len > STAMP_BYTES_MAX.min(rest.len()) {
            return None;
        }

        let head_bytes = self.rest.len() - rest.len();
        self.main = self.main.checked_add_unsigned(distance)?;
        self.rest.advance(head_bytes);
        Some(len)
    }
}

impl StampReader {
    /// Appends a row of the bucket. Returns `None` if it is invalid.
    pub(super) fn add_row(&mut self, key: &[u8], value: Bytes) -> Option<()> {
        let row = StampRow {
            main: i64::from_be_bytes(key.try_into().ok()?),
            rest: value,
        };

        let mut checked = row.clone();
        while !checked.rest.is_empty() {
            let len = checked.next_len()?;
            checked.rest.advance(len);
        }

        self.rows.push_back(row);
        Some(())
    }

    /// Returns the stamp of a main revision; empty if it has none.
    pub(super) fn stamp_of(&mut self, main: i64) -> Bytes {
        while self.current.0 < main
            && let Some(row) = self.rows.front_mut()
        {
            match row.next_len() {
                Some(len) => self.current = (row.main, row.rest.split_to(len)),
                None => drop(self.rows.pop_front()),
            }
        }

        let (at, stamp) = &self.current;
        if *at == main {
            stamp.clone()
        } else {
            Bytes::new()
        }
    }
}
