//! Restores an etcd or kvorum snapshot as the initial state of a new cluster.
//!
//! Each member is restored separately from the same file, so the result must be deterministic. The identity is written
//! last, which prevents a member from starting on a partial restore.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use bytes::BytesMut;
use kvorum_core::alarm::AlarmStore;
use kvorum_core::auth::AuthStore;
use kvorum_core::backend::{FlushMetadata, MetadataWrite, Record};
use kvorum_core::membership::ClusterMembership;
use kvorum_core::mvcc::encoding::decode_meta;
use kvorum_core::mvcc::flush::encode_meta_i64;
use kvorum_core::mvcc::store::{META_FINISHED_COMPACT, META_SCHEDULED_COMPACT};
use kvorum_core::{ClusterId, Index, LeaseId, MemberId, Term};
use kvorum_etcd_files::bbolt::{
    ChecksumPolicy, SnapshotItem, SnapshotSummary, SnapshotTables, read_snapshot,
};
use kvorum_host::durable;
use kvorum_member::internals::known_member;
use kvorum_proto::etcdserverpb::AlarmRequest;
use kvorum_proto::etcdserverpb::alarm_request::AlarmAction;
use kvorum_proto::leasepb::Lease;
use kvorum_storage::data_dir::{IDENTITY, LOCK, Marker, is_host_entry};
use kvorum_storage::temp_file::is_temp_file;
use kvorum_storage::{DataDir, StateStore, StateStoreOptions, StorageError, StoredIdentity};
use kvorum_types::shell_quote;
use prost::Message as _;
use rustix::fs::{FlockOperation, flock};

use super::initial_cluster::InitialMembers;
use super::live_leases::KnownLeases;
use super::options::RestoreOptions;
use super::origin::RestoreOrigin;
use super::record_queue::{RecordQueue, write_records};
use super::site_state::{event_writes, restore_site};
use crate::format::{LeaseTerms, full_lease};
use crate::offline::{
    OfflineError, canonical_record, initial_metadata, open, reject_database_copy, rejected,
};

/// First log index of a new cluster.
const FIRST_INDEX: Index = Index(1);
const FIRST_TERM: Term = Term(1);
/// TTL in seconds for a lease that is known only from its keys.
const EXPIRED_LEASE_TTL_S: i64 = 60;

/// Result of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoredMember {
    /// ID of the new cluster.
    pub cluster_id: ClusterId,
    pub member_id: MemberId,
    /// First revision of the new cluster.
    pub revision: i64,
    /// Number of restored key changes.
    pub records: u64,
    /// Number of restored leases.
    pub leases: u64,
    /// Notes about data that was not restored.
    pub notes: Vec<String>,
}

/// Changes that were made after a snapshot.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct LaterChanges {
    /// Changes in revision order, continuing from the snapshot or the previous batch.
    pub(super) records: Vec<Record>,
    /// Leases of the changed keys.
    pub(super) leases: Vec<Lease>,
    /// Leases that are known to exist after these changes. If set, any other lease without keys has ended.
    pub(super) live_leases: Option<KnownLeases>,
}

/// Returns the next batch of changes, or `None` after the last one. An error aborts the restore.
pub(super) type NextChanges<'a> =
    dyn FnMut() -> Result<Option<LaterChanges>, Box<dyn std::error::Error + Send + Sync>> + 'a;

/// Restores a snapshot into an empty directory.
///
/// # Errors
/// Fails if the directory is not empty, the file is corrupt, or the name and URLs do not match the initial cluster. A
/// failed restore leaves no files.
pub fn restore(options: &RestoreOptions) -> Result<RestoredMember, OfflineError> {
    restore_with(options, "a snapshot file", &mut || Ok(None))
}

/// Restores a snapshot and the changes after it into an empty directory. `origin` names them in the cluster's first event.
pub(super) fn restore_with(
    options: &RestoreOptions,
    origin: &str,
    later: &mut NextChanges<'_>,
) -> Result<RestoredMember, OfflineError> {
    let dir = &options.data_dir;
    let existed = check_empty(dir)?;
    check_names(options)?;
    let _lock = begin_restore(dir)?;
    let restored = RestoreJob::run(options, origin, later);
    if restored.is_err() {
        clear(dir);
    }

    remove(&dir.join(Marker::Restoring.name()));
    if restored.is_err() && !existed {
        remove_if_empty(dir);
    }

    restored
}

