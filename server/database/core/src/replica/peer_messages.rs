//! Peer messages: Raft messages, forwarded requests and their responses, and state digests.

use bytes::Bytes;
use kvorum_proto::kvorumpb::{
    Command, DigestMismatch, DigestReport, ElectionCause, ForwardedRequest, ForwardedRequests,
    ForwardedResponse, ForwardedResponses, PeerMessage, RaftMessage, command::Op,
    forwarded_request::Request, forwarded_response::Response, peer_message::Body,
};

use super::Replica;
use super::corruption_check::CorruptionCheckResult;
use super::forwarding::{LeaseRequest, LeaseRequestKind, PendingRequest, Requester};
use super::lease_requests::to_replica_response;
use super::output::{
    Divergence, OutgoingMessage, PeerChannel, ReplicaOutput, SnapshotRequest, StoreAccess,
};
use crate::auth::AuthInfo;
use crate::backend::StateSummary;
use crate::error::Error;
use crate::feature_level::{FeatureLevel, decode_exact};
use crate::raft_node::{Leadership, MessageError, MessageKind};
use crate::types::{LeaseId, MemberId};

pub(super) fn message(body: Body) -> PeerMessage {
    PeerMessage { body: Some(body) }
}

pub(super) fn forward(to: MemberId, forward: ForwardedRequests) -> OutgoingMessage {
    OutgoingMessage {
        to,
        channel: PeerChannel::Append,
        message: message(Body::Forward(forward)),
    }
}

pub(super) fn control(to: MemberId, body: Body) -> OutgoingMessage {
    OutgoingMessage {
        to,
        channel: PeerChannel::Control,
        message: message(body),
    }
}

impl Replica {
    pub(super) fn send_raft(
        &mut self,
        messages: Vec<RaftMessage>,
        snapshots: Vec<RaftMessage>,
        now_ms: u64,
        out: &mut ReplicaOutput,
    ) {
        for mut raft in messages {
            self.elections.add_report(&mut raft, now_ms);
            self.add_incarnation(&mut raft);
            self.add_loss_report(&mut raft);
            self.add_stall_report(&mut raft, now_ms);

            // Entries can be large, and a heartbeat or vote that waited behind them could cause an election. They
            // therefore use a connection of their own.
            let channel = if MessageKind::of(&raft) == MessageKind::Append {
                PeerChannel::Append
            } else {
                PeerChannel::Control
            };

            let to = MemberId(raft.to);
            out.messages.push(OutgoingMessage {
                to,
                channel,
                message: message(Body::Raft(raft)),
            });
        }
        for mut raft in snapshots {
            self.add_incarnation(&mut raft);
            let to = MemberId(raft.to);
            out.snapshots.push(SnapshotRequest { to, raft });
        }
    }

    pub(super) fn receive_body(
        &mut self,
        from: MemberId,
        message: PeerMessage,
        now_ms: u64,
        out: &mut ReplicaOutput,
    ) -> Result<(), MessageError> {
        match message.body {
            Some(Body::Raft(mut raft)) => {
                let kind = MessageKind::of(&raft);
                let report = raft.election.take();

                // Read the leader first: a member that receives `MsgTimeoutNow` forgets its leader immediately.
                let was_leader = self.node.leadership().leader == from.0;
                self.receive_raft(from, raft, now_ms, out)?;
                self.end_silence(from, now_ms);

                let Leadership { leader, term, .. } = self.node.leadership();
                if kind == MessageKind::HeartbeatResponse {
                    self.elections.on_heartbeat_response(from, report.is_some());
                } else if was_leader || leader == from.0 {
                    let elected = self
                        .elections
                        .on_leader_message(from, term, kind, report, now_ms);
                    self.report_election(elected, out);
                }

                Ok(())
            }
            Some(Body::Forward(forward)) => {
                self.receive_requests(from, forward, now_ms, out);
                Ok(())
            }
            Some(Body::Responses(responses)) => {
                self.receive_responses(responses, out);
                Ok(())
            }
            Some(Body::Digest(report)) => {
                self.receive_digest_report(from, &report, out);
                Ok(())
            }
            Some(Body::DigestMismatch(mismatch)) => {
                if let Some(divergence) = self
                    .corruption_checker
                    .check_majority_digest(mismatch.index, mismatch.digest)
                {
                    out.divergence = Some(divergence);
                }
                Ok(())
            }
            Some(Body::IncarnationMismatch(mismatch)) => {
                self.on_incarnation_mismatch(from, mismatch.expected)
            }
            Some(Body::LeaderSilence(report)) => {
                self.on_silence_report(from, report, now_ms);
                Ok(())
            }
            // The transport replaces a valid repetition with the message that it stands for.
            Some(Body::Repetition(_)) | None => {
                Err(MessageError::Malformed("message has no body".into()))
            }
        }
    }

