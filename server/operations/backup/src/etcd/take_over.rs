//! Converts an etcd member into a kvorum member with the same IDs, log indexes and terms.

use std::path::Path;

use bytes::Bytes;
use kvorum_core::backend::{FlushMetadata, MetadataWrite};
use kvorum_core::raft_log::{Entry, EntryKind, HardState, LogBatch};
use kvorum_core::state_machine::META_IMPORTED;
use kvorum_core::{Index, MemberId, Term};
use kvorum_member::MemberOptions;
use kvorum_member::internals::known_member;
use kvorum_proto::kvorumpb::{EntryBatch, command::Op};
use kvorum_storage::data_dir::Marker;
use kvorum_storage::{DataDir, RaftLog, RaftLogOptions, StoredIdentity};
use prost::Message as _;

use super::log_end::LogEnd;
use super::requests::translate;
use super::stopped::StoppedEtcd;
use crate::offline::{OfflineError, initial_metadata, random, rejected};
use crate::restore::import_database;

/// Entries per write to the log.
const BATCH_ENTRIES: usize = 16;
const RESTART_ETCD: &str = "start etcd again, then stop it with SIGTERM";

impl StoppedEtcd {
    /// Writes the member into an empty directory. It is complete once `member.json` exists. `lease_ttl_min_s` is etcd's
    /// minimum lease TTL.
    ///
    /// # Errors
    /// Fails if the member was removed, its files are inconsistent, or a write fails.
    pub fn take_over(&self, data_dir: &Path, lease_ttl_min_s: i64) -> Result<(), OfflineError> {
        let members = self.members();
        let member_id = self.wal.member_id;
        let removed: Vec<_> = self
            .tables
            .members_removed
            .iter()
            .map(|id| MemberId(*id))
            .collect();
        if removed.contains(&member_id) {
            return Err(rejected(
                "the member has been permanently removed from the cluster: delete its `member` directory",
            ));
        }

        let Some(term) = self.applied_term().filter(|_| !members.is_empty()) else {
            return Err(rejected(format!(
                "the database does not match the WAL, or the member has never joined its cluster: {RESTART_ETCD}"
            )));
        };

        let entries = self.translate_unapplied(lease_ttl_min_s)?;

        let mut dir = DataDir::open(data_dir)?;
        let mut writes = initial_metadata(&members, &removed);
        writes.push(MetadataWrite::MetaPut(META_IMPORTED.into(), Bytes::new()));
        let base = FlushMetadata {
            applied: Index(self.applied()),
            term: Term(term),
            writes,
        };
        let state = import_database(&dir, &self.file, base)?;
        self.write_log(&dir, term, &entries)?;
        state.clear_base(Index(self.applied()))?;
        self.log_end().save(Marker::TakenOverAt, data_dir)?;

        let own = members.iter().find(|member| member.id == member_id.0);
        dir.set_identity(StoredIdentity {
            cluster_id: self.wal.cluster_id,
            member_id,
            name: own.map(|member| member.name.clone()).unwrap_or_default(),
            members: members.iter().map(known_member).collect(),
            ..StoredIdentity::default()
        })?;
        Ok(())
    }

    /// Returns `true` if these files were converted from the kvorum member in `data_dir`, and etcd has added nothing.
    pub fn is_unchanged_conversion_of(&self, data_dir: &Path) -> Result<bool, OfflineError> {
        let is_converted_database = self.applied() == self.wal.snapshot.index;
        Ok(is_converted_database && self.log_end().is_saved_in(Marker::ConvertedAt, data_dir)?)
    }

    /// Returns `true` if the kvorum member in `data_dir` was taken over from these files.
    pub fn is_origin_of(&self, data_dir: &Path) -> Result<bool, OfflineError> {
        Ok(self.log_end().is_saved_in(Marker::TakenOverAt, data_dir)?)
    }

    fn log_end(&self) -> LogEnd {
        let applied = (self.applied(), self.applied_term().unwrap_or(0));
        let last = self
            .unapplied()
            .last()
            .map_or(applied, |entry| (entry.index, entry.term));

        LogEnd {
            cluster_id: self.wal.cluster_id,
            term: self.wal.hard_state.term.max(last.1),
            last,
        }
    }

    /// Returns the number of entries that change data and are only in the WAL.
    pub fn unapplied_changes(&self) -> Result<usize, OfflineError> {
        let changes_data = |entry: &&Entry| {
            let commands = EntryBatch::decode(&*entry.data)
                .unwrap_or_default()
                .commands;
            let is_change = |op: &Option<Op>| !matches!(op, Some(Op::Publish(_)));
            entry.kind == EntryKind::Normal && commands.iter().any(|command| is_change(&command.op))
        };
        Ok(self
            .translate_unapplied(0)?
            .iter()
            .filter(changes_data)
            .count())
    }

    fn translate_unapplied(&self, lease_ttl_min_s: i64) -> Result<Vec<Entry>, OfflineError> {
        let applied = self.applied();
        let unapplied = self.unapplied();
        let has_gap = (applied + 1..)
            .zip(unapplied)
            .any(|(index, entry)| entry.index != index);
        let last = unapplied.last().map_or(applied, |entry| entry.index);
        if has_gap || last < self.wal.hard_state.commit {
            return Err(rejected(format!(
                "the database ends at entry {applied}, and later entries are missing from the WAL: restore a snapshot"
            )));
        }

        let entries = unapplied.iter().map(|entry| {
            translate(entry, lease_ttl_min_s).map_err(|reason| {
                let index = entry.index;
                rejected(format!(
                    "failed to convert WAL entry {index}: {reason}: {RESTART_ETCD}"
                ))
            })
        });
        entries.collect()
    }

    fn write_log(&self, dir: &DataDir, term: u64, entries: &[Entry]) -> Result<(), OfflineError> {
        let applied = self.applied();
        let options = RaftLogOptions {
            segment_bytes: MemberOptions::default().log_segment_bytes,
            seed: random()?,
            applied: Some(applied),
            base: Some((applied, term)),
        };
        let (mut log, _) = RaftLog::open(dir.log_disk(), options)?;

        // etcd writes entries before the hard state, so after a torn write their term can be higher than the saved one.
        let saved = self.wal.hard_state;
        let last_term = entries.last().map_or(term, |entry| entry.term);
        let hard_state = HardState {
            term: saved.term.max(last_term),
            vote: if saved.term >= last_term {
                saved.vote
            } else {
                0
            },
            commit: saved.commit.max(applied),
        };

        let batches = entries
            .chunks(BATCH_ENTRIES)
            .map(|entries| (entries.to_vec(), None))
            .chain([(Vec::new(), Some(hard_state))]);
        for (number, (entries, hard_state)) in (1..).zip(batches) {
            log.append(&[LogBatch {
                number,
                entries,
                hard_state,
            }])?;
        }

        Ok(log.write_sync_marker()?)
    }
}
