//! Reads an etcd snapshot or database file entry by entry and validates it.

use std::{panic, thread};

use bytes::Bytes;
use kvorum_core::types::{LeaseId, Revision};
use kvorum_proto::authpb::{Role, User};
use kvorum_proto::etcdserverpb::AlarmMember;
use kvorum_proto::leasepb::Lease;
use kvorum_proto::mvccpb::KeyValue;
use kvorum_storage::StorageError;
use prost::Message;

use super::checksum::{ChecksumPolicy, checked_len};
use super::read_at::{ReadAt, corrupt};
use super::reader::{BoltFile, Element};
use super::schema::{
    ALARM, AUTH, AUTH_ENABLED, AUTH_REVISION, AUTH_ROLES, AUTH_USERS, CA, CLUSTER, CLUSTER_VERSION,
    CONF_STATE, CONSISTENT_INDEX, FINISHED_COMPACT, KEY, LEASE, MEMBERS, MEMBERS_REMOVED, META,
    SCHEDULED_COMPACT, STAMPS, STORAGE_VERSION, SnapshotTables, TERM, read_revision,
};
use super::stamps::StampReader;

/// Maximum number of members, alarms and removed members to read. They are kept in memory; no real cluster comes close.
const SMALL_TABLE_MAX: usize = 65_536;
/// Maximum number of CA rows to read; far more than a cluster stores.
const NATIVE_ROWS_MAX: usize = 1 << 18;

/// One entry of a snapshot, for the tables that are too large to be kept in memory.
#[derive(Clone, Debug, PartialEq)]
pub enum SnapshotItem {
    /// One change of a key. A tombstone contains only the key.
    Record {
        revision: Revision,
        /// True for a delete.
        tombstone: bool,
        kv: KeyValue,
        /// Encoded time and user of the change; empty if etcd made it.
        stamp: Bytes,
    },
    /// The revision was advanced to this value by a restore, without a change of any key.
    RevisionBump(i64),
    Lease(Lease),
    /// A user, with the password hash.
    User(User),
    Role(Role),
}

/// Summary of a complete snapshot.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SnapshotSummary {
    /// All tables except keys and leases.
    pub tables: SnapshotTables,
    /// Current revision of an etcd that is restored from this snapshot.
    pub revision: i64,
    /// Number of records, tombstones included.
    pub records: u64,
    /// Number of leases.
    pub leases: u64,
    /// Total size of the pages in bytes.
    pub bytes: u64,
    /// CRC-32C of all entries, as shown by `etcdutl snapshot status`.
    pub hash: u32,
}

/// Reads and validates a snapshot, and passes each entry to `visit`. `name` is used in error messages only.
///
/// The SHA-256 is verified on a second thread meanwhile, so the entries count only if the result is `Ok`. A record shares
/// a large buffer with its neighbors; copy what has to be kept.
///
/// # Errors
/// Returns an error if the file is corrupt, was not written by etcd or cannot be read, or the error of `visit`.
pub fn read_snapshot<S: ReadAt + Sync>(
    source: S,
    name: &str,
    trailer: ChecksumPolicy,
    mut visit: impl FnMut(SnapshotItem) -> Result<(), StorageError>,
) -> Result<SnapshotSummary, StorageError> {
    if trailer == ChecksumPolicy::Ignored {
        return read_entries(&source, name, &mut visit);
    }

    thread::scope(|scope| {
        let checking = thread::Builder::new()
            .spawn_scoped(scope, || checked_len(&source, name, trailer))
            .map_err(|error| StorageError::io(name, "start a thread to verify", error))?;
        let summary = read_entries(&source, name, &mut visit);

        // A wrong checksum explains any other error.
        let checked = checking.join();
        checked.unwrap_or_else(|payload| panic::resume_unwind(payload))?;
        summary
    })
}

