//! Snapshots, for peers that need entries the log no longer has.

use kvorum_proto::kvorumpb;
use raft::SnapshotStatus;
use raft::eraftpb::{Message, MessageType, Snapshot};

use super::error::RaftStateError;
use super::{RaftNode, Ready, convert};
use crate::types::{Index, MemberId, Term};

/// Position and configuration of a snapshot.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SnapshotMetadata {
    /// Last entry whose effects the snapshot contains.
    pub index: Index,
    /// Term of that entry.
    pub term: Term,
    /// Voters and learners, encoded as in the meta table.
    pub conf_state: bytes::Bytes,
}

impl SnapshotMetadata {
    /// Converts to the form used between members.
    ///
    /// # Errors
    /// Returns `Decode` if `conf_state` is not an encoded `ConfState`.
    pub fn to_message(&self) -> Result<kvorumpb::SnapshotMetadata, RaftStateError> {
        use prost::Message as _;
        let conf_state =
            kvorumpb::ConfState::decode(self.conf_state.clone()).map_err(RaftStateError::Decode)?;
        Ok(kvorumpb::SnapshotMetadata {
            index: self.index.0,
            term: self.term.0,
            conf_state: Some(conf_state),
        })
    }
}

/// Returns index, term and configuration of a snapshot.
fn snapshot_metadata(snapshot: &Snapshot) -> SnapshotMetadata {
    let metadata = snapshot.get_metadata();
    SnapshotMetadata {
        index: Index(metadata.index),
        term: Term(metadata.term),
        conf_state: convert::encode(metadata.get_conf_state()),
    }
}

impl RaftNode {
    /// Records that the state store contains everything up to `index`, so that a snapshot can be created there.
    pub fn on_flushed(&mut self, index: Index) {
        self.raw.mut_store().set_flushed(index.0);
    }

    /// Reports the end of a snapshot transfer to a peer.
    pub fn report_snapshot(&mut self, to: MemberId, complete: bool) {
        let status = if complete {
            SnapshotStatus::Finish
        } else {
            SnapshotStatus::Failure
        };
        self.raw.report_snapshot(to.0, status);
    }

    /// Returns `true` while a snapshot is being installed.
    #[must_use]
    pub fn is_installing(&self) -> bool {
        // Includes a received snapshot that `ready` has not returned yet.
        self.installing.is_some() || self.raw.raft.raft_log.unstable_snapshot().is_some()
    }

    pub(super) fn take_snapshot(&mut self, number: u64, snapshot: &Snapshot, out: &mut Ready) {
        if snapshot.get_metadata().index == 0 {
            return;
        }

        let metadata = snapshot_metadata(snapshot);
        self.raw.mut_store().restore(snapshot);
        self.is_sole_voter =
            convert::is_sole_voter(snapshot.get_metadata().get_conf_state(), self.raw.raft.id);
        self.installing = Some((number, metadata.clone()));
        self.last_batch = number;
        out.install = Some(metadata);
    }

    /// Records that the snapshot has replaced state and log, and returns its term.
    ///
    /// # Panics
    /// Panics if no snapshot is being installed.
    pub fn on_installed(&mut self, ready: &mut Ready) -> Term {
        let (number, metadata) = self
            .installing
            .take()
            .expect("a snapshot is being installed");

        // Only the state store is synced so far. The log, which holds the vote and any later entries, is reset afterward,
        // so no other held message may be sent. Raft tolerates their loss.
        let is_covered = |message: &Message| {
            message.msg_type == MessageType::MsgAppendResponse && message.index <= metadata.index.0
        };
        for (_, messages) in self.held_messages.range_mut(..=number) {
            messages.retain(is_covered);
        }

        self.on_persisted(number, ready);
        self.raw.advance_apply_to(metadata.index.0);
        metadata.term
    }

    /// Returns the current hard state, with which a new log must start.
    #[must_use]
    pub fn hard_state(&self) -> crate::raft_log::HardState {
        convert::hard_state(&self.raw.raft.hard_state())
    }
}
