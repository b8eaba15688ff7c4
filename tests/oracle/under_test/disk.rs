//! In-memory state store: holds the flushed data, which is read again after a crash.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use kvorum_core::backend::{
    BackendError, FlushMetadata, MetadataWrite, Record, RecordReader, RecoveredState,
};
use kvorum_core::{LeaseId, Revision};

#[derive(Debug, Default)]
struct Tables {
    records: BTreeMap<Revision, Record>,
    leases: BTreeMap<LeaseId, Bytes>,
    meta: BTreeMap<String, Bytes>,
    metadata: FlushMetadata,
}

#[derive(Debug, Default)]
pub(crate) struct MemoryStateStore {
    tables: Mutex<Tables>,
}

impl MemoryStateStore {
    fn tables(&self) -> MutexGuard<'_, Tables> {
        self.tables.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies one flush atomically.
    pub(crate) fn flush(&self, records: Vec<Record>, metadata: FlushMetadata) {
        let mut tables = self.tables();
        for record in records {
            let before = tables.records.insert(record.revision, record);
            assert!(before.is_none(), "flushed twice: {before:?}");
        }

        for change in &metadata.writes {
            match change.clone() {
                MetadataWrite::LeasePut(id, lease) => drop(tables.leases.insert(id, lease)),
                MetadataWrite::LeaseDelete(id) => drop(tables.leases.remove(&id)),
                MetadataWrite::MetaPut(key, value) => drop(tables.meta.insert(key, value)),
                MetadataWrite::MetaDelete(key) => drop(tables.meta.remove(&key)),
            }
        }

        tables.metadata = metadata;
    }

    /// Removes compacted records and returns their sizes.
    pub(crate) fn remove(&self, revisions: &[Revision]) -> Vec<usize> {
        let mut tables = self.tables();
        let removed = revisions
            .iter()
            .filter_map(|revision| tables.records.remove(revision));
        removed.map(|record| record.kv.len()).collect()
    }

    /// Returns the state that a restart recovers.
    pub(crate) fn restored(&self) -> RecoveredState {
        let tables = self.tables();
        RecoveredState {
            applied: tables.metadata.applied,
            term: tables.metadata.term,
            leases: tables
                .leases
                .iter()
                .map(|(id, lease)| (*id, lease.clone()))
                .collect(),
            meta: tables
                .meta
                .iter()
                .map(|(key, value)| (key.clone(), value.clone()))
                .collect(),
        }
    }

    /// Returns all records in revision order.
    pub(crate) fn all_records(&self) -> Vec<Record> {
        self.tables().records.values().cloned().collect()
    }
}

impl RecordReader for MemoryStateStore {
    fn get(&self, revision: Revision) -> Result<Option<Record>, BackendError> {
        Ok(self.tables().records.get(&revision).cloned())
    }

    fn scan(
        &self,
        from: Revision,
        to: Revision,
        limit: usize,
    ) -> Result<Vec<Record>, BackendError> {
        if from > to {
            return Ok(Vec::new());
        }
        Ok(self
            .tables()
            .records
            .range(from..=to)
            .take(limit)
            .map(|(_, record)| record.clone())
            .collect())
    }
}
