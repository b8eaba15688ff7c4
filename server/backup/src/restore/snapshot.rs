//! Restore of an etcd or kvorum snapshot as the initial state of a new cluster.
//!
//! Each member is restored from the same file with the same options, so that everything except for the member's own
//! name must come out equal. The identity is written last: a member refuses to start from a partial restore.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use bytes::BytesMut;
use kvorum_core::alarm::AlarmStore;
use kvorum_core::auth::AuthStore;
use kvorum_core::backend::{FlushMetadata, MetadataWrite, Record};
use kvorum_core::ca::CaState;
use kvorum_core::mvcc::encoding::decode_meta;
use kvorum_core::mvcc::flush::encode_meta_i64;
use kvorum_core::mvcc::store::{META_FINISHED_COMPACT, META_SCHEDULED_COMPACT};
use kvorum_core::{ClusterId, Index, LeaseId, MemberId, Revision, Term};
use kvorum_etcd_files::bbolt::{
    ChecksumPolicy, SnapshotItem, SnapshotSummary, SnapshotTables, read_snapshot,
};
use kvorum_proto::etcdserverpb::{AlarmRequest, alarm_request::AlarmAction};
use kvorum_proto::leasepb::Lease;
use kvorum_proto::mvccpb::KeyValue;
use kvorum_storage::data_dir::{IDENTITY, RESTORING};
use kvorum_storage::temp_file::is_temp_file;
use kvorum_storage::{DataDir, StateStore, StateStoreOptions, StorageError, StoredIdentity};
use prost::Message as _;
use rustix::fs::{FlockOperation, flock};

use super::access_control::LaterAccess;
use super::initial_cluster::{InitialCluster, InitialMembers};
use super::initial_state::initial_metadata;
use super::snapshot_hash::canonical_record;
use super::status::open;
use super::{OfflineError, refused};
use crate::ca::migrate_ca;
use crate::cluster::identity::known_member;

/// Bytes of records per transaction.
const BATCH_BYTES: usize = 16 << 20;
/// First log index of a new cluster.
const FIRST_INDEX: Index = Index(1);
const FIRST_TERM: Term = Term(1);
/// TTL of a lease that is known from its keys only, seconds.
const ENDED_LEASE_TTL_S: i64 = 60;
/// Subdirectory of a data directory with keys and certificates.
const PKI: &str = "pki";
const AUTHORITY_LEFT: &str = "the certificate authority was left out: the new cluster creates one, and rejects \
                              certificates of the old one; to keep it, restore with --pki-dir and the directory pki \
                              of any member of the old cluster";
/// Entry that file systems create in an empty directory.
const NOT_OURS: &str = "lost+found";

/// Options of a restore.
#[derive(Clone, Debug)]
pub struct RestoreOptions {
    /// Snapshot file.
    pub file: PathBuf,
    /// Data directory of the member; empty or missing.
    pub data_dir: PathBuf,
    /// Name of the member to restore.
    pub name: String,
    /// All members of the new cluster.
    pub initial_cluster: InitialCluster,
    /// Peer URLs of this member.
    pub peer_urls: Vec<String>,
    /// Cluster token, from which ids are derived.
    pub token: String,
    /// Do not verify the SHA-256: the file was copied from a data directory.
    pub skip_hash_check: bool,
    /// Number added to the newest revision, with all history before marked as compacted; 0 for neither.
    pub bump_revision: i64,
    /// `pki` directory of any member of the old cluster, to keep its CA.
    pub pki_dir: Option<PathBuf>,
}

/// Result of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoredMember {
    /// Id of the new cluster.
    pub cluster_id: ClusterId,
    /// Id of the member.
    pub member_id: MemberId,
    /// First revision of the new cluster.
    pub revision: i64,
    /// Restored changes of keys.
    pub records: u64,
    /// Restored leases.
    pub leases: u64,
    /// Notes about data that was left out.
    pub notes: Vec<String>,
    /// Users, roles and permissions that are restored although they were removed after the restored moment.
    pub revived_access: Vec<String>,
}

/// Changes that were made after a snapshot.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LaterChanges {
    /// Changes in revision order. The first revision follows that of the snapshot or of the last changes.
    pub records: Vec<Record>,
    /// Leases of the changed keys.
    pub leases: Vec<Lease>,
    /// Users, roles and CA state, if they are known after the snapshot.
    pub access: Option<LaterAccess>,
}

/// Returns the next changes, or `None` after the last. An error ends the restore.
pub type NextChanges<'a> = dyn FnMut() -> Result<Option<LaterChanges>, String> + 'a;

