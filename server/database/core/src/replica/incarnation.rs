//! Detects a member that rejoins under its old ID without its data. It has lost its votes and the entries that it
//! acknowledged, so it could form a majority with a stale member and lose committed writes.
//!
//! Once a member has durable data, it publishes a random number, its incarnation. Peers that have applied the number
//! drop its Raft messages if its log is empty again, or if its state has another number.
//!
//! `server/decisions/incarnations.md` has the design.

use kvorum_proto::kvorumpb::{IncarnationMismatch, RaftMessage, peer_message::Body};

use super::Replica;
use super::output::ReplicaOutput;
use super::peer_messages::control;
use crate::raft_node::MessageError;
use crate::types::MemberId;

impl Replica {
    /// Returns the incarnation to publish, if this member has data but no incarnation.
    pub(super) fn unpublished_incarnation(&self) -> Option<u64> {
        // Once the incarnation is published, peers take an empty log for lost data. A power failure could still empty a
        // log that is not synced, so this member waits for the sync.
        let is_due = self.node.has_synced_entries() && self.own_incarnation() == 0;
        is_due.then_some(self.options.session.max(1))
    }

    /// Returns this member's incarnation according to its own state, 0 for none.
    fn own_incarnation(&self) -> u64 {
        self.state_machine
            .members()
            .incarnation(self.id())
            .unwrap_or(0)
    }

    /// Returns `true` if the log is empty, and no known damage explains that.
    fn is_emptied(&self) -> bool {
        self.node.is_empty() && !self.may_be_behind_own_progress()
    }

    pub(super) fn add_incarnation(&self, message: &mut RaftMessage) {
        message.incarnation = self.own_incarnation();
        message.is_empty = self.is_emptied();
    }

    /// Rejects the message of a peer that has lost its data, and notifies the peer.
    pub(super) fn check_incarnation(
        &self,
        message: &RaftMessage,
        out: &mut ReplicaOutput,
    ) -> Result<(), MessageError> {
        let from = MemberId(message.from);
        match self.state_machine.members().incarnation(from) {
            Some(expected) if has_lost_data(expected, message.incarnation, message.is_empty) => {
                let mismatch = Body::IncarnationMismatch(IncarnationMismatch { expected });
                out.messages.push(control(from, mismatch));
                Err(MessageError::SenderDataLost)
            }
            _ => Ok(()),
        }
    }

    /// Handles a peer's report that this member has lost its data. The report is verified, because it may refer to a
    /// delayed message that was sent before this member had its first entry.
    pub(super) fn on_incarnation_mismatch(
        &self,
        from: MemberId,
        expected: u64,
    ) -> Result<(), MessageError> {
        if has_lost_data(expected, self.own_incarnation(), self.is_emptied()) {
            Err(MessageError::OwnDataLost { by: from.0 })
        } else {
            Ok(())
        }
    }
}

/// A member with entries but no incarnation has not lost data: it has just not applied its own `Publish` command yet.
fn has_lost_data(expected: u64, incarnation: u64, is_empty: bool) -> bool {
    is_empty || (incarnation != 0 && incarnation != expected)
}
