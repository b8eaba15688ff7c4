//! Copies what is readable from a corrupt state store into a new one.

use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use kvorum_core::backend::{FlushMetadata, MetadataWrite, Record};
use kvorum_core::types::{Index, LeaseId, Revision, Term};
use redb::{ReadableTable as _, ReadableTableMetadata as _};

use super::record_decoder::RecordDecoder;
use super::{
    FILE, HEADER, HEADER_APPLIED, HEADER_TERM, LEASES, META, RECORDS, StateStore,
    StateStoreOptions, catch_panic, codec,
};
use crate::disk::Disk;
use crate::error::StorageError;

/// Bytes of records that one isolated read returns.
const PAGE_BYTES: usize = 4 << 20;
/// Consecutive unreadable places after which the rest of the file is given up. The step doubles each time.
const SKIPS_MAX: u32 = 48;

/// Records that a corrupt state store no longer has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LostRecords {
    /// Number of lost records. Each was one version or the deletion of one key.
    pub count: u64,
    /// For each gap, the revisions of the intact records before and after it; `None` at either end of the store.
    pub gaps: Vec<(Option<i64>, Option<i64>)>,
    /// Names of the lost leases and metadata rows, which may be corrupt themselves.
    pub rows: Vec<String>,
}

/// Copies the store in `from` to the empty directory `to`, without the records and rows that are unreadable.
///
/// # Errors
/// Returns an error if either disk fails, the file cannot be opened, or its metadata cannot be listed.
pub fn salvage(from: Arc<dyn Disk>, to: Arc<dyn Disk>) -> Result<LostRecords, StorageError> {
    let path = from.path(FILE);
    let (source, (metadata, rows), base, total) = catch_panic(&path, move || {
        let source = StateStore::open_existing(from, StateStoreOptions::default())?;
        let (tables, base, total) = (
            source.readable_metadata()?,
            source.base()?,
            source.record_total()?,
        );
        Ok((Arc::new(source), tables, base, total))
    })?;
    // Closing a store writes to it, and may panic on a corrupt one.
    std::mem::forget(source.clone());

    // A corrupt page number can point beyond the file. After one failed read, redb would reject all further ones.
    source.opened().pads_reads.store(true, Ordering::SeqCst);

    let mut reader = SalvageReader::new(source);
    let mut records = std::iter::from_fn(|| reader.next_page()).flatten();
    let (target, _) = StateStore::open(to, StateStoreOptions::default())?;
    let stats = target.flush_with(&mut records, &metadata, base.is_some())?;

    reader.finish(total.saturating_sub(stats.records), rows)
}

/// Reads the records in order, and steps over the places where that fails.
struct SalvageReader {
    source: Arc<StateStore>,
    /// Where to continue; `None` at the end.
    next: Option<Bound<Revision>>,
    last_intact: Option<Revision>,
    /// Failed reads since the last intact record.
    skips: u32,
    is_in_gap: bool,
    gaps: Vec<(Option<i64>, Option<i64>)>,
    disk_error: Option<StorageError>,
}

impl SalvageReader {
    const fn new(source: Arc<StateStore>) -> Self {
        Self {
            source,
            next: Some(Bound::Unbounded),
            last_intact: None,
            skips: 0,
            is_in_gap: false,
            gaps: Vec::new(),
            disk_error: None,
        }
    }

    fn next_page(&mut self) -> Option<Vec<Record>> {
        let from = self.next?;
        let source = self.source.clone();

        // The channel keeps the rows that were read before a panic.
        let (sender, rows) = std::sync::mpsc::channel();
        let read = catch_panic(self.source.path(), move || {
            source.read_rows(from, |row| drop(sender.send(row)))
        });
        let records: Vec<_> = rows.try_iter().filter_map(|row| self.accept(row)).collect();

        let after_intact = self.last_intact.map_or(Bound::Unbounded, Bound::Excluded);
        self.next = match read {
            Ok(false) => None,
            Ok(true) if !records.is_empty() => Some(after_intact),
            Err(error) if !error.is_corruption() => {
                self.disk_error = Some(error);
                None
            }
            Ok(true) | Err(_) => {
                self.is_in_gap = true;
                self.skips += 1;
                let last = self.last_intact.map_or(0, |revision| revision.main);
                let main = last.saturating_add(1 << (self.skips - 1));
                (self.skips <= SKIPS_MAX).then_some(Bound::Included(Revision { main, sub: 0 }))
            }
        };
        Some(records)
    }

