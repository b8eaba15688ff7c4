//! Converts a kvorum member into an etcd member with the same IDs and terms.
//!
//! A kvorum entry holds many commands, but an etcd entry holds one request. Log indexes are therefore spread out by a
//! rule that yields the same index on every member, and the gaps are filled with empty entries.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;

use bytes::Bytes;
use kvorum_core::backend::MetadataWrite;
use kvorum_core::command_result::CommandResult;
use kvorum_core::raft_log::{Entry, EntryKind, HardState};
use kvorum_core::state_machine::{ApplyResult, restored_finished_compaction};
use kvorum_core::{ClusterId, LeaseId, MemberId};
use kvorum_etcd_files::bbolt::{ConfState, EtcdSnapshotWriter, SnapshotTables};
use kvorum_etcd_files::wal::{
    EtcdWal, FIRST_WAL_FILE, WalEntry, WalSnapshot, encode_snap_file, encode_wal,
};
use kvorum_host::durable;
use kvorum_member::internals::etcd_tables;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::command::Op;
use kvorum_proto::leasepb::Lease;
use kvorum_storage::data_dir::Marker;
use kvorum_storage::{Disk as _, OpenMode, RealDisk, StorageError};
use prost::Message as _;

use super::log_end::LogEnd;
use super::requests::{RaftRequest, Request, RequestHeader};
use crate::offline::{OfflineError, OfflineMember, Replay, conf_state, rejected};

/// etcd entries per kvorum entry, in addition to one for each revision that it creates.
const SPREAD: u64 = 64;

/// A converted member. Its data directory stays locked until this is dropped.
pub struct ConvertedMember {
    pub member_id: MemberId,
    pub cluster_id: ClusterId,
    /// Number of cluster members.
    pub members: usize,
    /// Latest revision known to be committed.
    pub revision: i64,
    /// Whether the member's log is unchanged since its takeover. If so, no files were written, and the original etcd
    /// files must be moved back.
    pub is_unchanged: bool,
    _files: OfflineMember,
}

impl std::fmt::Debug for ConvertedMember {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConvertedMember").finish_non_exhaustive()
    }
}

/// Writes the files of an etcd member into the empty directory `to`: `db`, a `.snap` file and [`FIRST_WAL_FILE`].
/// The files carry no storage version, so that etcd 3.5 and later accept them. The data in `data_dir` is unchanged.
///
/// # Errors
/// Fails if the member is running, its files are corrupt, or it stopped during an auth or membership change.
pub fn convert_to_etcd(data_dir: &Path, to: &Path) -> Result<ConvertedMember, OfflineError> {
    let files = OfflineMember::open(data_dir)?;
    let member_id = files.identity.member_id;
    let cluster_id = files.identity.cluster_id;

    let mut replay = Replay::new(&files)?;
    let (applied, applied_term) = replay.store.applied();
    let last = files.entries.last().map(|entry| (entry.index, entry.term));
    let end = LogEnd {
        cluster_id,
        term: files.hard_state.term,
        last: last.unwrap_or((applied.0, applied_term.0)),
    };
    let is_unchanged = end.is_saved_in(Marker::TakenOverAt, data_dir)?;

    let mut entries = files.entries.iter().peekable();
    let is_alone = |replay: &Replay| replay.machine.members().iter().all(|m| m.id == member_id.0);
    while let Some(entry) =
        entries.next_if(|e| e.index <= files.hard_state.commit || is_alone(&replay))
    {
        replay.apply(entry)?;
    }

    let members = replay.machine.members().iter().count();
    let revision = replay.store.current();

    if !is_unchanged {
        let uncommitted = entries.collect();
        write_files(&files, replay, uncommitted, to)?.save(Marker::ConvertedAt, data_dir)?;
    }

    Ok(ConvertedMember {
        member_id,
        cluster_id,
        members,
        revision,
        is_unchanged,
        _files: files,
    })
}

/// Writes etcd's files from the committed state in `replay` and the entries after it. Returns the end of the WAL.
fn write_files(
    files: &OfflineMember,
    mut replay: Replay,
    entries: Vec<&Entry>,
    to: &Path,
) -> Result<LogEnd, OfflineError> {
    let snapshot = WalSnapshot {
        index: etcd_index(&replay)?,
        term: replay.store.applied().1.0,
        conf_state: Some(conf_state(replay.machine.members())),
    };
    let tables = tables(files, &replay, &snapshot);
    write_database(files, &mut replay, &tables, to)?;

    let mut uncommitted = Vec::new();
    for entry in entries {
        uncommitted.extend(translate(&mut replay, entry)?);
    }

    let (snap_name, snap_file) = encode_snap_file(&snapshot, &tables);
    write_file(&to.join(snap_name), &snap_file)?;
    let wal = EtcdWal {
        member_id: files.identity.member_id,
        cluster_id: files.identity.cluster_id,
        hard_state: HardState {
            term: files.hard_state.term.max(snapshot.term),
            vote: files.hard_state.vote,
            commit: snapshot.index,
        },
        snapshot,
        entries: uncommitted,
    };
    write_file(&to.join(FIRST_WAL_FILE), &encode_wal(&wal))?;

    let last = wal.entries.last().map(|entry| (entry.index, entry.term));
    Ok(LogEnd {
        cluster_id: wal.cluster_id,
        term: wal.hard_state.term,
        last: last.unwrap_or((wal.snapshot.index, wal.snapshot.term)),
    })
}

