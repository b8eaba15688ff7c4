//! Replays a snapshot and the changes after it without writing them, for a drill.

use std::collections::HashSet;
use std::path::Path;

use kvorum_core::backend::Record;
use kvorum_core::ca::default_cluster_name;
use kvorum_core::mvcc::encoding::key_of;
use kvorum_core::mvcc::stamp;
use kvorum_etcd_files::bbolt::{ChecksumPolicy, SnapshotItem, read_snapshot};
use kvorum_member::SiteState;
use kvorum_proto::kvorumpb::cluster_setting::Value;
use kvorum_types::Timestamp;

use crate::format::Digest;
use crate::offline::{OfflineError, open, reject_database_copy};

/// What a restore would give.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreContents {
    /// `None` if the cluster has neither a name nor a CA.
    pub cluster_name: Option<String>,
    pub revision: i64,
    /// Time at which the cluster had that revision; `None` for a snapshot file without times, such as etcd's.
    pub time: Option<Timestamp>,
    /// Number of keys that exist at that revision.
    pub keys: u64,
}

/// The keys that exist. It keeps their digests, so long keys take no more memory than short ones.
#[derive(Default)]
pub(super) struct LiveKeys(HashSet<u128>);

impl LiveKeys {
    /// Reads all of a snapshot file.
    pub(super) fn of_snapshot(file: &Path) -> Result<(Self, RestoreContents), OfflineError> {
        let source = open(file)?;
        reject_database_copy(file)?;

        let mut keys = Self::default();
        let mut unix_ms = None;
        let name = file.display().to_string();

        let summary = read_snapshot(source, &name, ChecksumPolicy::Required, |item| {
            if let SnapshotItem::Record {
                tombstone,
                kv,
                stamp,
                ..
            } = item
            {
                keys.change(&kv.key, tombstone);
                unix_ms = stamp::unix_ms(&stamp);
            }
            Ok(())
        })?;

        let contents = RestoreContents {
            cluster_name: cluster_name(&SiteState::decode(&summary.tables.native_rows)),
            revision: summary.revision,
            time: unix_ms.map(Timestamp::from_unix_ms),
            keys: keys.count(),
        };
        Ok((keys, contents))
    }

    pub(super) fn apply(&mut self, record: &Record) {
        self.change(key_of(&record.kv), record.tombstone);
    }

    pub(super) fn count(&self) -> u64 {
        self.0.len() as u64
    }

    fn change(&mut self, key: &[u8], is_deleted: bool) {
        if is_deleted {
            self.0.remove(&Digest::of(key));
        } else {
            self.0.insert(Digest::of(key));
        }
    }
}

/// Returns the saved name of a cluster, or else the default that follows from its CA.
pub(super) fn cluster_name(state: &SiteState) -> Option<String> {
    let stored = state.console.settings().get(kvorum_settings::CLUSTER_NAME);
    match stored.and_then(|row| row.value.clone()) {
        Some(Value::Text(name)) => Some(name),
        _ => default_cluster_name(state.ca.trust_domain()),
    }
}