    /// Returns the row if it is intact and in order. A corrupt tree may lead to a page twice.
    fn accept(&mut self, row: Option<Record>) -> Option<Record> {
        let Some(record) = row.filter(|record| Some(record.revision) > self.last_intact) else {
            self.is_in_gap = true;
            return None;
        };

        if std::mem::take(&mut self.is_in_gap) {
            let before = self.last_intact.map(|revision| revision.main);
            self.gaps.push((before, Some(record.revision.main)));
        }
        self.last_intact = Some(record.revision);
        self.skips = 0;
        Some(record)
    }

    fn finish(mut self, count: u64, rows: Vec<String>) -> Result<LostRecords, StorageError> {
        if self.is_in_gap {
            self.gaps
                .push((self.last_intact.map(|revision| revision.main), None));
        }

        let gaps = self.gaps;
        self.disk_error
            .map_or(Ok(LostRecords { count, gaps, rows }), Err)
    }
}

impl StateStore {
    /// Returns the intact leases and metadata rows, and the names of the others.
    fn readable_metadata(&self) -> Result<(FlushMetadata, Vec<String>), StorageError> {
        let txn = self.begin_read()?;
        let open_error = |e: redb::TableError| self.redb_error("open", e.into());
        let read_error = |e| self.storage_error("read", e);
        let header = txn.open_table(HEADER).map_err(open_error)?;
        let mut metadata = FlushMetadata {
            applied: Index(self.header_field(&header, HEADER_APPLIED)?.unwrap_or(0)),
            term: Term(self.header_field(&header, HEADER_TERM)?.unwrap_or(0)),
            writes: Vec::new(),
        };

        let mut lost = Vec::new();
        for item in txn
            .open_table(LEASES)
            .map_err(open_error)?
            .iter()
            .map_err(read_error)?
        {
            let (id, value) = item.map_err(read_error)?;
            match codec::decode_row(&id.value().to_be_bytes(), value.value()) {
                Some(row) => metadata.writes.push(MetadataWrite::LeasePut(
                    LeaseId(id.value()),
                    Bytes::copy_from_slice(row),
                )),
                None => lost.push(format!("lease {:x}", id.value())),
            }
        }
        for item in txn
            .open_table(META)
            .map_err(open_error)?
            .iter()
            .map_err(read_error)?
        {
            let (name, value) = item.map_err(read_error)?;
            let name = name.value().to_owned();
            match codec::decode_row(name.as_bytes(), value.value()) {
                Some(row) => metadata
                    .writes
                    .push(MetadataWrite::MetaPut(name, Bytes::copy_from_slice(row))),
                None => lost.push(name),
            }
        }

        Ok((metadata, lost))
    }

    fn record_total(&self) -> Result<u64, StorageError> {
        let table = self
            .begin_read()?
            .open_table(RECORDS)
            .map_err(|e| self.redb_error("open", e.into()))?;
        table.len().map_err(|e| self.storage_error("read", e))
    }

    /// Passes one page of rows to `f`, with `None` for a corrupt one. Returns `true` if more may follow.
    fn read_rows(
        &self,
        from: Bound<Revision>,
        mut f: impl FnMut(Option<Record>),
    ) -> Result<bool, StorageError> {
        let txn = self.begin_read()?;
        let table = txn
            .open_table(RECORDS)
            .map_err(|e| self.redb_error("open", e.into()))?;
        let range = table.range((from, Bound::Unbounded));

        let mut decoder = RecordDecoder::new(self, &txn);
        let mut bytes = 0;
        for item in range.map_err(|e| self.storage_error("read", e))? {
            let (key, value) = item.map_err(|e| self.storage_error("read", e))?;
            let record = match decoder.record(key.value(), value.value()) {
                Err(error) if error.is_corruption() => None,
                decoded => Some(decoded?),
            };

            // A compressed record takes more memory than its row.
            let kv_len = record.as_ref().map_or(0, |record| record.kv.len());
            bytes += value.value().len().max(kv_len);
            f(record);
            if bytes >= PAGE_BYTES {
                return Ok(true);
            }
        }

        Ok(false)
    }
}
