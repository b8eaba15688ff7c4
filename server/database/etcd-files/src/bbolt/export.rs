//! Exports a member's state as a snapshot that etcd can restore: all ten buckets, in the format of etcd 3.6. Further
//! buckets, which etcd ignores, hold the CA state and the times and users of the revisions.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::mvcc::encoding::key_field;
use kvorum_core::types::{LeaseId, Revision};
use kvorum_proto::etcdserverpb::AlarmMember;
use kvorum_storage::DiskFile;
use kvorum_storage::StorageError;
use prost::Message;

use super::schema::{
    ALARM, AUTH, AUTH_ENABLED, AUTH_REVISION, AUTH_ROLES, AUTH_USERS, CA, CLUSTER, CLUSTER_VERSION,
    CONF_STATE, CONSISTENT_INDEX, FINISHED_COMPACT, KEY, LEASE, MEMBERS, MEMBERS_REMOVED, META,
    SCHEDULED_COMPACT, STORAGE_VERSION, SnapshotTables, TERM, json, revision_key,
};
use super::stamps::StampWriter;
use super::writer::{BoltWriter, BucketTree};

/// Writer of an etcd snapshot.
#[derive(Debug)]
pub struct EtcdSnapshotWriter {
    file: BoltWriter,
}

/// Writer of the records of a snapshot, in revision order.
#[derive(Debug)]
pub struct RecordWriter<'a> {
    file: &'a mut BoltWriter,
    tree: BucketTree,
    stamps: StampWriter,
}

impl RecordWriter<'_> {
    /// Appends a record. `kv` is the canonical encoding of the key-value pair.
    ///
    /// # Errors
    /// Returns an error if the write fails or the revision is not above the previous one.
    pub fn record(
        &mut self,
        revision: Revision,
        tombstone: bool,
        kv: &[u8],
    ) -> Result<(), StorageError> {
        // A tombstone contains only the key, as in etcd.
        let value = if tombstone { key_field(kv) } else { kv };
        let key = revision_key(revision, tombstone);
        self.file.put(&mut self.tree, &key, value)
    }

    /// Adds the time and user of a record. The records of one main revision share their stamp, so only the first counts.
    ///
    /// # Errors
    /// Returns an error if the write fails.
    pub fn stamp(&mut self, main: i64, stamp: &[u8]) -> Result<(), StorageError> {
        self.stamps.add(self.file, main, stamp)
    }

    /// Returns the size of the snapshot so far in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.file.bytes()
    }
}

impl EtcdSnapshotWriter {
    /// Creates a writer for an empty file. `path` is used in error messages only.
    #[must_use]
    pub fn new(file: Arc<dyn DiskFile>, path: PathBuf) -> Self {
        Self {
            file: BoltWriter::new(file, path),
        }
    }

    /// Writes the records and stamps that `write_records` supplies.
    pub fn records<E: From<StorageError>>(
        &mut self,
        write_records: impl FnOnce(&mut RecordWriter<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut records = RecordWriter {
            file: &mut self.file,
            tree: BucketTree::default(),
            stamps: StampWriter::default(),
        };
        write_records(&mut records)?;

        let RecordWriter { file, tree, stamps } = records;
        file.finish_bucket(KEY, tree)?;
        stamps.finish(file).map_err(E::from)
    }

    /// Writes the encoded leases.
    pub fn leases(&mut self, leases: &[(LeaseId, Bytes)]) -> Result<(), StorageError> {
        let pairs = leases
            .iter()
            .map(|(id, lease)| (id.0.to_be_bytes().to_vec(), lease.to_vec()));
        self.table(LEASE, pairs.collect())
    }

    /// Writes the remaining tables, completes the file and returns its length in bytes.
    pub fn finish(mut self, tables: &SnapshotTables) -> Result<u64, StorageError> {
        let version = |v: &Option<String>| v.clone().unwrap_or_default().into_bytes();
        let alarms = tables.alarms.iter().map(|(member_id, alarm)| {
            let alarm = AlarmMember {
                member_id: *member_id,
                alarm: *alarm,
            };
            (alarm.encode_to_vec(), Vec::new())
        });
        self.table(ALARM, alarms.collect())?;

        let mut auth = vec![(
            AUTH_REVISION.to_vec(),
            tables.auth_revision.to_be_bytes().to_vec(),
        )];
        if tables.auth_enabled {
            auth.push((AUTH_ENABLED.to_vec(), vec![1]));
        }

        self.table(AUTH, auth)?;
        let roles = tables
            .roles
            .iter()
            .map(|role| (role.name.to_vec(), role.encode_to_vec()));
        self.table(AUTH_ROLES, roles.collect())?;

        let users = tables
            .users
            .iter()
            .map(|user| (user.name.to_vec(), user.encode_to_vec()));
        self.table(AUTH_USERS, users.collect())?;
        let cluster_version = tables.cluster_version.iter();
        let cluster = cluster_version.map(|v| (CLUSTER_VERSION.to_vec(), v.clone().into_bytes()));
        self.table(CLUSTER, cluster.collect())?;

        let members = tables.members.iter().map(|m| Ok((hex_id(m.id), json(m)?)));
        self.table(MEMBERS, members.collect::<Result<_, StorageError>>()?)?;
        let removed = tables
            .members_removed
            .iter()
            .map(|id| (hex_id(*id), b"removed".to_vec()));
        self.table(MEMBERS_REMOVED, removed.collect())?;

        let mut meta = vec![
            (
                CONSISTENT_INDEX.to_vec(),
                tables.consistent_index.to_be_bytes().to_vec(),
            ),
            (TERM.to_vec(), tables.term.to_be_bytes().to_vec()),
        ];
        if let Some(conf_state) = &tables.conf_state {
            meta.push((CONF_STATE.to_vec(), json(conf_state)?));
        }

        if tables.storage_version.is_some() {
            meta.push((STORAGE_VERSION.to_vec(), version(&tables.storage_version)));
        }

        for (name, revision) in [
            (SCHEDULED_COMPACT, tables.scheduled_compact),
            (FINISHED_COMPACT, tables.finished_compact),
        ] {
            let at = revision.map(|main| revision_key(Revision::first_of(main), false));
            meta.extend(at.map(|at| (name.to_vec(), at)));
        }

        self.table(META, meta)?;
        if !tables.native_rows.is_empty() {
            let rows = tables
                .native_rows
                .iter()
                .map(|(name, row)| (name.clone().into_bytes(), row.to_vec()));
            self.table(CA, rows.collect())?;
        }

        self.file.finish()
    }

    fn table(
        &mut self,
        name: &[u8],
        mut pairs: Vec<(Vec<u8>, Vec<u8>)>,
    ) -> Result<(), StorageError> {
        pairs.sort_unstable();
        let mut bucket = self.file.bucket(name);
        for (key, value) in &pairs {
            bucket.put(key, value)?;
        }
        bucket.finish()
    }
}

/// Returns the key of a member's entry in etcd's member buckets.
fn hex_id(id: u64) -> Vec<u8> {
    format!("{id:x}").into_bytes()
}