/// Returns the index in etcd's log that corresponds to the last applied entry.
fn etcd_index(replay: &Replay) -> Result<u64, OfflineError> {
    let spread = replay.store.applied().0.0.checked_mul(SPREAD);
    let index = spread.and_then(|index| index.checked_add(replay.store.current().cast_unsigned()));
    index.filter(|index| *index < 1 << 62).ok_or_else(|| {
        rejected("the log index is out of range after many conversions: restore a snapshot with etcdutl instead")
    })
}

fn tables(files: &OfflineMember, replay: &Replay, snapshot: &WalSnapshot) -> SnapshotTables {
    let members = replay.machine.members();
    let raft = conf_state(members);
    SnapshotTables {
        consistent_index: snapshot.index,
        term: snapshot.term,
        conf_state: Some(ConfState {
            voters: raft.voters,
            learners: raft.learners,
            ..ConfState::default()
        }),
        scheduled_compact: Some(replay.store.compacted()).filter(|revision| *revision > 0),
        finished_compact: restored_finished_compaction(&files.restored),
        members_removed: members.removed().iter().map(|id| id.0).collect(),
        ..etcd_tables(&replay.machine)
    }
}

fn write_database(
    files: &OfflineMember,
    replay: &mut Replay,
    tables: &SnapshotTables,
    to: &Path,
) -> Result<(), StorageError> {
    let path = to.join("db");
    let failed = |error| StorageError::io(&path, "write", error);
    let file = RealDisk::new(to)
        .open("db", OpenMode::New)
        .map_err(failed)?;
    let mut writer = EtcdSnapshotWriter::new(file.clone(), path.clone());

    let (unflushed, metadata) = replay.take_unflushed();
    let view = files.state.view()?;
    writer.records(|out| {
        view.records(|record| out.record(record.revision, record.tombstone, record.kv))?;
        let mut later = unflushed.iter();
        later.try_for_each(|record| out.record(record.revision, record.tombstone, &record.kv))
    })?;

    let mut leases: BTreeMap<LeaseId, Bytes> = files.restored.leases.iter().cloned().collect();
    for write in metadata.writes {
        match write {
            MetadataWrite::LeasePut(id, lease) => leases.insert(id, lease),
            MetadataWrite::LeaseDelete(id) => leases.remove(&id),
            _ => None,
        };
    }

    let leases: Result<Vec<_>, prost::DecodeError> = leases
        .into_iter()
        .map(|(id, lease)| Ok((id, without_checkpoint(lease)?)))
        .collect();
    writer.leases(&leases.map_err(|error| failed(error.into()))?)?;

    writer.finish(tables)?;
    file.sync().map_err(failed)
}

/// By default etcd never clears a checkpoint, and would renew the lease only by its remaining TTL.
fn without_checkpoint(lease: Bytes) -> Result<Bytes, prost::DecodeError> {
    let lease = Lease {
        remaining_ttl: 0,
        // etcd would keep the name while its users change.
        owner: String::new(),
        ..Lease::decode(lease)?
    };
    Ok(lease.encode_to_vec().into())
}

/// Applies an entry that may not be committed, and returns the entries that have the same effect in etcd.
fn translate(replay: &mut Replay, entry: &Entry) -> Result<Vec<WalEntry>, OfflineError> {
    let first = etcd_index(replay)? + 1;
    let results = replay.apply(entry)?;
    let indexes = first..=etcd_index(replay)?;

    let is_administrative = entry.kind != EntryKind::Normal
        || results.iter().any(|(command, applied)| {
            applied.auth.tables_changed || matches!(command.op, Some(Op::MemberUpdate(_)))
        });
    let mut requests = results
        .into_iter()
        .filter_map(|(command, applied)| request(command.op?, &applied))
        .map(encode_as_root);

    let entries = indexes
        .map(|index| WalEntry {
            index,
            term: entry.term,
            is_conf_change: false,
            data: requests.next().unwrap_or_default(),
        })
        .collect();

    if is_administrative || requests.next().is_some() {
        return Err(rejected(
            "the member stopped during a change to users, roles, members or many leases: start the cluster, wait until it \
             is healthy, and stop it again",
        ));
    }

    Ok(entries)
}

/// Returns the etcd request for a command, unless the command was rejected, a duplicate, or has no effect in etcd.
fn request(op: Op, applied: &ApplyResult) -> Option<Request> {
    Some(match (op, applied.result.as_ref().ok()?) {
        (_, CommandResult::Done) => return None,
        (Op::Put(r), _) => Request::Put(r),
        (Op::DeleteRange(r), _) if !applied.events.is_empty() => Request::DeleteRange(r),
        (Op::Txn(r), _) if !applied.events.is_empty() => Request::Txn(r),
        (Op::Compaction(r), _) => Request::Compaction(r),
        (Op::LeaseGrant(r), _) => Request::LeaseGrant(r),
        (Op::LeaseRevoke(r), _) => Request::LeaseRevoke(r),
        (Op::LeaseExpire(r), _) => Request::LeaseRevoke(pb::LeaseRevokeRequest { id: r.id }),
        (Op::Alarm(r), _) => Request::Alarm(r),
        _ => return None,
    })
}

/// Permissions have already been checked. The root user has all of them, and exists whenever authentication is enabled.
fn encode_as_root(request: Request) -> Bytes {
    let request = RaftRequest {
        header: Some(RequestHeader {
            username: "root".to_owned(),
            auth_revision: u64::MAX,
        }),
        request: Some(request),
    };
    request.encode_to_vec().into()
}

fn write_file(path: &Path, content: &[u8]) -> Result<(), StorageError> {
    let write = |mut file: File| {
        file.write_all(content)?;
        durable::sync_file(&file, path)
    };
    let created = fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .open(path);
    created
        .and_then(write)
        .map_err(|error| StorageError::io(path, "write", error))
}
