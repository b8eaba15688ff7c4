//! Reads an etcd snapshot or database file entry by entry and validates it.

use bytes::Bytes;
use kvorum_core::types::{LeaseId, Revision};
use kvorum_proto::authpb::{Role, User};
use kvorum_proto::etcdserverpb::AlarmMember;
use kvorum_proto::leasepb::Lease;
use kvorum_proto::mvccpb::KeyValue;
use kvorum_storage::StorageError;
use prost::Message;

use super::checksum::ChecksumPolicy;
use super::read_at::{ReadAt, corrupt};
use super::reader::BoltFile;
use super::schema::{
    ALARM, AUTH, AUTH_ENABLED, AUTH_REVISION, AUTH_ROLES, AUTH_USERS, CA, CLUSTER, CLUSTER_VERSION,
    CONF_STATE, CONSISTENT_INDEX, FINISHED_COMPACT, KEY, LEASE, MEMBERS, MEMBERS_REMOVED, META,
    SCHEDULED_COMPACT, STORAGE_VERSION, SnapshotTables, TERM, read_revision,
};

/// Maximum number of members, alarms and removed members to read. They are kept in memory; no real cluster has as
/// many.
const SMALL_TABLE_MAX: usize = 65_536;
/// Maximum number of CA rows to read; far more than a cluster stores.
const CA_ROWS_MAX: usize = 1 << 18;

/// One entry of a snapshot, for the tables that are too large to be kept in memory.
#[derive(Clone, Debug, PartialEq)]
pub enum SnapshotItem {
    /// One change of a key. A tombstone contains only the key.
    Record {
        /// Revision of the change.
        revision: Revision,
        /// True for a delete.
        tombstone: bool,
        /// The key-value pair.
        kv: KeyValue,
    },
    /// The revision was advanced to this value by a restore, without a change of any key.
    RevisionBump(i64),
    /// A lease.
    Lease(Lease),
    /// A user, with the password hash.
    User(User),
    /// A role.
    Role(Role),
}

/// Summary of a complete snapshot.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SnapshotSummary {
    /// All tables except keys and leases.
    pub tables: SnapshotTables,
    /// Revision at which an etcd with this snapshot would be.
    pub revision: i64,
    /// Number of records, tombstones included.
    pub records: u64,
    /// Number of leases.
    pub leases: u64,
    /// Total size of the pages, bytes.
    pub bytes: u64,
    /// CRC-32C of all entries, as shown by `etcdutl snapshot status`.
    pub hash: u32,
}

/// Reads and validates a snapshot, and passes each entry to `visit`. `name` is used in error messages only.
///
/// # Errors
/// Returns an error if the file is damaged, was not written by etcd or cannot be read, or the error of `visit`.
pub fn read_snapshot<S: ReadAt>(
    source: S,
    name: &str,
    trailer: ChecksumPolicy,
    mut visit: impl FnMut(SnapshotItem) -> Result<(), StorageError>,
) -> Result<SnapshotSummary, StorageError> {
    let mut file = BoltFile::open(source, name, trailer)?;
    let buckets = file.buckets().to_vec();
    for needed in [KEY, META] {
        if !buckets.iter().any(|bucket| bucket.name == needed) {
            let shown = String::from_utf8_lossy(needed);
            let what = format!("it has no bucket {shown:?}, so no etcd wrote it");
            return Err(corrupt(name, what));
        }
    }

    let mut summary = SnapshotSummary {
        bytes: file.bytes(),
        revision: 1,
        ..SnapshotSummary::default()
    };
    for bucket in &buckets {
        summary.feed(&bucket.name);
        file.for_each(bucket, |key, value| {
            summary.feed(key);
            summary.feed(value);
            let entry = BucketEntry {
                name,
                bucket: &bucket.name,
                key,
                value,
            };
            match summary.add(&entry)? {
                Some(item) => visit(item),
                None => Ok(()),
            }
        })?;
    }

    let compacted = summary
        .tables
        .scheduled_compact
        .max(summary.tables.finished_compact);
    summary.revision = summary.revision.max(compacted.unwrap_or(0));
    Ok(summary)
}

/// Reads only the members, the applied index and the number of changes of users from a database file.
///
/// # Errors
/// Returns an error if the file is damaged or cannot be read.
pub fn read_members(source: impl ReadAt, name: &str) -> Result<SnapshotTables, StorageError> {
    let mut file = BoltFile::open(source, name, ChecksumPolicy::Ignored)?;
    let mut summary = SnapshotSummary::default();
    for bucket in file.buckets().to_vec() {
        if [META, MEMBERS, MEMBERS_REMOVED, AUTH].contains(&&*bucket.name) {
            file.for_each(&bucket, |key, value| {
                summary.add_small(&BucketEntry {
                    name,
                    bucket: &bucket.name,
                    key,
                    value,
                })
            })?;
        }
    }

    Ok(summary.tables)
}

/// Entry of a bucket, with its location for error messages.
struct BucketEntry<'a> {
    name: &'a str,
    bucket: &'a [u8],
    key: &'a [u8],
    value: &'a [u8],
}