/// Removes a directory that a restore has created, if it has nothing but the lock file.
pub(super) fn remove_if_empty(dir: &Path) {
    let is_lock =
        |entry: std::io::Result<fs::DirEntry>| entry.is_ok_and(|entry| entry.file_name() == LOCK);
    if fs::read_dir(dir).is_ok_and(|mut entries| entries.all(is_lock)) {
        remove(dir);
    }
}

/// Marks a directory as being restored, so that it does not start as an empty member if this process dies, and removes
/// the files of an interrupted restore. The directory is locked until the result is dropped.
///
/// # Errors
/// Fails if the directory contains a member, is not writable, or is locked by another restore.
pub(super) fn begin_restore(dir: &Path) -> Result<File, OfflineError> {
    check_not_reinstating(dir)?;

    let failed = |error| rejected(format!("{}: {error}", dir.display()));
    let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
    created.map_err(failed)?;
    let lock = File::create(dir.join(Marker::Restoring.name())).map_err(failed)?;
    flock(&lock, FlockOperation::NonBlockingLockExclusive).map_err(|_| {
        rejected(format!(
            "another restore into {} is in progress: wait for it to finish",
            dir.display()
        ))
    })?;

    // A concurrent restore may have completed since the directory was checked.
    if dir.join(IDENTITY).exists() {
        remove(&dir.join(Marker::Restoring.name()));
        return check_empty(dir).map(|_| lock);
    }

    clear(dir);
    // Without a durable marker, an interrupted restore would be indistinguishable from a corrupt member.
    durable::sync_dir(dir).map_err(failed)?;
    Ok(lock)
}

/// Removes the marker of [`begin_restore`], unless another restore is running.
pub(super) fn abandon_restore(dir: &Path) {
    let marker = dir.join(Marker::Restoring.name());
    let lock = File::open(&marker);
    if lock.is_ok_and(|file| flock(&file, FlockOperation::NonBlockingLockExclusive).is_ok()) {
        remove(&marker);
    }
}

/// Checks that a directory does not hold a part of a member whose move back from `replaced` was interrupted.
///
/// Such a move sets the same marker as a restore, but with its source as the text. Its files are the only copy.
///
/// # Errors
/// Fails with the command that completes the move, or if the marker cannot be read.
pub fn check_not_reinstating(dir: &Path) -> Result<(), OfflineError> {
    if dir.join(IDENTITY).exists() {
        return Ok(());
    }

    let text = Marker::Restoring.read(dir);
    let text = text.map_err(|e| rejected(format!("failed to read {}: {e}", dir.display())))?;
    match text.filter(|source| !source.is_empty()) {
        None => Ok(()),
        Some(source) => Err(rejected(format!(
            "moving a member's files back into {} was interrupted; to complete it, run: kvorum recover reinstate {}",
            dir.display(),
            shell_quote(&source)
        ))),
    }
}

/// Checks that a directory is missing, empty, or holds an interrupted restore. Returns whether it exists.
pub fn check_empty(dir: &Path) -> Result<bool, OfflineError> {
    let entries = match fs::read_dir(dir) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(false),
        Err(e) => return Err(rejected(format!("failed to list {}: {e}", dir.display()))),
        Ok(entries) => entries,
    };
    check_not_reinstating(dir)?;
    if Marker::Restoring.is_set(dir) && !dir.join(IDENTITY).exists() {
        return Ok(true);
    }

    for entry in entries {
        let entry =
            entry.map_err(|e| rejected(format!("failed to list {}: {e}", dir.display())))?;
        if !is_kept(&entry.file_name()) {
            return Err(rejected(format!(
                "--data-dir {} is not empty (it contains {:?}): specify a new directory",
                dir.display(),
                entry.file_name()
            )));
        }
    }

    Ok(true)
}

/// Checks names and URLs before the file is read. The IDs do not matter here.
fn check_names(options: &RestoreOptions) -> Result<(), OfflineError> {
    let members = InitialMembers::new(&options.initial_cluster, &options.token, "");
    members.own(&options.name, &options.peer_urls).map(drop)
}

