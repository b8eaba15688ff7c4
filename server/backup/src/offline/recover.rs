//! Recovery from the loss of a majority: one survivor becomes the only member of a new cluster.
//!
//! All entries in its log count as committed, as the survivors may not know that an entry acknowledged by the lost
//! leader was committed. Entries missing from its log are lost, but clients may have seen their revisions: the
//! revision is therefore raised beyond all of them. The cluster gets a new id, so that no member of the old one
//! connects to it.
//!
//! The new identity is written first, then the state in one transaction. After a crash between the two, the member
//! starts in a cluster without its peers, waits, and can be recovered again.

use std::path::{Path, PathBuf};

use kvorum_core::alarm::META_PREFIX as META_ALARM;
use kvorum_core::backend::MetadataWrite;
use kvorum_core::raft_log::EntryKind;
use kvorum_core::{ClusterId, MemberId, StateMachine};
use kvorum_proto::etcdserverpb as pb;
use kvorum_storage::{MemberOrigin, StoredIdentity};

use super::initial_state::initial_metadata;
use super::inspect::{LogPosition, OfflineMember};
use super::replay::Replay;
use super::{OfflineError, random, refused};
use crate::cluster::identity::known_member;

/// Options of a forced new cluster.
#[derive(Clone, Debug)]
pub struct ForceNewClusterOptions {
    /// Data directory of the survivor.
    pub data_dir: PathBuf,
    /// Last log entries of the other survivors.
    pub known_last: Vec<LogPosition>,
    /// No other members survived.
    pub sole_survivor: bool,
    /// Number added to the newest revision; all history before is marked as compacted.
    pub bump_revision: i64,
}

/// Result of a forced new cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForcedCluster {
    /// Id of the member, now the only voter.
    pub member_id: MemberId,
    /// Id of the new cluster.
    pub cluster_id: ClusterId,
    /// Id of the old cluster.
    pub old_cluster_id: ClusterId,
    /// Removed member ids, which are never used again.
    pub removed: Vec<MemberId>,
    /// Number of applied log entries that were not known to be committed.
    pub entries_kept: u64,
    /// Newest revision in the recovered data.
    pub revision: i64,
    /// Revision at which the member continues.
    pub next_revision: i64,
}

/// Makes a survivor the only member of a new cluster with all its data.
///
/// # Errors
/// Returns an error if another survivor has a more recent log, the state of the others is unknown, a quorum exists, or
/// the files are damaged.
pub fn force_new_cluster(options: &ForceNewClusterOptions) -> Result<ForcedCluster, OfflineError> {
    let files = OfflineMember::open(&options.data_dir)?;
    check(options, &files)?;

    make_sole_member(files, ClusterId(random()?.max(1)), options.bump_revision)
}

/// Does what etcd's `--force-new-cluster` does: removes all other members, and keeps the ids and the revision. Unlike
/// etcd, it keeps entries that were not known to be committed. Returns `None` if the member is alone already.
///
/// # Errors
/// Returns an error if the member is running or its files are corrupt.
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
    make_sole_member(files, cluster_id, 0).map(Some)
}

fn make_sole_member(
    mut files: OfflineMember,
    cluster_id: ClusterId,
    bump_revision: i64,
) -> Result<ForcedCluster, OfflineError> {
    let old_cluster_id = files.identity.cluster_id;
    let member_id = files.identity.member_id;
    let commit = files.hard_state.commit.max(files.restored.applied.0);
    let entries_kept = files
        .entries
        .iter()
        .filter(|entry| entry.index > commit)
        .count();

    let mut replay = Replay::new(&files)?;
    for entry in &files.entries {
        replay.apply(entry)?;
    }

    let revision = replay.store.current();
    let next_revision = revision
        .checked_add(bump_revision)
        .ok_or_else(|| refused("--bump-revision: too large for this member"))?;

    let removed = others(&files, &replay.machine);
    let own = replay.machine.members().get(member_id).map(known_member);
    files.dir.replace_identity(StoredIdentity {
        cluster_id,
        origin: MemberOrigin::Bootstrapped,
        members: own.into_iter().collect(),
        ..files.identity.clone()
    })?;

    if next_revision > revision {
        replay.store.persist_compact_revision(next_revision);
        // Metadata is stored with the last applied entry.
        let (index, term) = replay.store.applied();
        replay.store.set_applied(index, term);
    }

    let (records, mut metadata) = replay.take_unflushed();
    metadata
        .writes
        .extend(sole_member(&files, &replay.machine, &removed));
    files.state.flush(records.into_iter(), &metadata)?;

    Ok(ForcedCluster {
        member_id,
        cluster_id,
        old_cluster_id,
        removed,
        entries_kept: entries_kept as u64,
        revision,
        next_revision,
    })
}

/// Returns an error if data would be lost unnecessarily.
fn check(options: &ForceNewClusterOptions, files: &OfflineMember) -> Result<(), OfflineError> {
    let own = files.last();
    if let Some(further) = options.known_last.iter().max().filter(|last| **last > own) {
        return Err(refused(format!(
            "another survivor has a more recent log: it ends at {further}, this one at {own} (INDEX.TERM); recover \
             that one, or its additional entries are lost"
        )));
    }
    if files.voters == [files.identity.member_id] {
        return Err(refused(
            "this member is the only voter of its cluster: there is nothing to recover, start it",
        ));
    }

    if options.known_last.is_empty() && !options.sole_survivor {
        return Err(refused(format!(
            "this cluster has {} voters. Run `kvorum recover inspect --data-dir …` on every other one whose disk is \
             still readable, and give its output with --known-last; if there is none, add --sole-survivor",
            files.voters.len()
        )));
    }
    if options.bump_revision < 0 {
        return Err(refused("--bump-revision: must not be negative"));
    }

    Ok(())
}

/// Returns all other members of the cluster.
fn others(files: &OfflineMember, machine: &StateMachine) -> Vec<MemberId> {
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
fn sole_member(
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

    let members = machine.members().to_metadata_writes().into_iter();
    let members = members.filter_map(|row| match row {
        MetadataWrite::MetaPut(key, _) => Some(key),
        _ => None,
    });
    let alarms = machine.alarms().list(0).into_iter();
    let alarms = alarms
        .filter(|alarm| alarm.member_id != own)
        .map(|alarm| format!("{META_ALARM}{:016x}/{}", alarm.member_id, alarm.alarm));
    let mut side: Vec<MetadataWrite> = members
        .chain(alarms)
        .map(MetadataWrite::MetaDelete)
        .collect();
    side.extend(initial_metadata(&[member], removed));
    side
}
