//! Applies committed entries in order.

use std::collections::VecDeque;

use kvorum_proto::kvorumpb::{Command, command::Op};

use super::Replica;
use super::membership::MembershipChangeResult;
use super::output::{ApplyObserver, ReplicaOutput, StoreAccess};
use super::request::ReplicaResponse;
use crate::backend::{BackendError, MetadataWrite};
use crate::feature_level::{Unsupported, decode_batch};
use crate::mutants::{self, Mutant};
use crate::mvcc::MvccStore;
use crate::raft_log::{Entry, EntryKind};
use crate::state_machine::{ApplyContext, ApplyResult, changes_users};
use crate::types::{Index, RequestId, Term};

/// Maximum number of commands applied per lock of the store.
const COMMANDS_PER_LOCK: usize = 32;
/// Number of events after which they are published before more entries are applied.
const EVENTS_PER_PASS: usize = 4096;
/// Stored values that are read for a response while its entry is applied, in bytes.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// Meta key of the Raft configuration.
pub const META_CONF_STATE: &str = "conf_state";

/// Failure to apply a committed entry. The member must stop.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ApplyError {
    /// Failed read of the state store.
    #[error(transparent)]
    Backend(#[from] BackendError),
    /// Entry written by a later version. None of its commands were applied.
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
    /// Configuration change that Raft rejects. Its checksum was valid, so all members have the same entry.
    #[error("{0}")]
    InvalidEntry(String),
}

impl Replica {
    pub(super) fn apply(
        &mut self,
        store: &impl StoreAccess,
        observer: &mut impl ApplyObserver,
        now_ms: u64,
        out: &mut ReplicaOutput,
    ) -> Result<(), ApplyError> {
        // Events reach the watchers only after `advance` returns. A long backlog is therefore applied in several
        // passes, which bounds their delay and the memory for their events.
        let mut entries: VecDeque<Entry> = std::mem::take(&mut self.committed);
        let bytes_max = self.unflushed_bytes_max;
        let is_full = |store: &mut MvccStore| store.unflushed_bytes() > bytes_max;
        self.is_apply_paused = !entries.is_empty() && store.with(is_full);

        while out.events.events.len() < EVENTS_PER_PASS && !self.is_apply_paused {
            let Some(entry) = entries.pop_front() else {
                break;
            };

            self.node.assert_applicable(&entry, self.applied);
            if mutants::on(Mutant::AppliedAhead) {
                store.with(|store| store.set_applied(Index(entry.index), Term(entry.term)));
            }

            match entry.kind {
                EntryKind::Normal => self.apply_batch(store, observer, &entry, now_ms, out)?,
                _ => self.apply_conf_change(store, observer, &entry, out)?,
            }

            // The applied index and the proposal sessions change under one lock, so a flush contains both or neither.
            // Otherwise, replay after a crash could skip a command as a duplicate.
            let index = Index(entry.index);
            let writes = self.state_machine.take_session_writes();
            self.is_apply_paused = store.with(|store| {
                writes.into_iter().for_each(|c| store.add_metadata_write(c));
                store.set_applied(index, Term(entry.term));
                is_full(store)
            });
            self.applied = index;
            self.applied_term = Term(entry.term);
            self.node.on_applied(index);
        }

        self.committed = entries;
        Ok(())
    }

    fn apply_batch(
        &mut self,
        store: &impl StoreAccess,
        observer: &mut impl ApplyObserver,
        entry: &Entry,
        now_ms: u64,
        out: &mut ReplicaOutput,
    ) -> Result<(), ApplyError> {
        // The whole entry is decoded before its first command is applied. A build that does not know one of the
        // commands thus stops between two entries, and a later build can continue there.
        let batch = match decode_batch(entry, self.options.upgrade.supported) {
            Err(_) if mutants::on(Mutant::SkippedUnknownCommand) => return Ok(()),
            decoded => decoded?,
        };

        let context = ApplyContext {
            index: entry.index,
            term: entry.term,
            now_ms,
            unix_ms: batch.unix_ms,
            response_bytes_max: None,
        };

        // Readers on other threads need the lock of the store, so a large entry releases it between chunks. Each
        // command is atomic by itself, so they still see only whole revisions.
        observer.begin();
        for chunk in batch.commands.chunks(COMMANDS_PER_LOCK) {
            store.with(|store| self.apply_chunk(store, observer, context, chunk, out))?;
        }

        Ok(())
    }