/// Restores a snapshot into an empty directory.
///
/// # Errors
/// Returns an error if the directory is not empty, the file is damaged, or names and URLs do not match. A failed
/// restore leaves no files.
pub fn restore(options: &RestoreOptions) -> Result<RestoredMember, OfflineError> {
    restore_with(options, &mut || Ok(None))
}

/// Restores a snapshot and the changes after it into an empty directory.
///
/// # Errors
/// Returns the errors of `restore`, and those of `later`.
pub fn restore_with(
    options: &RestoreOptions,
    later: &mut NextChanges<'_>,
) -> Result<RestoredMember, OfflineError> {
    let dir = &options.data_dir;
    let existed = check_empty(dir)?;
    check_names(options)?;
    let _running = begin_restore(dir)?;
    let restored = RestoreJob::run(options, later);
    if restored.is_err() {
        clear(dir);
    }

    remove(&dir.join(RESTORING));
    if restored.is_err() && !existed {
        // Remaining files have been reported.
        let _ = fs::remove_dir(dir);
    }

    restored
}

/// Marks a new directory, so that it becomes no empty member if this process dies, and removes the files of an interrupted
/// restore. The directory is locked until the result is dropped.
///
/// # Errors
/// Returns an error if the directory has a member, cannot be written, or another restore into it is running.
pub fn begin_restore(dir: &Path) -> Result<File, OfflineError> {
    let failed = |error| refused(format!("{}: {error}", dir.display()));
    let made = DirBuilder::new().recursive(true).mode(0o700).create(dir);
    made.map_err(failed)?;
    let running = File::create(dir.join(RESTORING)).map_err(failed)?;
    flock(&running, FlockOperation::NonBlockingLockExclusive).map_err(|_| {
        refused(format!(
            "another restore into {} is running: wait for its end",
            dir.display()
        ))
    })?;

    // The other one may have ended since the directory was looked at.
    if dir.join(IDENTITY).exists() {
        remove(&dir.join(RESTORING));
        return check_empty(dir).map(|_| running);
    }

    clear(dir);
    // An interrupted restore without this mark could not be told from a damaged member.
    let synced = File::open(dir).and_then(|dir| dir.sync_all());
    synced.map_err(failed)?;
    Ok(running)
}

/// Removes the mark of `begin_restore`, unless another restore is running.
pub fn abandon_restore(dir: &Path) {
    let mark = dir.join(RESTORING);
    let running = File::open(&mark);
    if running.is_ok_and(|file| flock(&file, FlockOperation::NonBlockingLockExclusive).is_ok()) {
        remove(&mark);
    }
}

/// Returns `true` for an empty directory, or one with an interrupted restore, and `false` for a missing one.
///
/// # Errors
/// Returns an error if the directory has entries or cannot be read.
pub fn check_empty(dir: &Path) -> Result<bool, OfflineError> {
    let entries = match fs::read_dir(dir) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(false),
        Err(e) => return Err(refused(format!("list {}: {e}", dir.display()))),
        Ok(entries) => entries,
    };
    if dir.join(RESTORING).exists() && !dir.join(IDENTITY).exists() {
        return Ok(true);
    }

    for entry in entries {
        let entry = entry.map_err(|e| refused(format!("list {}: {e}", dir.display())))?;
        if !is_kept(&entry.file_name()) {
            return Err(refused(format!(
                "--data-dir {} is not empty (it holds {:?}): give a new directory",
                dir.display(),
                entry.file_name()
            )));
        }
    }

    Ok(true)
}

/// Checks names and URLs before the file is read. The ids do not matter here.
fn check_names(options: &RestoreOptions) -> Result<(), OfflineError> {
    let members = InitialMembers::new(&options.initial_cluster, &options.token, "");
    members.own(&options.name, &options.peer_urls).map(drop)
}

/// Returns `true` for entries that are no result of a restore, such as the snapshot that it reads.
fn is_kept(name: &OsStr) -> bool {
    name == NOT_OURS || name == RESTORING || is_temp_file(&name.to_string_lossy())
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
        tracing::warn!(path = %path.display(), %error, "it must be removed by hand");
    }
}

/// Restore in progress.
struct RestoreJob {
    state: StateStore,
    batch: Vec<Record>,
    batch_bytes: usize,
    arena: BytesMut,
    side: Vec<MetadataWrite>,
    auth: AuthStore,
    /// Revision that was raised without a change of a key.
    bare_revision: i64,
    newest_record: i64,
    /// Newest revision before a gap in the records. Gaps come from compaction, or from a revision raised by hand.
    gap_to: i64,
    leases: BTreeSet<i64>,
}

