//! Times and users of the revisions in a snapshot. They have a bucket of their own, which etcd ignores, so that the rows
//! of the keys stay exactly etcd's.
//!
//! A row of that bucket holds the stamps of many revisions, and its key is the first of them. Each stamp is preceded
//! by two varints: the distance from the previous revision, and its length.

use bytes::{Buf as _, Bytes};
use kvorum_core::mvcc::stamp::STAMP_BYTES_MAX;
use kvorum_storage::StorageError;
use prost::encoding::{decode_varint, encode_varint};

use super::writer::BucketWriter;

/// Size at which a row is complete, in bytes.
const ROW_BYTES: usize = 32 << 10;

/// Writer of the stamps of a snapshot, in revision order.
#[derive(Debug)]
pub struct StampWriter<'a> {
    bucket: BucketWriter<'a>,
    row: Vec<u8>,
    /// First and last revision in `row`.
    first: i64,
    last: i64,
}

impl<'a> StampWriter<'a> {
    pub(super) fn new(bucket: BucketWriter<'a>) -> Self {
        Self {
            bucket,
            row: Vec::new(),
            first: 0,
            last: 0,
        }
    }

    /// Adds the stamp of a record. The records of one main revision share their stamp, so only the first counts.
    ///
    /// # Errors
    /// Returns an error if the write fails.
    pub fn stamp(&mut self, main: i64, stamp: &[u8]) -> Result<(), StorageError> {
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
            self.write_row()?;
        }
        Ok(())
    }

    fn write_row(&mut self) -> Result<(), StorageError> {
        let row = std::mem::take(&mut self.row);
        self.bucket.put(&self.first.to_be_bytes(), &row)
    }

    pub(super) fn finish(mut self) -> Result<(), StorageError> {
        if !self.row.is_empty() {
            self.write_row()?;
        }
        self.bucket.finish()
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
    /// Decodes the next stamp; `None` at the end of the row, or if the row is invalid.
    fn take_stamp(&mut self) -> Option<(i64, Bytes)> {
        let mut rest = self.rest.clone();
        let distance = decode_varint(&mut rest).ok()?;
        let len = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
        if len > STAMP_BYTES_MAX.min(rest.len()) {
            return None;
        }

        self.main = self.main.checked_add_unsigned(distance)?;
        let stamp = rest.copy_to_bytes(len);
        self.rest = rest;
        Some((self.main, stamp))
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
            checked.take_stamp()?;
        }

        self.rows.push_back(row);
        Some(())
    }

    /// Returns the stamp of a main revision; empty if it has none.
    pub(super) fn stamp_of(&mut self, main: i64) -> Bytes {
        while self.current.0 < main
            && let Some(row) = self.rows.front_mut()
        {
            match row.take_stamp() {
                Some(next) => self.current = next,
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