    fn apply_chunk(
        &mut self,
        store: &mut MvccStore,
        observer: &mut impl ApplyObserver,
        context: ApplyContext,
        commands: &[Command],
        out: &mut ReplicaOutput,
    ) -> Result<(), ApplyError> {
        for command in commands {
            let before = store.current();
            let has_client = self.take_waiting_client(command, Term(context.term));
            let context = ApplyContext {
                response_bytes_max: has_client.then_some(RESPONSE_BYTES_MAX),
                ..context
            };

            let changes_view = changes_member_view(command);
            let next_event = changes_view.then(|| self.state_machine.console().next_number());

            let mut applied = self.state_machine.apply(store, context, command)?;

            // Digests are comparable only at the same point of the log. Later commands of this entry may change the
            // store, so the digest is taken now.
            if let Some(Op::DigestCheck(_)) = &command.op {
                let digest = store.digest();
                self.record_digest(context.index, digest, out);
            }

            observer.applied(command, &applied);
            if applied.auth.tables_changed {
                observer.auth_changed(self.state_machine.auth());
            }

            if let Some(event) = &applied.auth.event {
                observer.auth_event(event);
            }

            if let Some(first) = next_event {
                self.report_audit_events(first, observer);
            }

            self.on_lease_command(command, context.now_ms);

            collect_events(&mut applied, before, context.term, out);
            out.compacted = applied.compacted.or(out.compacted);
            out.view_changed |= changes_view;
            if has_client {
                let id = RequestId(command.request_id);
                out.respond(id, ReplicaResponse::Applied(applied.result));
            }
        }
        Ok(())
    }

    /// Ends the pending request of a command, and returns `true` if its client waits on this process. The request ID alone
    /// is not sufficient, because other members and earlier runs may use the same ID.
    ///
    /// Of several copies of a command, only the first one that this member applies has a client.
    fn take_waiting_client(&mut self, command: &Command, term: Term) -> bool {
        let is_own = match &command.proposal_id {
            Some(id) => {
                id.session == self.pending_requests.session()
                    && self.pending_requests.complete(id.sequence).is_some()
            }
            // Only a sole voter proposes its clients' commands without a proposal ID. A term has one leader, so the
            // command is from this process if this process has proposed in that term.
            None => self.proposed_term == Some(term),
        };
        is_own && command.request_id != 0
    }

    /// Reports the events from the number `first` on. This follows each command, because the next ones may evict them.
    fn report_audit_events(&self, first: u64, observer: &mut impl ApplyObserver) {
        let events = self.state_machine.console().events_from(first);
        events.for_each(|event| observer.audit_event(event));
    }

    fn apply_conf_change(
        &mut self,
        store: &impl StoreAccess,
        observer: &mut impl ApplyObserver,
        entry: &Entry,
        out: &mut ReplicaOutput,
    ) -> Result<(), ApplyError> {
        let next_event = self.state_machine.console().next_number();
        let change = store.with(|store| self.change_members(store, entry))?;
        self.report_audit_events(next_event, observer);

        // The member list and Raft's configuration must name the same members, so Raft skips a change that the
        // membership rules have rejected. The second half of a joint change has no result, and always reaches Raft.
        if change.as_ref().is_none_or(|c| c.result.is_ok()) {
            let conf_state = self
                .node
                .apply_conf_change(entry)
                .map_err(|e| invalid_entry(entry, e))?;
            store.with(|store| {
                store
                    .add_metadata_write(MetadataWrite::MetaPut(META_CONF_STATE.into(), conf_state));
            });
        }

        if let Some(MembershipChangeResult { change, result }) = change
            && self.pending_requests.complete_change(&change)
        {
            let id = RequestId(change.request_id);
            out.respond(id, ReplicaResponse::Applied(result));
        }

        out.view_changed = true;
        if !self.is_member() {
            out.removed = true;
            self.stop_leading(out);
        }

        Ok(())
    }
}

fn invalid_entry(entry: &Entry, reason: impl std::fmt::Display) -> ApplyError {
    ApplyError::InvalidEntry(format!("invalid entry {}: {reason}", entry.index))
}

fn changes_member_view(command: &Command) -> bool {
    // Keys, tokens and links depend on the users.
    let changes_users = command.op.as_ref().is_some_and(changes_users);
    changes_users
        || matches!(
            command.op,
            Some(
                Op::Alarm(_)
                    | Op::Publish(_)
                    | Op::ClusterVersion(_)
                    | Op::FeatureLevel(_)
                    | Op::MemberUpdate(_)
                    | Op::Ca(_)
                    | Op::Console(_)
            )
        )
}

fn collect_events(applied: &mut ApplyResult, before: i64, term: u64, out: &mut ReplicaOutput) {
    if applied.events.is_empty() {
        return;
    }

    let batch = &mut out.events;
    if batch.events.is_empty() {
        batch.first = before + 1;
    }
    batch.last = applied.revision;
    batch.term = Term(term);

    // A large deletion has so many events that a second copy of them would matter. So the shorter list is the one that moves.
    let mut events = std::mem::take(&mut applied.events);
    if events.len() > EVENTS_PER_PASS && events.len() > batch.events.len() {
        events.splice(..0, batch.events.drain(..));
        batch.events = events;
    } else {
        batch.events.append(&mut events);
    }
}