impl RestoreJob {
    fn new(state: StateStore) -> Self {
        Self {
            state,
            batch: Vec::new(),
            batch_bytes: 0,
            arena: BytesMut::new(),
            side: Vec::new(),
            auth: AuthStore::default(),
            bare_revision: 0,
            newest_record: 0,
            gap_to: 0,
            leases: BTreeSet::new(),
        }
    }

    fn run(
        options: &RestoreOptions,
        later: &mut NextChanges<'_>,
    ) -> Result<RestoredMember, OfflineError> {
        let source = open(&options.file)?;
        let mut dir = DataDir::open(&options.data_dir)?;
        let (state, _) = StateStore::open(dir.state_disk(), StateStoreOptions::default())?;
        let mut restoring = Self::new(state);
        let name = options.file.display().to_string();
        let trailer = if options.skip_hash_check {
            ChecksumPolicy::Ignored
        } else {
            ChecksumPolicy::Required
        };
        let mut summary = read_snapshot(source, &name, trailer, |item| restoring.take(item))?;
        let mut access = None;
        while let Some(mut changes) = later().map_err(refused)? {
            access = changes.access.take().or(access);
            restoring.take_later(changes, &mut summary)?;
        }

        let mut notes = notes(&summary);
        let SnapshotTables {
            auth_enabled,
            auth_revision,
            ..
        } = summary.tables;
        restoring.auth.import_state(auth_enabled, auth_revision);

        let revision = restoring.end_history(&summary, options.bump_revision)?;
        let salt = format!("/{:08x}/{}", summary.hash, summary.revision);
        let members = InitialMembers::new(&options.initial_cluster, &options.token, &salt);
        let own = members.own(&options.name, &options.peer_urls)?;
        let member_id = MemberId(own.id);
        let mut first = initial_metadata(&members.list, &[]);
        let mut trust = authority(&summary);
        let revived_access = access.map(|access| access.apply(&mut restoring.auth, &mut trust));

        match &options.pki_dir {
            Some(pki_dir) => {
                migrate_ca(pki_dir, &options.data_dir.join(PKI), &trust, own)
                    .map_err(|e| refused(format!("--pki-dir {}: {e}", pki_dir.display())))?;
                first.extend(trust.to_metadata_writes());
            }
            None if trust.is_initialized() => notes.push(AUTHORITY_LEFT.to_owned()),
            None => {}
        }

        restoring.finish(FlushMetadata {
            applied: FIRST_INDEX,
            term: FIRST_TERM,
            writes: first,
        })?;

        let restored = RestoredMember {
            cluster_id: members.cluster_id,
            member_id,
            revision,
            records: summary.records,
            leases: summary.leases,
            notes,
            revived_access: revived_access.unwrap_or_default(),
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

    fn take(&mut self, item: SnapshotItem) -> Result<(), StorageError> {
        match item {
            SnapshotItem::Record {
                revision,
                tombstone,
                kv,
            } => self.record(revision, tombstone, &kv),
            SnapshotItem::RevisionBump(main) => {
                self.bare_revision = self.bare_revision.max(main);
                Ok(())
            }
            SnapshotItem::Lease(lease) => {
                self.lease(&lease);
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

    fn lease(&mut self, lease: &Lease) {
        self.leases.insert(lease.id);
        let change = MetadataWrite::LeasePut(LeaseId(lease.id), lease.encode_to_vec().into());
        self.side.push(change);
    }

    fn take_later(
        &mut self,
        changes: LaterChanges,
        summary: &mut SnapshotSummary,
    ) -> Result<(), OfflineError> {
        changes.leases.iter().for_each(|lease| self.lease(lease));
        for record in changes.records {
            let main = record.revision.main;
            if main != summary.revision && main != summary.revision + 1 {
                return Err(refused(format!(
                    "the changes after revision {} are missing: the next ones are of revision {main}",
                    summary.revision
                )));
            }

            let lease = decode_meta(&record.kv).map_or(0, |meta| meta.lease);
            if lease != 0 && !self.leases.contains(&lease) {
                // It ended before its TTL could be archived, so its keys would soon have been deleted.
                self.lease(&Lease {
                    id: lease,
                    ttl: ENDED_LEASE_TTL_S,
                    remaining_ttl: 0,
                });
            }

            summary.revision = main;
            summary.records += 1;
            self.push(record)?;
        }

        summary.leases = self.leases.len() as u64;
        Ok(())
    }

    fn record(
        &mut self,
        revision: Revision,
        tombstone: bool,
        kv: &KeyValue,
    ) -> Result<(), StorageError> {
        let record = canonical_record(&mut self.arena, revision, tombstone, kv);
        self.push(record)
    }

    fn push(&mut self, record: Record) -> Result<(), StorageError> {
        let revision = record.revision;
        if revision.main > self.newest_record + 1 {
            self.gap_to = revision.main - 1;
        }

        self.newest_record = revision.main;
        self.batch_bytes += record.kv.len();
        self.batch.push(record);
        if self.batch_bytes < BATCH_BYTES {
            return Ok(());
        }

        self.flush(&FlushMetadata::default())
    }

    fn flush(&mut self, mark: &FlushMetadata) -> Result<(), StorageError> {
        self.batch_bytes = 0;
        self.state.flush(self.batch.drain(..), mark)?;
        Ok(())
    }

    /// Sets the compact revisions, and raises the revision if requested. Returns the first revision of the cluster.
    fn end_history(&mut self, summary: &SnapshotSummary, bump: i64) -> Result<i64, OfflineError> {
        let SnapshotTables {
            scheduled_compact,
            finished_compact,
            ..
        } = summary.tables;
        let mut compact = scheduled_compact.max(finished_compact);
        if self.bare_revision > self.newest_record.max(compact.unwrap_or(0)) {
            // No record has the newest revision, so only the compact revision can preserve it.
            compact = Some(self.bare_revision);
        }

        // Missing changes cannot be watched, so the history begins after them.
        compact = compact.max(Some(self.gap_to).filter(|gap_to| *gap_to > 1));
        let mut revision = summary.revision;
        if bump > 0 {
            revision = revision
                .checked_add(bump)
                // Leaves room for all future revisions.
                .filter(|revision| *revision <= i64::MAX / 2)
                .ok_or_else(|| refused("--bump-revision: too large for this snapshot"))?;
            compact = Some(revision);
        }

        for (name, at) in [
            (META_SCHEDULED_COMPACT, compact),
            (META_FINISHED_COMPACT, finished_compact),
        ] {
            let mark = at.map(|at| MetadataWrite::MetaPut(name.into(), encode_meta_i64(at)));
            self.side.extend(mark);
        }

        Ok(revision)
    }

    /// Writes the last batch with this metadata, which makes the state the base of the log.
    fn finish(mut self, mut metadata: FlushMetadata) -> Result<StateStore, StorageError> {
        metadata.writes.append(&mut self.side);
        metadata.writes.extend(self.auth.to_metadata_writes());
        self.state.flush_base(self.batch.drain(..), &metadata)?;
        Ok(self.state)
    }
}

/// Fills an empty state store with the keys, leases, users and alarms of an etcd's database file, and with `metadata`.
pub(super) fn import_database(
    dir: &DataDir,
    file: &Path,
    mut metadata: FlushMetadata,
) -> Result<StateStore, OfflineError> {
    let (state, _) = StateStore::open(dir.state_disk(), StateStoreOptions::default())?;
    let mut job = RestoreJob::new(state);
    let name = file.display().to_string();
    let summary = read_snapshot(open(file)?, &name, ChecksumPolicy::Ignored, |item| {
        job.take(item)
    })?;

    job.auth
        .import_state(summary.tables.auth_enabled, summary.tables.auth_revision);
    job.end_history(&summary, 0)?;
    let mut alarms = AlarmStore::default();
    for &(member_id, alarm) in &summary.tables.alarms {
        let request = AlarmRequest {
            action: AlarmAction::Activate.into(),
            member_id,
            alarm,
        };
        alarms.apply(&request, &mut metadata.writes);
    }

    Ok(job.finish(metadata)?)
}

/// Returns notes about data that was left out.
fn notes(summary: &SnapshotSummary) -> Vec<String> {
    let mut notes = Vec::new();
    if !summary.tables.alarms.is_empty() {
        notes.push(format!(
            "{} alarms were left out: they belong to members that are not in this cluster",
            summary.tables.alarms.len()
        ));
    }
    notes
}

/// Returns the CA state of a snapshot without the parts that belong to the old cluster.
fn authority(summary: &SnapshotSummary) -> CaState {
    let mut trust = CaState::default();
    for (name, row) in &summary.tables.ca_rows {
        // Keys of later versions are ignored.
        trust.restore(name, row);
    }
    trust.for_restored_cluster()
}