    fn receive_raft(
        &mut self,
        from: MemberId,
        mut raft: RaftMessage,
        now_ms: u64,
        out: &mut ReplicaOutput,
    ) -> Result<(), MessageError> {
        // `from` comes from the connection, while Raft trusts the sender that the message names. Without this check,
        // one peer could vote or acknowledge entries for another.
        if raft.from != from.0 {
            let text = format!(
                "{from:x} sent a Raft message on behalf of {:x}",
                raft.from,
                from = from.0
            );
            return Err(MessageError::Malformed(text));
        }

        // Raft would discard its log for a snapshot, and expect the state to be replaced. That message is therefore
        // accepted only by `on_snapshot_received`, together with the data.
        if MessageKind::of(&raft) == MessageKind::Snapshot {
            let text = "snapshot message without snapshot data";
            return Err(MessageError::Malformed(text.into()));
        }

        self.check_incarnation(&raft, out)?;
        self.stall.record_message(&raft, now_ms);

        // Each filter records something about the messages that it sees, so their order matters. A message from another
        // history must not count as a report on a loss, and a candidate that a loss rules out must not be ranked in a
        // failover.
        if !self.admit_unknown_voter(&raft, now_ms)
            || !self.admit_despite_loss(&mut raft)
            || !self.admit_candidate(&raft, now_ms)
        {
            return Ok(());
        }

        // Drop entries while the state store is too far behind. To the leader this looks like message loss, so it slows
        // down and resends them. Heartbeats still pass, so no election starts.
        if self.has_backpressure
            && MessageKind::of(&raft) == MessageKind::Append
            && !raft.entries.is_empty()
        {
            return Ok(());
        }

        self.node.step(raft)
    }

    /// Handles the Raft message of a snapshot that was received completely and is staged on disk.
    ///
    /// # Errors
    /// Returns an error if the snapshot is invalid or has a feature level that this build does not support.
    pub fn on_snapshot_received(
        &mut self,
        from: MemberId,
        raft: RaftMessage,
        received: StateSummary,
        store: &impl StoreAccess,
        out: &mut ReplicaOutput,
    ) -> Result<(), MessageError> {
        if raft.from != from.0 || MessageKind::of(&raft) != MessageKind::Snapshot {
            return Err(MessageError::Malformed(
                "snapshot message has the wrong type or sender".into(),
            ));
        }

        self.check_incarnation(&raft, out)?;

        // Raft ignores a snapshot below the commit index, but trusts any higher index. Check that the content is not
        // older than the local state.
        let committed = self.node.committed().0;
        if let Some(metadata) = raft
            .snapshot
            .as_ref()
            .filter(|metadata| metadata.index >= committed)
        {
            let revision = store.with(|store| store.current());
            let level = self.state_machine.feature_level().level;
            if received.revision < revision
                || received.feature_level < level
                || metadata.term < self.applied_term.0
            {
                return Err(MessageError::Malformed(format!(
                    "the snapshot is older than the state of this member: revision {} instead of {revision}",
                    received.revision
                )));
            }

            self.options
                .upgrade
                .supported
                .check(received.feature_level)?;
        }

        self.node.step(raft)
    }