/// Not generic, so that it is compiled once, and for speed even if the caller's crate is optimized for size.
fn read_entries(
    source: &dyn ReadAt,
    name: &str,
    visit: &mut dyn FnMut(SnapshotItem) -> Result<(), StorageError>,
) -> Result<SnapshotSummary, StorageError> {
    let mut file = BoltFile::open(source, name, ChecksumPolicy::Ignored)?;
    let buckets = file.buckets().to_vec();
    for required in [KEY, META] {
        if !buckets.iter().any(|bucket| bucket.name == required) {
            let bucket = String::from_utf8_lossy(required);
            let reason = format!("not an etcd database: no bucket {bucket:?}");
            return Err(corrupt(name, reason));
        }
    }

    // The records need their stamps, which follow them. A bucket can be read only once, so its rows are kept for the hash.
    let (mut stamps, mut stamp_rows) = (StampReader::default(), Vec::new());
    if let Some(bucket) = buckets.iter().find(|bucket| bucket.name == STAMPS) {
        file.for_each(bucket, |key, value| {
            let value = Bytes::copy_from_slice(value);
            stamp_rows.extend([Bytes::copy_from_slice(key), value.clone()]);
            let added = stamps.add_row(key, value);
            added.ok_or_else(|| corrupt(name, "the times of the revisions are invalid".to_owned()))
        })?;
    }

    let mut summary = SnapshotSummary {
        bytes: file.bytes(),
        revision: 1,
        ..SnapshotSummary::default()
    };
    for bucket in &buckets {
        summary.update(&bucket.name);
        if bucket.name == STAMPS {
            stamp_rows.iter().for_each(|part| summary.update(part));
            continue;
        }

        file.for_each_element(bucket, |element| {
            summary.update(element.key);
            summary.update(element.value);
            let entry = BucketEntry::new(name, &bucket.name, element);
            match summary.add(&entry, &mut stamps)? {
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

/// Reads only the members, the applied index and the auth revision from a database file.
pub fn read_members(source: impl ReadAt, name: &str) -> Result<SnapshotTables, StorageError> {
    read_buckets(source, name, &[META, MEMBERS, MEMBERS_REMOVED, AUTH])
}

/// Reads only the users, the roles, the state of authentication and kvorum's own rows. Does not verify the SHA-256.
pub fn read_access(source: impl ReadAt, name: &str) -> Result<SnapshotTables, StorageError> {
    read_buckets(source, name, &[AUTH, AUTH_ROLES, AUTH_USERS, CA, MEMBERS])
}

fn read_buckets(
    source: impl ReadAt,
    name: &str,
    wanted: &[&[u8]],
) -> Result<SnapshotTables, StorageError> {
    let mut file = BoltFile::open(source, name, ChecksumPolicy::Ignored)?;
    let mut buckets = file.buckets().to_vec();
    buckets.retain(|bucket| wanted.contains(&&*bucket.name));

    let mut summary = SnapshotSummary::default();
    let mut stamps = StampReader::default();
    for bucket in &buckets {
        file.for_each_element(bucket, |element| {
            let entry = BucketEntry::new(name, &bucket.name, element);
            match summary.add(&entry, &mut stamps)? {
                Some(SnapshotItem::User(user)) => summary.tables.users.push(user),
                Some(SnapshotItem::Role(role)) => summary.tables.roles.push(role),
                _ => {}
            }
            Ok(())
        })?;
    }

    Ok(summary.tables)
}

/// Entry of a bucket, with its location for error messages.
struct BucketEntry<'a> {
    name: &'a str,
    bucket: &'a [u8],
    key: &'a [u8],
    value: &'a [u8],
    page: &'a Bytes,
}

impl<'a> BucketEntry<'a> {
    const fn new(name: &'a str, bucket: &'a [u8], element: Element<'a>) -> Self {
        Self {
            name,
            bucket,
            key: element.key,
            value: element.value,
            page: element.page,
        }
    }

    fn invalid(&self, reason: &str) -> StorageError {
        let bucket = String::from_utf8_lossy(self.bucket);
        let key = self
            .key
            .get(..self.key.len().min(64))
            .unwrap_or_default()
            .escape_ascii();
        corrupt(
            self.name,
            format!("in bucket {bucket:?}, the entry \"{key}\" {reason}"),
        )
    }

    fn number(&self) -> Result<u64, StorageError> {
        let bytes = self
            .value
            .try_into()
            .map_err(|_| self.invalid("is not an 8-byte integer"))?;
        Ok(u64::from_be_bytes(bytes))
    }

    fn text(&self) -> Result<String, StorageError> {
        let text = String::from_utf8(self.value.to_vec());
        text.map_err(|_| self.invalid("is not valid UTF-8"))
    }

    fn json<T: serde::de::DeserializeOwned>(&self) -> Result<T, StorageError> {
        serde_json::from_slice(self.value)
            .map_err(|e| self.invalid(&format!("is not valid JSON: {e}")))
    }

    fn message<M: Message + Default>(&self, bytes: &[u8]) -> Result<M, StorageError> {
        self.decode(Bytes::copy_from_slice(bytes))
    }

    fn decode<M: Message + Default>(&self, bytes: Bytes) -> Result<M, StorageError> {
        M::decode(bytes).map_err(|e| self.invalid(&format!("cannot be decoded: {e}")))
    }

    fn revision(&self) -> Result<i64, StorageError> {
        match read_revision(self.value) {
            Some((revision, false)) => Ok(revision.main),
            _ => Err(self.invalid("is not a revision")),
        }
    }

    fn record(&self, stamps: &mut StampReader) -> Result<SnapshotItem, StorageError> {
        let (revision, tombstone) = read_revision(self.key)
            .filter(|(revision, _)| revision.main > 0)
            .ok_or_else(|| self.invalid("is not a revision"))?;
        let kv: KeyValue = self.decode(self.page.slice_ref(self.value))?;
        if self.value.is_empty() {
            return Ok(SnapshotItem::RevisionBump(revision.main));
        }
        if kv.key.is_empty() {
            return Err(self.invalid("has an empty key"));
        }
        if !tombstone && kv.mod_revision != revision.main {
            return Err(self.invalid("has a mismatched mod revision"));
        }

        if !tombstone && (kv.version < 1 || !(1..=revision.main).contains(&kv.create_revision)) {
            return Err(self.invalid("has an invalid version or create revision"));
        }
        Ok(SnapshotItem::Record {
            revision,
            tombstone,
            kv,
            stamp: stamps.stamp_of(revision.main),
        })
    }

    fn lease(&self) -> Result<SnapshotItem, StorageError> {
        let lease: Lease = self.message(self.value)?;
        if self.key != lease.id.to_be_bytes().as_slice() || LeaseId(lease.id) == LeaseId(0) {
            return Err(self.invalid("has an invalid or mismatched lease ID"));
        }
        Ok(SnapshotItem::Lease(lease))
    }

    fn hex_id(&self) -> Result<u64, StorageError> {
        let id = std::str::from_utf8(self.key)
            .ok()
            .and_then(|id| u64::from_str_radix(id, 16).ok());
        id.ok_or_else(|| self.invalid("is not a valid member ID"))
    }
}

impl SnapshotSummary {
    fn update(&mut self, bytes: &[u8]) {
        self.hash = crc32c::crc32c_append(self.hash, bytes);
    }

    /// Stores an entry of a small table in the summary; returns any other entry.
    fn add(
        &mut self,
        entry: &BucketEntry<'_>,
        stamps: &mut StampReader,
    ) -> Result<Option<SnapshotItem>, StorageError> {
        let item = match entry.bucket {
            KEY => {
                let item = entry.record(stamps)?;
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
        let count = tables.members.len() + tables.members_removed.len() + tables.alarms.len();
        if count > SMALL_TABLE_MAX {
            return Err(entry.invalid("exceeds the maximum number of entries"));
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
                let name = String::from_utf8(name.to_vec())
                    .map_err(|_| entry.invalid("has a key that is not valid UTF-8"))?;
                if tables.native_rows.len() >= NATIVE_ROWS_MAX {
                    return Err(entry.invalid("exceeds the maximum number of entries"));
                }
                let row = Bytes::copy_from_slice(entry.value);
                tables.native_rows.push((name, row));
            }
            // Ignore entries of later etcd versions.
            _ => {}
        }

        Ok(())
    }
}
