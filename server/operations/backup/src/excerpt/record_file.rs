//! The records of an excerpt: their bytes in a temporary file, and their positions in memory.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use bytes::Bytes;
use kvorum_core::Revision;
use kvorum_core::backend::{BackendError, Record, RecordReader, ScanSize};

use super::files::TempWriter;

#[derive(Clone, Copy, Debug)]
struct Row {
    revision: Revision,
    offset: u64,
    kv_bytes: u32,
    stamp_bytes: u16,
    is_tombstone: bool,
}

/// Collects records in any order.
pub(super) struct RecordWriter<'a> {
    file: TempWriter<'a>,
    rows: Vec<Row>,
}

impl<'a> RecordWriter<'a> {
    pub(super) fn new(dir: &'a Path) -> io::Result<Self> {
        Ok(Self {
            file: TempWriter::new(dir)?,
            rows: Vec::new(),
        })
    }

    pub(super) fn add(&mut self, record: &Record) -> io::Result<()> {
        self.rows.push(Row {
            revision: record.revision,
            offset: self.file.written,
            kv_bytes: record.kv.len().try_into().map_err(io::Error::other)?,
            stamp_bytes: record.stamp.len().try_into().map_err(io::Error::other)?,
            is_tombstone: record.tombstone,
        });
        self.file.write_all(&record.kv)?;
        self.file.write_all(&record.stamp)
    }

    /// Returns the number of records so far, and their size in bytes.
    pub(super) const fn size(&self) -> (usize, u64) {
        (self.rows.len(), self.file.written)
    }

    pub(super) fn finish(mut self) -> io::Result<RecordFile> {
        // A snapshot and a change log can have the same record.
        self.rows.sort_unstable_by_key(|row| row.revision);
        self.rows.dedup_by_key(|row| row.revision);
        self.rows.shrink_to_fit();

        Ok(RecordFile {
            file: self.file.finish()?,
            rows: self.rows,
        })
    }
}

#[derive(Debug)]
pub(super) struct RecordFile {
    file: File,
    /// In revision order.
    rows: Vec<Row>,
}

impl RecordFile {
    pub(super) const fn memory_bytes(&self) -> usize {
        self.rows.len() * size_of::<Row>()
    }

    /// Returns all records, in revision order.
    pub(super) fn iter(&self) -> impl Iterator<Item = io::Result<Record>> {
        self.rows.iter().map(|row| self.read(row))
    }

    fn read(&self, row: &Row) -> io::Result<Record> {
        let kv_bytes = row.kv_bytes as usize;
        let mut content = vec![0; kv_bytes + usize::from(row.stamp_bytes)];
        self.file.read_exact_at(&mut content, row.offset)?;

        let mut content = Bytes::from(content);
        Ok(Record {
            revision: row.revision,
            tombstone: row.is_tombstone,
            kv: content.split_to(kv_bytes),
            stamp: content,
        })
    }
}

impl RecordReader for RecordFile {
    fn get(&self, revision: Revision) -> Result<Option<Record>, BackendError> {
        Ok(self.scan(revision, revision, 1)?.pop())
    }

    fn scan(
        &self,
        from: Revision,
        to: Revision,
        limit: usize,
    ) -> Result<Vec<Record>, BackendError> {
        let rows = &self.rows[self.rows.partition_point(|row| row.revision < from)..];
        let (mut records, mut size) = (Vec::new(), ScanSize::default());

        for row in rows.iter().take_while(|row| row.revision <= to).take(limit) {
            let record = self
                .read(row)
                .map_err(|error| BackendError::io(error.to_string()))?;
            let is_last = size.is_last(&record);
            records.push(record);
            if is_last {
                break;
            }
        }
        Ok(records)
    }
}
