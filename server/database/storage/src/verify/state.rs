//! Verification of the state store: redb's page checksums, the checksum of each row, counts, order, and decoding of
//! the rows.

use std::fmt;
use std::sync::Arc;

use kvorum_core::backend::RecoveredState;
use kvorum_core::ca::CaState;
use kvorum_core::mvcc::encoding::decode_meta;
use kvorum_core::raft_node::decode_conf_state;
use kvorum_core::types::{Index, Revision, Term};
use kvorum_proto::leasepb::Lease;
use prost::Message as _;

use super::overlay::OverlayDisk;
use crate::disk::Disk;
use crate::error::StorageError;
use crate::state_store::{FILE, StateStore, StateStoreOptions, catch_panic};

const OPTIONS: StateStoreOptions = StateStoreOptions {
    cache_bytes: 32 << 20,
};
/// Maximum number of reported defects, as a failing disk can produce thousands.
const FINDINGS_MAX: usize = 100;

/// Summary of a state store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateSummary {
    /// Index of the last applied entry.
    pub applied: Index,
    /// Term of the last applied entry.
    pub term: Term,
    /// Index and term to which the log must still be reset, if any.
    pub base: Option<(Index, Term)>,
    /// Number of records.
    pub records: u64,
    /// Latest revision.
    pub revision: i64,
    /// Number of leases.
    pub leases: u64,
    /// Number of metadata rows: members, alarms, sessions.
    pub meta: u64,
    /// Length of the file in bytes.
    pub file_bytes: u64,
}

impl fmt::Display for StateSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "state: applied entry {} (term {}), revision {}, {} records, {} leases, {} metadata rows, {} bytes",
            self.applied,
            self.term,
            self.revision,
            self.records,
            self.leases,
            self.meta,
            self.file_bytes
        )?;
        match self.base {
            Some((index, _)) => write!(f, ", log reset pending at entry {index}"),
            None => Ok(()),
        }
    }
}

type StateCheck = (StateSummary, RecoveredState, Vec<StorageError>);

/// Reads the whole store, or `None` if there is none. Rows that are intact but invalid are reported with the result.
pub(super) fn read(disk: Arc<dyn Disk>) -> Result<Option<StateCheck>, StorageError> {
    let path = disk.path(FILE);
    let exists = disk.exists(FILE);
    if !exists.map_err(|e| StorageError::io(&path, "stat", e))? {
        return Ok(None);
    }
    let overlay: Arc<dyn Disk> = Arc::new(OverlayDisk(disk));
    catch_panic(&path, move || read_all(overlay)).map(Some)
}

/// Reads the small tables as of the last flush, without changing the file.
///
/// # Errors
/// Fails if the state store is missing, corrupt or unreadable.
pub fn read_tables(disk: Arc<dyn Disk>) -> Result<RecoveredState, StorageError> {
    let path = disk.path(FILE);
    let overlay: Arc<dyn Disk> = Arc::new(OverlayDisk(disk));
    catch_panic(&path, move || {
        let store = StateStore::open_existing(overlay, OPTIONS)?;
        store.view()?.tables()
    })
}

fn read_all(disk: Arc<dyn Disk>) -> Result<StateCheck, StorageError> {
    StateStore::check_pages(&*disk, OPTIONS)?;
    let store = StateStore::open_existing(disk, OPTIONS)?;
    let restored = store.view()?.tables()?;
    let mut findings = check_tables(&store, &restored);
    let mut records = 0;
    let mut revision = 0;
    store.view()?.records(|record| {
        let (at, kv) = (record.revision, record.kv);
        records += 1;
        revision = at.main;
        let created = decode_meta(kv).map(|n| n.create_revision);
        if created.is_none_or(|created| created > at.main) && findings.len() < FINDINGS_MAX {
            findings.push(invalid_record(&store, at, created));
        }
        Ok(())
    })?;

    let summary = StateSummary {
        applied: restored.applied,
        term: restored.term,
        base: store.base()?,
        records,
        revision,
        leases: restored.leases.len() as u64,
        meta: restored.meta.len() as u64,
        file_bytes: store.file_bytes()?,
    };
    Ok((summary, restored, findings))
}

fn invalid_record(store: &StateStore, at: Revision, created: Option<i64>) -> StorageError {
    let Revision { main, sub } = at;
    let reason = match created {
        Some(later) => {
            format!("the record of revision {main}.{sub} has the later create revision {later}")
        }
        None => format!("the record of revision {main}.{sub} is not a key-value pair"),
    };
    StorageError::corrupt_file(store.path(), reason)
}

/// Checks that leases, the rows of the CA and the Raft configuration can be decoded.
fn check_tables(store: &StateStore, restored: &RecoveredState) -> Vec<StorageError> {
    let mut findings = Vec::new();
    let mut report =
        |reason: String| findings.push(StorageError::corrupt_file(store.path(), reason));
    for (id, bytes) in &restored.leases {
        match Lease::decode(bytes.clone()) {
            Ok(lease) if lease.id == id.0 => {}
            Ok(lease) => report(format!("lease {:x} has mismatched ID {:x}", id.0, lease.id)),
            Err(e) => report(format!("failed to decode lease {:x}: {e}", id.0)),
        }
    }

    let mut ca = CaState::default();
    for (key, row) in &restored.meta {
        if let Err(e) = ca.try_restore(key, row) {
            report(format!("failed to decode the CA row {key:?}: {e}"));
        }
    }

    let conf_state = restored.meta.iter().find(|(key, _)| key == "conf_state");
    match conf_state.map(|(_, bytes)| decode_conf_state(bytes)) {
        Some(Err(e)) => report(format!("failed to decode the Raft configuration: {e}")),
        Some(Ok(state)) if state.voters.is_empty() => {
            report("the Raft configuration has no voters".into())
        }
        None if restored.applied > Index(0) => report("the Raft configuration is missing".into()),
        _ => {}
    }

    findings
}