/// Returns `true` for entries that a restore does not produce, such as the snapshot being read.
fn is_kept(name: &OsStr) -> bool {
    let name = name.to_string_lossy();
    is_host_entry(&name) || name == Marker::Restoring.name() || is_temp_file(&name)
}

/// Removes the files of a failed or interrupted restore; the directory was empty before.
fn clear(dir: &Path) {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| !is_kept(&entry.file_name())) {
        remove(&entry.path());
    }
}

fn remove(path: &Path) {
    let removed = if path.is_dir() {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    };
    if let Err(error) = removed {
        tracing::warn!(path = %path.display(), %error, "failed to remove file; remove it manually");
    }
}

/// Restore in progress.
struct RestoreJob {
    arena: BytesMut,
    metadata_writes: Vec<MetadataWrite>,
    auth: AuthStore,
    /// Highest revision that was bumped without a key change.
    bumped_revision: i64,
    last_record_revision: i64,
    /// Last revision of the latest gap in the records. Gaps result from compaction or from a revision bump.
    gap_to: i64,
    leases: BTreeMap<i64, Lease>,
    snapshot_leases: HashSet<i64>,
    /// Lease of each key that has one, after the records so far.
    leased_keys: HashMap<Vec<u8>, i64>,
}

impl RestoreJob {
    fn new() -> Self {
        Self {
            arena: BytesMut::new(),
            metadata_writes: Vec::new(),
            auth: AuthStore::default(),
            bumped_revision: 0,
            last_record_revision: 0,
            gap_to: 0,
            leases: BTreeMap::new(),
            snapshot_leases: HashSet::new(),
            leased_keys: HashMap::new(),
        }
    }

    fn run(
        options: &RestoreOptions,
        origin: &str,
        later: &mut NextChanges<'_>,
    ) -> Result<RestoredMember, OfflineError> {
        let source = open(&options.file)?;
        let mut dir = DataDir::open(&options.data_dir)?;
        let (state, _) = StateStore::open(dir.state_disk(), StateStoreOptions::default())?;
        let mut job = Self::new();
        let name = options.file.display().to_string();
        let checksum = if options.skip_hash_check {
            ChecksumPolicy::Ignored
        } else {
            reject_database_copy(&options.file)?;
            ChecksumPolicy::Required
        };
        let summary = write_records(&state, |queue| {
            let add = |item| job.add_item(item, queue);
            let mut summary = read_snapshot(source, &name, checksum, add)?;
            while let Some(changes) = later().map_err(OfflineError::Changes)? {
                job.add_changes(changes, &mut summary, queue)?;
            }
            Ok(summary)
        })?;

        let mut notes = notes(&summary);
        let SnapshotTables {
            auth_enabled,
            auth_revision,
            ..
        } = summary.tables;
        job.auth.import_state(auth_enabled, auth_revision);

        let bumped = options.bumped_revision(summary.revision)?;
        let revision = job.finish_history(&summary, bumped);
        let salt = format!("/{:08x}/{}", summary.hash, summary.revision);
        let members = InitialMembers::new(&options.initial_cluster, &options.token, &salt);
        let own = members.own(&options.name, &options.peer_urls)?;
        let member_id = MemberId(own.id);
        let mut writes = initial_metadata(&members.list, &[]);
        if let Some(site) = options.site.as_ref().filter(|site| site.founders > 1) {
            writes.extend(
                ClusterMembership::default()
                    .with_founders(site.founders)
                    .to_metadata_writes(),
            );
        }
        writes.extend(restore_site(&summary.tables, options, own, &mut notes)?);

        // Members that are restored separately, as with etcdutl, must get the same state, and an event has a time.
        if let Some(site) = &options.site {
            job.auth = site.access.site.auth.clone();
            job.disown_leases(&site.access.chosen_users);
            writes.extend(site.access.record_writes.clone());

            let restored = summary.revision;
            let continued = RestoreOrigin {
                restored_revision: restored,
                first_revision: revision,
            };
            writes.extend(continued.writes());

            let detail =
                format!("to revision {restored} from {origin}; any later changes are lost");
            writes.extend(event_writes(detail, &job.auth)?);
        }

        let metadata = FlushMetadata {
            applied: FIRST_INDEX,
            term: FIRST_TERM,
            writes,
        };
        job.finish(&state, metadata)?;
        drop(state);

        let restored = RestoredMember {
            cluster_id: members.cluster_id,
            member_id,
            revision,
            records: summary.records,
            leases: summary.leases,
            notes,
        };
        dir.set_identity(StoredIdentity {
            cluster_id: members.cluster_id,
            member_id,
            name: options.name.clone(),
            members: members.list.iter().map(known_member).collect(),
            ..StoredIdentity::default()
        })?;
        Ok(restored)
    }