    /// Handles requests forwarded by another member. A non-leader drops them, and the sender retries.
    fn receive_requests(
        &mut self,
        from: MemberId,
        forward: ForwardedRequests,
        now_ms: u64,
        out: &mut ReplicaOutput,
    ) {
        // Forwarded requests act for clients and for the sender itself, so they are accepted only from members in the
        // configuration, not from every peer that can connect. A member that was just added retries its requests,
        // except for membership changes, which time out.
        if !self.node.is_in_configuration(from) {
            return;
        }

        // The sender was still in this term after its clients had sent their requests.
        let is_confirmed =
            forward.term == self.node.leadership().term.0 && self.node.leads_majority_with(from);

        for forwarded in forward.requests {
            let requester = Requester::Peer(from, forward.session, forwarded.sequence);
            if self.leadership.is_leader {
                self.receive_request(requester, forwarded, is_confirmed, now_ms, out);
            } else if let Some(Request::Change(_)) = forwarded.request {
                // A membership change is retried only after an explicit rejection.
                self.respond_to(requester, Response::Rejected(Error::NotLeader.code()), out);
            }
        }
    }

    fn receive_request(
        &mut self,
        requester: Requester,
        forwarded: ForwardedRequest,
        is_confirmed: bool,
        now_ms: u64,
        out: &mut ReplicaOutput,
    ) {
        // Reject requests with data unknown to this build. Dropping the unknown part would change their meaning, and
        // appending them to the log would stop every member that runs this build.
        let unknown = Response::Rejected(Error::NotCapable.code());
        let (lease, kind) = match forwarded.request {
            Some(Request::Propose(bytes)) => {
                return match self.decode_forwarded(&bytes) {
                    Some(command) if self.is_enabled(&command) => self.commands.push(command),
                    // The sender may have applied a level that this new leader has not, and will retry the command.
                    Some(_) => {}
                    None => self.respond_to(requester, unknown, out),
                };
            }
            Some(Request::Change(bytes)) => {
                return match decode_exact(&bytes) {
                    Some(change) => self.queue_change(requester, change, now_ms),
                    None => self.respond_to(requester, unknown, out),
                };
            }
            Some(Request::KeepAlive(lease)) => (lease, LeaseRequestKind::KeepAlive),
            Some(Request::TimeToLive(r)) => {
                (r.lease, LeaseRequestKind::TimeToLive { with_keys: r.keys })
            }
            None => return self.respond_to(requester, unknown, out),
        };

        let request = LeaseRequest {
            lease: LeaseId(lease),
            kind,
            caller: AuthInfo::from_wire(forwarded.caller.as_ref()),
        };
        self.accept_lease_request(requester, request, is_confirmed, now_ms, out);
    }

    /// Decodes a forwarded command. Returns `None` unless it has a proposal ID and this build can apply it.
    fn decode_forwarded(&self, bytes: &Bytes) -> Option<Command> {
        let command: Command = decode_exact(bytes)?;
        let is_supported = match command.op.as_ref()? {
            Op::FeatureLevel(update) => {
                FeatureLevel(update.level) <= self.options.upgrade.supported.max
            }
            _ => true,
        };
        (is_supported && command.proposal_id.is_some()).then_some(command)
    }

    /// Responds as the leader to a request that has no log entry.
    pub(super) fn respond_to(
        &mut self,
        requester: Requester,
        response: Response,
        out: &mut ReplicaOutput,
    ) {
        match requester {
            Requester::Local(sequence) => self.complete_request(sequence, response, out),
            Requester::Peer(member, session, sequence) => {
                let responses = self.remote_responses.entry((member, session)).or_default();
                responses.push(ForwardedResponse {
                    sequence,
                    response: Some(response),
                });
            }
        }
    }

    pub(super) fn send_responses(&mut self, out: &mut ReplicaOutput) {
        for ((to, session), responses) in std::mem::take(&mut self.remote_responses) {
            let body = Body::Responses(ForwardedResponses { session, responses });
            out.messages.push(control(to, body));
        }
    }

