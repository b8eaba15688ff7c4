//! Recovery from quorum loss: one surviving member becomes the only member of a new cluster.
//!
//! All entries in its log are treated as committed, as it may not have learned that an entry acknowledged by the lost
//! leader was committed. Entries missing from its log are lost, but clients may have seen their revisions, so the
//! revision is bumped beyond them. The cluster gets a new ID, so that no member of the old cluster connects to it.
//!
//! The new identity is written first, then the state in one transaction. After a crash between the two, the member
//! starts without reachable peers, waits, and can be recovered again.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_core::alarm::META_PREFIX as META_ALARM;
use kvorum_core::backend::MetadataWrite;
use kvorum_core::console::ConsoleStore;
use kvorum_core::membership::ClusterMembership;
use kvorum_core::mvcc::HistoryPosition;
use kvorum_core::raft_log::{EntryKind, LogPosition};
use kvorum_core::{ClusterId, MemberId, StateMachine};
use kvorum_host::durable;
use kvorum_member::Record;
use kvorum_member::internals::known_member;
use kvorum_proto::kvorumpb::console_op::Op;
use kvorum_proto::kvorumpb::{AuditEvent, ConsoleOp};
use kvorum_proto::{AuditOperation, etcdserverpb as pb};
use kvorum_storage::data_dir::{IDENTITY, Marker, STATE};
use kvorum_storage::{
    DataDir, DataDirError, LostRecords, MayLose, MemberOrigin, RealDisk, StateStore,
    StateStoreOptions, StoredIdentity, catch_panic, salvage,
};
use kvorum_trust::has_certificate_for;
use kvorum_types::Timestamp;

use super::former_cluster::former_cluster_writes;
use super::initial_state::initial_metadata;
use super::inspect::OfflineMember;
use super::recovered_access::RecoveredAccess;
use super::replaced_clusters::{REPLACED_CLUSTERS_RECORD, ReplacedCluster};
use super::replay::Replay;
use super::{OfflineError, bump_above, random, rejected};
use crate::backup_target::spool::Spool;

/// Number of voters before a forced recovery. Empty once the recovery is finished.
pub const RECOVERY_RECORD: Record<usize> = Record::text("forced-recovery");

/// Reason of the fence that keeps a half-salvaged member from starting.
const INTERRUPTED: &str = "`kvorum recover force-single` was interrupted: run it again";

/// Options for [`force_new_cluster`].
#[derive(Clone, Debug)]
pub struct ForceNewClusterOptions {
    /// Data directory of the survivor.
    pub data_dir: PathBuf,
    /// Last log entries of the other survivors.
    pub other_survivors: Vec<LogPosition>,
    /// Confirms that no other member survived.
    pub sole_survivor: bool,
    /// Amount added to the highest known revision. All earlier history is marked as compacted.
    pub bump_revision: i64,
}

/// Result of a forced new cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForcedCluster {
    /// ID of the surviving member, now the only voter.
    pub member_id: MemberId,
    /// ID of the new cluster.
    pub cluster_id: ClusterId,
    pub old_cluster_id: ClusterId,
    /// Removed member IDs, which are never reused.
    pub removed: Vec<MemberId>,
    /// Number of applied log entries that were not known to be committed.
    pub entries_kept: u64,
    /// Number of log entries that are known to be lost to corruption.
    pub entries_lost: u64,
    /// What was unreadable in the state store.
    pub records_lost: LostRecords,
    /// Latest revision in the recovered data.
    pub revision: i64,
    /// Revision at which the member continues.
    pub next_revision: i64,
    /// Access that the survivor still had, but that has ended in the host's other files.
    pub withheld: Vec<String>,
    pub warnings: Vec<String>,
}