    fn add_item(
        &mut self,
        item: SnapshotItem,
        queue: &mut RecordQueue<'_>,
    ) -> Result<(), StorageError> {
        match item {
            SnapshotItem::Record {
                revision,
                tombstone,
                kv,
                stamp,
            } => {
                let record = canonical_record(&mut self.arena, revision, tombstone, &kv, stamp);
                self.track(&record);
                queue.push(record)
            }
            SnapshotItem::RevisionBump(main) => {
                self.bumped_revision = self.bumped_revision.max(main);
                Ok(())
            }
            SnapshotItem::Lease(lease) => {
                self.snapshot_leases.insert(lease.id);
                self.leases.insert(lease.id, lease);
                Ok(())
            }
            SnapshotItem::User(user) => {
                self.auth.import_user(user);
                Ok(())
            }
            SnapshotItem::Role(role) => {
                self.auth.import_role(role);
                Ok(())
            }
        }
    }

    /// Keeps the leases that have keys, and the `known` ones. All get their full TTL, because a checkpoint in the
    /// snapshot may have been renewed since. Only `known` has owners, because the user may have been replaced since too.
    fn remove_ended_leases(&mut self, mut known: KnownLeases) {
        known
            .later
            .retain(|id, _| self.snapshot_leases.contains(id));
        let attached: HashSet<i64> = self.leased_keys.values().copied().collect();
        let with_keys = self
            .leases
            .values()
            .filter(|lease| attached.contains(&lease.id));

        let kept = with_keys
            .map(|lease| (lease.id, LeaseTerms::unowned(lease.ttl)))
            .chain(known.later)
            .chain(known.live);
        self.leases = kept.map(|lease| (lease.0, full_lease(lease))).collect();
    }

    /// Takes a lease from its owner if the restore withholds that user, or its permission to write one of the lease's keys.
    fn disown_leases(&mut self, chosen: &AuthStore) {
        for (key, id) in &self.leased_keys {
            if let Some(lease) = self.leases.get_mut(id)
                && chosen.may_write(&lease.owner, key)
                && !self.auth.may_write(&lease.owner, key)
            {
                lease.owner.clear();
            }
        }

        for lease in self.leases.values_mut() {
            if chosen.user(&lease.owner).is_some() && self.auth.user(&lease.owner).is_none() {
                lease.owner.clear();
            }
        }
    }

    fn add_changes(
        &mut self,
        changes: LaterChanges,
        summary: &mut SnapshotSummary,
        queue: &mut RecordQueue<'_>,
    ) -> Result<(), OfflineError> {
        let leases = changes.leases.into_iter();
        self.leases.extend(leases.map(|lease| (lease.id, lease)));
        for record in changes.records {
            let main = record.revision.main;
            if main != summary.revision && main != summary.revision + 1 {
                return Err(rejected(format!(
                    "changes after revision {} are missing: the next available revision is {main}",
                    summary.revision
                )));
            }

            let lease = decode_meta(&record.kv).map_or(0, |meta| meta.lease);
            if lease != 0 {
                // If the lease ended before its TTL was archived, its keys were about to be deleted.
                let expired = full_lease((lease, LeaseTerms::unowned(EXPIRED_LEASE_TTL_S)));
                self.leases.entry(lease).or_insert(expired);
            }

            summary.revision = main;
            summary.records += 1;
            self.track(&record);
            queue.push(record)?;
        }

        if let Some(live) = changes.live_leases {
            self.remove_ended_leases(live);
        }
        summary.leases = self.leases.len() as u64;
        Ok(())
    }