    fn receive_responses(&mut self, responses: ForwardedResponses, out: &mut ReplicaOutput) {
        // Sequence numbers start at 1 in each process. A late response to an earlier process could therefore match an
        // unrelated request of this one.
        if responses.session != self.pending_requests.session() {
            return;
        }

        for forwarded in responses.responses {
            if let Some(response) = forwarded.response {
                self.complete_request(forwarded.sequence, response, out);
            }
        }
    }

    /// Passes the leader's response to the client of this member.
    fn complete_request(&mut self, sequence: u64, response: Response, out: &mut ReplicaOutput) {
        // `NotLeader` proves that the request was not proposed. Even a membership change can then be sent again, so the
        // client keeps waiting.
        if response == Response::Rejected(Error::NotLeader.code()) {
            return self.pending_requests.allow_retry(sequence);
        }

        let Some(pending) = self.pending_requests.complete(sequence) else {
            return;
        };

        let lease_request = match &pending {
            PendingRequest::Lease(_, request) => Some(request.kind),
            _ => None,
        };
        let reply = to_replica_response(response, lease_request);
        out.responses.push((pending.id(), reply));
    }

    /// Records this member's digest at a check and reports it to the leader.
    pub(super) fn record_digest(&mut self, index: u64, digest: u64, out: &mut ReplicaOutput) {
        // Delayed checks may end up in the same entry. Only the first counts, as the members might compare different
        // ones otherwise.
        if self.corruption_checker.own_digest(index).is_some() {
            return;
        }

        self.corruption_checker.record_own(index, digest);
        let report = DigestReport { index, digest };
        if self.leadership.is_leader {
            self.receive_digest_report(self.id(), &report, out);
        } else if self.leadership.leader != 0 {
            let to = MemberId(self.leadership.leader);
            out.messages.push(control(to, Body::Digest(report)));
        }
    }

    fn receive_digest_report(
        &mut self,
        from: MemberId,
        report: &DigestReport,
        out: &mut ReplicaOutput,
    ) {
        // Reports are stored by index. Accepting them only for the last checks that this leader has applied keeps a
        // peer from filling its memory with others.
        if !self.leadership.is_leader || self.corruption_checker.own_digest(report.index).is_none()
        {
            return;
        }

        let voters = self.node.voters();
        match self
            .corruption_checker
            .record_report(report.index, from, report.digest, &voters)
        {
            Some(CorruptionCheckResult::MinorityDiffers(digest, differing)) => {
                let index = report.index;
                for member in differing {
                    if member == self.id() {
                        out.divergence = Some(Divergence::MinorityDiffers { index });
                        self.transfer_leadership(ElectionCause::Corrupt);
                    } else {
                        let body = Body::DigestMismatch(DigestMismatch { index, digest });
                        out.messages.push(control(member, body));
                    }
                }
            }
            Some(CorruptionCheckResult::NoMajority) => {
                let index = report.index;
                out.divergence = Some(Divergence::NoMajority { index });
            }
            None => {}
        }
    }

    /// Handles the pending requests of this leader's own clients.
    pub(super) fn handle_own_requests(&mut self, now_ms: u64, out: &mut ReplicaOutput) {
        // A leader proposes nothing during a transfer, so the requests stay unsent. They go to its successor, or are
        // handled here if the transfer fails.
        if !self.pending_requests.has_unsent() || self.node.is_transferring_leadership() {
            return;
        }

        for (sequence, pending) in self.pending_requests.take_unsent(now_ms) {
            match pending {
                PendingRequest::Command(command) => {
                    let proposal_id = Some(self.pending_requests.proposal_id(sequence));
                    self.commands.push(Command {
                        proposal_id,
                        ..command
                    });
                }
                PendingRequest::Change(change) => {
                    self.queue_change(Requester::Local(sequence), change, now_ms);
                }
                PendingRequest::Lease(_, request) => {
                    let requester = Requester::Local(sequence);
                    self.accept_lease_request(requester, request, false, now_ms, out);
                }
            }
        }
    }
}