/// Makes a survivor the only member of a new cluster, keeping all its data that is readable. An arbiter becomes a data
/// member.
///
/// # Errors
/// Fails if another survivor has a more recent log, the state of the others is unknown, this member is already the only
/// voter, or the state store cannot be opened.
pub fn force_new_cluster(options: &ForceNewClusterOptions) -> Result<ForcedCluster, OfflineError> {
    if options.sole_survivor {
        salvage_identity(&options.data_dir)?;
    }
    let records_lost = salvage_state(options)?;
    let files = OfflineMember::open_damaged(&options.data_dir, MayLose::Anything)?;
    check_options(options, &files)?;

    let replay = replay_log(&files)?;
    let survivor = files.identity.member_id;
    let access = RecoveredAccess::new(
        &options.data_dir,
        &files.restored,
        &replay.machine,
        survivor,
    )?;
    let cluster_id = ClusterId(random()?.max(1));
    let next_revision = match options.bump_revision {
        0 => replay.store.current(),
        bump => bump_above(replay.store.current(), &options.data_dir, bump)?,
    };
    let forced = make_sole_member(files, replay, access, cluster_id, next_revision)?;
    Marker::Fenced
        .clear(&options.data_dir)
        .and_then(|()| Marker::Replacement.clear(&options.data_dir))
        .map_err(|error| rejected(format!("failed to lift the fence: {error}")))?;

    Ok(ForcedCluster {
        records_lost,
        ..forced
    })
}

/// If the identity file is missing or corrupt, writes one for a member of the state store. The old cluster ID is lost.
fn salvage_identity(path: &Path) -> Result<(), OfflineError> {
    if !path.join(STATE).exists() {
        return Ok(());
    }
    let is_lost = match DataDir::open(path).map(drop) {
        Err(DataDirError::Storage(error)) => error.is_corruption(),
        opened => opened.is_err() && !path.join(IDENTITY).exists(),
    };
    if !is_lost {
        return Ok(());
    }

    let mut dir = DataDir::open_without_identity(path)?;
    let disk = dir.state_disk();
    let restored = catch_panic(path, move || {
        Ok(StateStore::open(disk, StateStoreOptions::default())?.1)
    })?;
    let mut members = ClusterMembership::default();
    for (key, row) in &restored.meta {
        members.restore(key, row);
    }

    // Without a certificate, any member's ID will do for a new cluster.
    let is_certified =
        |member: &&pb::Member| has_certificate_for(path, MemberId(member.id)).unwrap_or(false);
    let own = members.iter().find(is_certified).or(members.iter().next());
    let own = known_member(own.ok_or(OfflineError::NeverStarted)?);
    Marker::Fenced
        .set(path, INTERRUPTED)
        .map_err(|error| rejected(error.to_string()))?;
    Ok(dir.replace_identity(StoredIdentity {
        cluster_id: ClusterId(1),
        member_id: own.id,
        name: own.name.clone(),
        origin: MemberOrigin::Bootstrapped,
        members: vec![own],
    })?)
}

/// If the state store is corrupt, replaces it with its readable part, and keeps the original in `replaced/`.
fn salvage_state(options: &ForceNewClusterOptions) -> Result<LostRecords, OfflineError> {
    let path = &options.data_dir;
    if !path.join(STATE).exists() {
        return Ok(LostRecords::default());
    }
    let dir = DataDir::open(path)?;
    dir.check_feature_level(kvorum_peer::supported_levels())?;

    let disk = dir.state_disk();
    let scanned = catch_panic(&path.join(STATE), move || {
        StateStore::open(disk, StateStoreOptions::default())?
            .0
            .scan_all(|_, _, _| {})
    });
    match scanned {
        Err(error) if error.is_corruption() && options.sole_survivor => {}
        Err(error) if error.is_corruption() => {
            return Err(rejected(format!(
                "{error}\nIf there is neither a backup nor another survivor, add --sole-survivor to keep what is readable"
            )));
        }
        scanned => return Ok(scanned.map(|()| LostRecords::default())?),
    }

    let failed = |error| rejected(format!("failed to replace the corrupt {STATE}: {error}"));
    let staging = dir.keep_state_copy().map_err(failed)?.join("salvaged");
    fs::create_dir(&staging).map_err(failed)?;

    let lost = salvage(dir.state_disk(), Arc::new(RealDisk::new(&staging)))?;

    // After a crash, the member must not run on the incomplete state as if nothing had happened.
    Marker::Fenced
        .set(path, INTERRUPTED)
        .and_then(|()| durable::rename(&staging.join(STATE), &path.join(STATE)))
        .and_then(|()| fs::remove_dir(&staging))
        .map_err(failed)?;

    Ok(lost)
}