impl BucketEntry<'_> {
    fn invalid(&self, what: &str) -> StorageError {
        let bucket = String::from_utf8_lossy(self.bucket);
        let key = self.key.get(..self.key.len().min(64)).unwrap_or_default();
        let key = key.escape_ascii();
        corrupt(
            self.name,
            format!("in bucket {bucket:?}, the entry \"{key}\" {what}"),
        )
    }

    fn number(&self) -> Result<u64, StorageError> {
        let bytes = self
            .value
            .try_into()
            .map_err(|_| self.invalid("is not a number of 8 bytes"))?;
        Ok(u64::from_be_bytes(bytes))
    }

    fn text(&self) -> Result<String, StorageError> {
        let text = String::from_utf8(self.value.to_vec());
        text.map_err(|_| self.invalid("is not a text"))
    }

    fn json<T: serde::de::DeserializeOwned>(&self) -> Result<T, StorageError> {
        serde_json::from_slice(self.value)
            .map_err(|e| self.invalid(&format!("is not the JSON it should be: {e}")))
    }

    fn message<M: Message + Default>(&self, bytes: &[u8]) -> Result<M, StorageError> {
        M::decode(Bytes::copy_from_slice(bytes))
            .map_err(|e| self.invalid(&format!("cannot be decoded: {e}")))
    }

    fn revision(&self) -> Result<i64, StorageError> {
        match read_revision(self.value) {
            Some((revision, false)) => Ok(revision.main),
            _ => Err(self.invalid("is not a revision")),
        }
    }

    fn record(&self) -> Result<SnapshotItem, StorageError> {
        let (revision, tombstone) = read_revision(self.key)
            .filter(|(revision, _)| revision.main > 0)
            .ok_or_else(|| self.invalid("is not a revision"))?;
        let kv: KeyValue = self.message(self.value)?;
        if self.value.is_empty() {
            return Ok(SnapshotItem::RevisionBump(revision.main));
        }
        if kv.key.is_empty() {
            return Err(self.invalid("is a change without a key"));
        }
        if !tombstone && kv.mod_revision != revision.main {
            return Err(self.invalid("is a change of another revision"));
        }

        if !tombstone && (kv.version < 1 || !(1..=revision.main).contains(&kv.create_revision)) {
            return Err(self.invalid("is a change that no history of a key has"));
        }
        Ok(SnapshotItem::Record {
            revision,
            tombstone,
            kv,
        })
    }

    fn lease(&self) -> Result<SnapshotItem, StorageError> {
        let lease: Lease = self.message(self.value)?;
        if self.key != lease.id.to_be_bytes().as_slice() || LeaseId(lease.id) == LeaseId(0) {
            return Err(self.invalid("is another lease than it is called"));
        }
        Ok(SnapshotItem::Lease(lease))
    }

    fn hex_id(&self) -> Result<u64, StorageError> {
        let id = std::str::from_utf8(self.key)
            .ok()
            .and_then(|id| u64::from_str_radix(id, 16).ok());
        id.ok_or_else(|| self.invalid("is not called by the id of a member"))
    }
}

impl SnapshotSummary {
    fn feed(&mut self, bytes: &[u8]) {
        self.hash = crc32c::crc32c_append(self.hash, bytes);
    }

    /// Stores an entry of a small table in the summary; returns any other entry.
    fn add(&mut self, entry: &BucketEntry<'_>) -> Result<Option<SnapshotItem>, StorageError> {
        let item = match entry.bucket {
            KEY => {
                let item = entry.record()?;
                if let SnapshotItem::Record {
                    revision: Revision { main, .. },
                    ..
                }
                | SnapshotItem::RevisionBump(main) = item
                {
                    self.revision = self.revision.max(main);
                }

                self.records += 1;
                item
            }
            LEASE => {
                self.leases += 1;
                entry.lease()?
            }
            AUTH_USERS => SnapshotItem::User(entry.message(entry.value)?),
            AUTH_ROLES => SnapshotItem::Role(entry.message(entry.value)?),
            _ => return self.add_small(entry).map(|()| None),
        };
        Ok(Some(item))
    }

    fn add_small(&mut self, entry: &BucketEntry<'_>) -> Result<(), StorageError> {
        let tables = &mut self.tables;
        let held = tables.members.len() + tables.members_removed.len() + tables.alarms.len();
        if held > SMALL_TABLE_MAX {
            return Err(entry.invalid("is one too many of its kind"));
        }

        match (entry.bucket, entry.key) {
            (META, CONSISTENT_INDEX) => tables.consistent_index = entry.number()?,
            (META, TERM) => tables.term = entry.number()?,
            (META, CONF_STATE) => tables.conf_state = Some(entry.json()?),
            (META, STORAGE_VERSION) => tables.storage_version = Some(entry.text()?),
            (META, SCHEDULED_COMPACT) => tables.scheduled_compact = Some(entry.revision()?),
            (META, FINISHED_COMPACT) => tables.finished_compact = Some(entry.revision()?),
            (CLUSTER, CLUSTER_VERSION) => tables.cluster_version = Some(entry.text()?),
            (AUTH, AUTH_REVISION) => tables.auth_revision = entry.number()?,
            (AUTH, AUTH_ENABLED) => tables.auth_enabled = entry.value == [1],
            (MEMBERS, _) => {
                entry.hex_id()?;
                tables.members.push(entry.json()?);
            }
            (MEMBERS_REMOVED, _) => tables.members_removed.push(entry.hex_id()?),
            (ALARM, _) => {
                let alarm: AlarmMember = entry.message(entry.key)?;
                tables.alarms.push((alarm.member_id, alarm.alarm));
            }
            (CA, name) => {
                let name = String::from_utf8(name.to_vec());
                let name = name.map_err(|_| entry.invalid("has no text for a name"))?;
                if tables.ca_rows.len() >= CA_ROWS_MAX {
                    return Err(entry.invalid("is one too many of its kind"));
                }
                let row = Bytes::copy_from_slice(entry.value);
                tables.ca_rows.push((name, row));
            }
            // Ignore entries of later etcd versions.
            _ => {}
        }

        Ok(())
    }
}