    /// Follows the gaps in the revisions, and the leases of the keys.
    fn track(&mut self, record: &Record) {
        let revision = record.revision;
        if revision.main > self.last_record_revision + 1 {
            self.gap_to = revision.main - 1;
        }

        match decode_meta(&record.kv) {
            Some(meta) if meta.lease != 0 && !record.tombstone => {
                self.leased_keys.insert(meta.key.to_vec(), meta.lease);
            }
            Some(meta) if !self.leased_keys.is_empty() => drop(self.leased_keys.remove(meta.key)),
            _ => {}
        }

        self.last_record_revision = revision.main;
    }

    /// Sets the compact revisions, and continues at the `bumped` one if there is one. Returns the first revision of the cluster.
    fn finish_history(&mut self, summary: &SnapshotSummary, bumped: Option<i64>) -> i64 {
        let SnapshotTables {
            scheduled_compact,
            finished_compact,
            ..
        } = summary.tables;
        let mut compact = scheduled_compact.max(finished_compact);
        if self.bumped_revision > self.last_record_revision.max(compact.unwrap_or(0)) {
            // No record has the latest revision, so only the compact revision can preserve it.
            compact = Some(self.bumped_revision);
        }

        // Missing changes cannot be watched, so the history starts after them.
        compact = compact.max(Some(self.gap_to).filter(|gap_to| *gap_to > 1));
        compact = bumped.or(compact);

        for (name, compact_revision) in [
            (META_SCHEDULED_COMPACT, compact),
            (META_FINISHED_COMPACT, finished_compact),
        ] {
            let write = compact_revision.map(|compact_revision| {
                MetadataWrite::MetaPut(name.into(), encode_meta_i64(compact_revision))
            });
            self.metadata_writes.extend(write);
        }

        bumped.unwrap_or(summary.revision)
    }

    /// Writes the tables with this metadata, which makes the state the base of the log.
    fn finish(
        mut self,
        state: &StateStore,
        mut metadata: FlushMetadata,
    ) -> Result<(), StorageError> {
        let leases = self
            .leases
            .values()
            .map(|lease| MetadataWrite::LeasePut(LeaseId(lease.id), lease.encode_to_vec().into()));
        metadata.writes.extend(leases);
        metadata.writes.append(&mut self.metadata_writes);
        metadata.writes.extend(self.auth.to_metadata_writes());
        state.flush_base(std::iter::empty(), &metadata)?;
        Ok(())
    }
}

/// Fills an empty state store with `metadata` and the keys, leases, users and alarms of an etcd database file.
pub(crate) fn import_database(
    dir: &DataDir,
    file: &Path,
    mut metadata: FlushMetadata,
) -> Result<StateStore, OfflineError> {
    let (state, _) = StateStore::open(dir.state_disk(), StateStoreOptions::default())?;
    let mut job = RestoreJob::new();
    let name = file.display().to_string();
    let summary = write_records(&state, |queue| {
        let add = |item| job.add_item(item, queue);
        Ok(read_snapshot(
            open(file)?,
            &name,
            ChecksumPolicy::Ignored,
            add,
        )?)
    })?;

    job.auth
        .import_state(summary.tables.auth_enabled, summary.tables.auth_revision);
    job.finish_history(&summary, None);
    let mut alarms = AlarmStore::default();
    for &(member_id, alarm) in &summary.tables.alarms {
        let request = AlarmRequest {
            action: AlarmAction::Activate.into(),
            member_id,
            alarm,
        };
        alarms.apply(&request, &mut metadata.writes);
    }

    job.finish(&state, metadata)?;
    Ok(state)
}

/// Returns notes about data that is not restored.
fn notes(summary: &SnapshotSummary) -> Vec<String> {
    let mut notes = Vec::new();
    if !summary.tables.alarms.is_empty() {
        notes.push(format!(
            "skipped {} of members that are not in this cluster",
            kvorum_admin_api::format::plural(summary.tables.alarms.len() as u64, "alarm", "alarms")
        ));
    }
    notes
}