/// Implements etcd's `--force-new-cluster`: removes all other members and keeps the IDs and the revision. Unlike etcd,
/// it keeps entries that were not known to be committed. Returns `None` if this is already the only member.
pub fn remove_other_members(data_dir: &Path) -> Result<Option<ForcedCluster>, OfflineError> {
    let files = OfflineMember::open(data_dir)?;
    let is_alone = files.voters == [files.identity.member_id] && files.learners.is_empty();

    // The change that added a second voter may be in the log only.
    if is_alone
        && files
            .entries
            .iter()
            .all(|entry| entry.kind == EntryKind::Normal)
    {
        return Ok(None);
    }

    let cluster_id = files.identity.cluster_id;
    let replay = replay_log(&files)?;
    let (access, revision) = (RecoveredAccess::default(), replay.store.current());
    make_sole_member(files, replay, access, cluster_id, revision).map(Some)
}

fn replay_log(files: &OfflineMember) -> Result<Replay, OfflineError> {
    let mut replay = Replay::new(files)?;
    for entry in &files.entries {
        replay.apply(entry)?;
    }
    Ok(replay)
}

fn make_sole_member(
    mut files: OfflineMember,
    mut replay: Replay,
    access: RecoveredAccess,
    cluster_id: ClusterId,
    next_revision: i64,
) -> Result<ForcedCluster, OfflineError> {
    let old_cluster_id = files.identity.cluster_id;
    let member_id = files.identity.member_id;
    let commit = files.hard_state.commit.max(files.restored.applied.0);
    let entries_kept = files
        .entries
        .iter()
        .filter(|entry| entry.index > commit)
        .count();

    let revision = replay.store.current();
    let removed = other_members(&files, &replay.machine);
    let own = replay.machine.members().get(member_id).map(known_member);

    // A damaged log ends before the spool, and the new cluster may give those revisions to other changes.
    let mut spool = Spool::open(files.dir.path(), old_cluster_id);
    spool
        .truncate(revision)
        .map_err(|error| rejected(format!("failed to remove spooled changes: {error}")))?;
    files.dir.replace_identity(StoredIdentity {
        cluster_id,
        origin: MemberOrigin::Bootstrapped,
        members: own.into_iter().collect(),
        ..files.identity.clone()
    })?;
    spool.hand_over(files.dir.path(), cluster_id);

    if next_revision > revision {
        replay.store.persist_compact_revision(next_revision);
        // Metadata is stored with the last applied entry.
        let (index, term) = replay.store.applied();
        replay.store.set_applied(index, term);
    }

    let (records, mut metadata) = replay.take_unflushed();
    metadata
        .writes
        .extend(sole_member_writes(&files, &replay.machine, &removed));
    metadata
        .writes
        .extend(event_writes(&files, &replay, cluster_id)?);
    metadata.writes.extend(access.writes);
    if cluster_id != old_cluster_id && replay.machine.ca().is_initialized() {
        let members = replay.machine.members().iter();
        let others = members.filter(|member| member.id != member_id.0).cloned();
        let console = replay.machine.console();
        metadata
            .writes
            .extend(former_cluster_writes(others.collect(), console, false));
    }
    files.state.flush(records.into_iter(), &metadata)?;
    files.log.clear_loss()?;

    let dir = files.dir.path();
    Marker::Arbiter.clear(dir).map_err(|error| {
        rejected(format!(
            "failed to remove the file `arbiter` in {}: {error}",
            dir.display()
        ))
    })?;

    Ok(ForcedCluster {
        member_id,
        cluster_id,
        old_cluster_id,
        removed,
        entries_kept: entries_kept as u64,
        entries_lost: files.loss.map_or(0, |loss| {
            loss.synced_index.saturating_sub(files.last().index)
        }),
        records_lost: LostRecords::default(),
        revision,
        next_revision,
        withheld: access.withheld,
        warnings: access.warnings,
    })
}

