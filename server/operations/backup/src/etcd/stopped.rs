//! Files of a stopped or crashed etcd: the state in its database file, and the log entries after it.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use kvorum_core::MemberId;
use kvorum_etcd_files::bbolt::{SnapshotTables, read_members};
use kvorum_etcd_files::wal::{EtcdWal, WalEntry, WalReader, v2_keys};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::ConfChange;
use prost::Message as _;
use rustix::fs::{FlockOperation, flock};

use super::requests::{ADD_LEARNER, ADD_NODE};
use crate::offline::{OfflineError, open, rejected};

/// Files of a stopped etcd. They stay locked, so that etcd cannot start, until this is dropped.
#[derive(Debug)]
pub struct StoppedEtcd {
    /// Database file with the applied state.
    pub(super) file: PathBuf,
    pub(super) tables: SnapshotTables,
    pub(super) wal: EtcdWal,
    _lock: File,
}

impl StoppedEtcd {
    /// Reads `member/snap` and `member/wal` (or `--wal-dir`) without modifying them.
    ///
    /// # Errors
    /// Fails if etcd is running, or a file is missing or corrupt.
    pub fn open(snap_dir: &Path, wal_dir: &Path) -> Result<Self, OfflineError> {
        let mut file = snap_dir.join("db");
        let lock = open(&file)?;

        // etcd locks the file for as long as it runs.
        flock(&lock, FlockOperation::NonBlockingLockShared).map_err(|_| {
            rejected(format!(
                "{} is in use by a running etcd: stop it, or specify its client URL",
                file.display()
            ))
        })?;

        let read = |file: &Path| -> Result<_, OfflineError> {
            Ok(read_members(open(file)?, &file.display().to_string())?)
        };
        let mut tables = read(&file)?;
        let wal = read_wal(wal_dir, tables.consistent_index)?;

        // etcd crashed after receiving a snapshot but before replacing its database with it.
        let received = snap_dir.join(format!("{:016x}.snap.db", wal.snapshot.index));
        if tables.consistent_index < wal.snapshot.index && received.exists() {
            tables = read(&received)?;
            file = received;
        }

        Ok(Self {
            file,
            tables,
            wal,
            _lock: lock,
        })
    }

    /// Returns the path of the database file.
    #[must_use]
    pub fn database(&self) -> &Path {
        &self.file
    }

    /// Returns the ID of the member that wrote the files.
    #[must_use]
    pub fn member_id(&self) -> MemberId {
        self.wal.member_id
    }

    /// Returns the keys of the v2 API, possibly with some that no longer exist.
    pub fn v2_keys(&self) -> Result<BTreeSet<String>, OfflineError> {
        let path = self.file.with_file_name(self.wal.snapshot.file_name());
        let snap_file = match fs::read(&path) {
            Ok(content) => Some(content),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                return Err(rejected(format!(
                    "failed to read {}: {error}",
                    path.display()
                )));
            }
        };
        Ok(v2_keys(&self.wal, snap_file.as_deref())?)
    }

    /// Returns the auth revision stored in the database file.
    #[must_use]
    pub fn auth_revision(&self) -> u64 {
        self.tables.auth_revision
    }

    /// Returns `false` if there is no WAL: the member never finished bootstrapping, or only the database was copied.
    #[must_use]
    pub fn has_wal(&self) -> bool {
        self.wal.member_id.0 != 0
    }

    /// Returns the members at the applied index.
    ///
    /// Up to etcd 3.5, the database file is not authoritative. It may list members from before a restore, and promoted
    /// members as learners. The Raft configuration in the WAL corrects both.
    #[must_use]
    pub fn members(&self) -> Vec<pb::Member> {
        let snapshot = &self.wal.snapshot;
        let state = snapshot.conf_state.clone().unwrap_or_default();
        let mut voters = BTreeSet::from_iter(state.voters);
        let mut learners = BTreeSet::from_iter(state.learners);
        let changes = self.wal.entries.iter().filter(|entry| {
            entry.is_conf_change && entry.index > snapshot.index && entry.index <= self.applied()
        });
        for change in changes.filter_map(|entry| ConfChange::decode(&*entry.data).ok()) {
            match change.change_type {
                ADD_NODE => voters.insert(change.node_id),
                ADD_LEARNER => learners.insert(change.node_id),
                _ => false,
            };
        }

        let is_complete = snapshot.index == 0 || snapshot.conf_state.is_some();
        let is_member = |id| !is_complete || voters.contains(id) || learners.contains(id);
        let members = self
            .tables
            .members
            .iter()
            .filter(|m| is_member(&m.id))
            .map(|m| pb::Member {
                id: m.id,
                name: m.name.clone(),
                peer_urls: m.peer_urls.clone(),
                client_urls: m.client_urls.clone(),
                is_learner: m.is_learner && !voters.contains(&m.id),
            });
        members.collect()
    }

    /// Returns the index of the last entry in the database file.
    pub(super) fn applied(&self) -> u64 {
        // etcd 3.4 updates the index only on key changes. The first entry always adds a member.
        self.tables.consistent_index.max(1)
    }

    /// Returns the term of the last applied entry, if the files record it.
    pub(super) fn applied_term(&self) -> Option<u64> {
        let applied = self.applied();
        let wal = &self.wal;
        if wal.snapshot.index == applied {
            return Some(wal.snapshot.term);
        }

        let logged = wal
            .entries
            .iter()
            .find(|entry| entry.index == applied)
            .map(|entry| entry.term);

        // etcd applies entries concurrently with writing them, so beyond the commit index the WAL may hold a stale
        // entry.
        let committed = logged.filter(|_| applied <= wal.hard_state.commit);
        let stored = Some(self.tables.term).filter(|term| *term > 0);
        committed.or(stored).or(logged)
    }

    /// Returns the entries after the applied index.
    pub(super) fn unapplied(&self) -> &[WalEntry] {
        let entries = &self.wal.entries;
        let (_, later) = entries.split_at(entries.partition_point(|e| e.index <= self.applied()));
        match later.first() {
            // Leftovers of a deposed leader, which a snapshot has superseded.
            Some(first) if Some(first.term) < self.applied_term() => &[],
            _ => later,
        }
    }
}

fn read_wal(dir: &Path, applied: u64) -> Result<EtcdWal, OfflineError> {
    let failed = |error| rejected(format!("failed to read {}: {error}", dir.display()));
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(EtcdWal::default()),
        entries => entries.map_err(failed)?,
    };
    let mut paths = entries
        .map(|entry| Ok(entry?.path()))
        .collect::<io::Result<Vec<_>>>()
        .map_err(failed)?;
    paths.retain(|path| path.extension().is_some_and(|kind| kind == "wal"));

    // File names start with a fixed-width sequence number.
    paths.sort_unstable();

    let mut reader = WalReader::new(applied);
    for path in &paths {
        let file = fs::read(path).map_err(failed)?;
        reader.read(
            &path.display().to_string(),
            &file,
            Some(path) == paths.last(),
        )?;
    }

    Ok(reader.finish())
}
