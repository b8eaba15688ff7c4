//! Applies a stopped member's log entries to its state in memory, without modifying any file.

use std::sync::Arc;

use kvorum_core::backend::{FlushMetadata, Record, RecoveredState};
use kvorum_core::feature_level::decode_batch;
use kvorum_core::mvcc::MvccStore;
use kvorum_core::raft_log::{Entry, EntryKind};
use kvorum_core::raft_node::decode_member_change;
use kvorum_core::state_machine::ApplyResult;
use kvorum_core::{ApplyContext, Index, StateMachine, Term};
use kvorum_member::MemberOptions;
use kvorum_member::internals::{recover_machine, recover_store};
use kvorum_peer::supported_levels;
use kvorum_proto::kvorumpb::{Command, command::Op};
use kvorum_storage::{MemDisk, StateStore, StateStoreOptions};

use super::inspect::OfflineMember;
use super::{OfflineError, rejected};

/// Records read from memory per page.
const PAGE_RECORDS: usize = 4096;

/// Keys and tables of a stopped member.
pub(crate) struct Replay {
    pub(crate) store: MvccStore,
    pub(crate) machine: StateMachine,
    has_keys: bool,
}

impl Replay {
    /// Loads the state store. The quota is off, as acknowledged entries must be applied.
    pub(crate) fn new(files: &OfflineMember) -> Result<Self, OfflineError> {
        let options = MemberOptions {
            quota_backend_bytes: -1,
            recent_bytes: usize::MAX / 4,
            ..MemberOptions::default()
        };
        let store = recover_store(&files.state, &files.restored, &options)?;
        let machine = recover_machine(&store, &files.restored, &options);

        Ok(Self {
            store,
            machine,
            has_keys: true,
        })
    }

    /// Loads only the small tables. Commands about keys and leases are then skipped.
    pub(crate) fn without_keys(tables: &RecoveredState) -> Result<Self, OfflineError> {
        let (empty, _) = StateStore::open(Arc::new(MemDisk::new()), StateStoreOptions::default())?;
        let store = MvccStore::new(Arc::new(empty), 0);
        let machine = recover_machine(&store, tables, &MemberOptions::default());

        Ok(Self {
            store,
            machine,
            has_keys: false,
        })
    }

    /// Applies the next entry, and returns its commands with their results. A configuration change updates the member
    /// list, but not the stored Raft configuration.
    pub(crate) fn apply(
        &mut self,
        entry: &Entry,
    ) -> Result<Vec<(Command, ApplyResult)>, OfflineError> {
        let Self {
            store,
            machine,
            has_keys,
        } = self;
        let mut results = Vec::new();
        if entry.kind == EntryKind::Normal {
            let batch = decode_batch(entry, supported_levels())?;
            let context = ApplyContext {
                index: entry.index,
                term: entry.term,
                now_ms: 0,
                unix_ms: batch.unix_ms,
                response_bytes_max: None,
            };

            let is_applied = |command: &Command| {
                *has_keys
                    || matches!(
                        command.op,
                        Some(
                            Op::Auth(_)
                                | Op::Ca(_)
                                | Op::Console(_)
                                | Op::FeatureLevel(_)
                                | Op::Publish(_)
                        )
                    )
            };
            for command in batch.commands.into_iter().filter(is_applied) {
                let applied = machine.apply(store, context, &command);
                results.push((command, applied.map_err(|e| rejected(e.to_string()))?));
            }
        } else if let Some(change) = decode_member_change(entry)? {
            // A rejected change has no effect, as on a running member.
            let _ = machine.change_members(store, &change);
        }

        for write in machine.take_session_writes() {
            store.add_metadata_write(write);
        }
        store.set_applied(Index(entry.index), Term(entry.term));
        Ok(results)
    }

    /// Returns the records and metadata that the applied entries have added.
    pub(crate) fn take_unflushed(&mut self) -> (Vec<Record>, FlushMetadata) {
        // One below the applied index, so that metadata without records is included.
        let (applied, term) = self.store.applied();
        let Some(plan) = self.store.begin_flush(Index(applied.0.saturating_sub(1))) else {
            let writes = Vec::new();
            return (
                Vec::new(),
                FlushMetadata {
                    applied,
                    term,
                    writes,
                },
            );
        };

        let mut records = Vec::new();
        let mut after = plan.after;
        loop {
            let page = self.store.unflushed_records(after, plan.to, PAGE_RECORDS);
            let Some(last) = page.last() else { break };
            after = last.revision;
            records.extend(page);
        }

        (records, plan.metadata)
    }
}