/// Returns an error if data would be lost unnecessarily.
fn check_options(
    options: &ForceNewClusterOptions,
    files: &OfflineMember,
) -> Result<(), OfflineError> {
    let own = files.last();
    if let Some(most_recent) = options
        .other_survivors
        .iter()
        .max()
        .filter(|last| **last > own)
    {
        return Err(rejected(format!(
            "another survivor has a more recent log: it ends at {most_recent}, this one at {own} (INDEX.TERM); recover \
             that one, or its additional entries are lost"
        )));
    }

    // After a crash, the change that added a second voter may be in the log only.
    let has_member_changes = files
        .entries
        .iter()
        .any(|entry| entry.kind != EntryKind::Normal);
    let is_fenced = Marker::Fenced.is_set(files.dir.path());
    let can_start = !is_fenced && !files.loss.is_some_and(|loss| loss.is_certain());
    if files.voters == [files.identity.member_id] && !has_member_changes && can_start {
        return Err(rejected(
            "this member is the only voter of its cluster: there is nothing to recover; start it normally",
        ));
    }

    if options.other_survivors.is_empty() && !options.sole_survivor {
        let voters = if has_member_changes {
            "this cluster may have other voters".to_owned()
        } else {
            format!("this cluster has {} voters", files.voters.len())
        };
        return Err(rejected(format!(
            "{voters}. Run `kvorum recover inspect --data-dir …` on every other voter with a readable disk, and pass the \
             output with --other-survivors; if there is none, add --sole-survivor"
        )));
    }
    if options.bump_revision < 0 {
        return Err(rejected("--bump-revision: must not be negative"));
    }

    Ok(())
}

/// Returns the IDs of all other current and former members.
fn other_members(files: &OfflineMember, machine: &StateMachine) -> Vec<MemberId> {
    let members = machine.members();
    let mut ids: Vec<MemberId> = members.iter().map(|m| MemberId(m.id)).collect();
    ids.extend(members.removed());
    ids.extend(files.voters.iter().chain(&files.learners));
    ids.sort_unstable();
    ids.dedup();
    ids.retain(|id| *id != files.identity.member_id);
    ids
}

/// Returns the metadata writes that make the survivor the only member.
fn sole_member_writes(
    files: &OfflineMember,
    machine: &StateMachine,
    removed: &[MemberId],
) -> Vec<MetadataWrite> {
    let own = files.identity.member_id.0;
    let known = machine.members().get(files.identity.member_id).cloned();
    let member = pb::Member {
        id: own,
        is_learner: false,
        ..known.unwrap_or_default()
    };

    let members = machine
        .members()
        .to_metadata_writes()
        .into_iter()
        .filter_map(|row| match row {
            MetadataWrite::MetaPut(key, _) => Some(key),
            _ => None,
        });
    let alarms = machine
        .alarms()
        .list(0)
        .into_iter()
        .filter(|alarm| alarm.member_id != own)
        .map(|alarm| format!("{META_ALARM}{:016x}/{}", alarm.member_id, alarm.alarm));
    let mut writes: Vec<MetadataWrite> = members
        .chain(alarms)
        .map(MetadataWrite::MetaDelete)
        .collect();
    writes.extend(initial_metadata(&[member], removed));
    writes
}

/// Returns the metadata writes that record the recovery, for the audit log, the `forced-recovery` health check and the backups.
fn event_writes(
    files: &OfflineMember,
    replay: &Replay,
    cluster_id: ClusterId,
) -> Result<Vec<MetadataWrite>, OfflineError> {
    let machine = &replay.machine;
    let HistoryPosition { revision, digest } = replay.store.history_position();
    let mut console = ConsoleStore::clone(machine.console());
    let voters = machine
        .members()
        .iter()
        .filter(|member| !member.is_learner)
        .count();
    let name = &files.identity.name;
    let event = AuditEvent {
        operation: AuditOperation::ClusterRecovered.into(),
        result: "ok".to_owned(),
        detail: format!("from {name} at revision {revision}; former voters: {voters}"),
        ..AuditEvent::default()
    };
    let mut records = vec![RECOVERY_RECORD.put(&console, Some(&voters))];
    if cluster_id != files.identity.cluster_id {
        let earlier = REPLACED_CLUSTERS_RECORD.get(&console).unwrap_or_default();
        let mut replaced = earlier.unwrap_or_default();
        replaced.clusters.push(ReplacedCluster {
            id: files.identity.cluster_id.0,
            revision,
            digest,
        });
        records.push(REPLACED_CLUSTERS_RECORD.put(&console, Some(&replaced)));
    }

    // A record that cannot be written is no reason to keep the site down. The backups then report a gap.
    let mut ops = vec![Op::Audit(event)];
    ops.extend(records.into_iter().flatten().map(Op::Record));

    let now = Timestamp::now();
    let mut writes = Vec::new();
    for op in ops {
        let change = ConsoleOp {
            now_unix_ms: now.unix_ms(),
            op: Some(op),
        };
        console
            .apply(&change, machine.auth(), &mut writes)
            .map_err(|error| rejected(format!("failed to record the recovery: {error}")))?;
    }

    Ok(writes)
}
