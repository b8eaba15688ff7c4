//! Requests of this member that are waiting for the leader or the log.
//!
//! In a cluster, every command carries a proposal ID (session, sequence, floor) and is retried if the leader changes or
//! does not respond. `proposal_dedup` ensures that it is applied only once.

use std::collections::BTreeMap;

use kvorum_proto::kvorumpb::{
    Command, ForwardedRequest, ForwardedRequests, MemberChange, MemberOp, ProposalId,
    TimeToLiveRequest, forwarded_request, member_op,
};
use prost::Message as _;

use crate::auth::AuthInfo;
use crate::error::Error;
use crate::types::{LeaseId, MemberId, RequestId, Term};

/// Target size of a message with forwarded requests, in bytes.
const MESSAGE_BYTES: usize = 512 << 10;

/// Origin of a request that the leader handles.
#[derive(Clone, Copy, Debug)]
pub(super) enum Requester {
    /// Client of this member, by sequence number in `PendingRequests`.
    Local(u64),
    /// Peer, with session and sequence number of its request.
    Peer(MemberId, u64, u64),
}

/// Request that the leader serves from its lease timers.
#[derive(Clone, Debug)]
pub(super) struct LeaseRequest {
    pub(super) lease: LeaseId,
    pub(super) kind: LeaseRequestKind,
    pub(super) caller: AuthInfo,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeaseRequestKind {
    KeepAlive,
    TimeToLive { with_keys: bool },
}

/// Request that needs the leader or the log.
#[derive(Clone, Debug)]
pub(super) enum PendingRequest {
    Command(Command),
    Lease(RequestId, LeaseRequest),
    Change(MemberChange),
}

impl PendingRequest {
    pub(super) fn id(&self) -> RequestId {
        match self {
            Self::Command(c) => RequestId(c.request_id),
            Self::Lease(id, _) => *id,
            Self::Change(c) => RequestId(c.request_id),
        }
    }
}

#[derive(Debug)]
struct InFlightRequest {
    pending: PendingRequest,
    since_ms: u64,
    /// Time at which it was last sent to a leader.
    sent_ms: Option<u64>,
    /// `false` for a membership change that a leader may have proposed. Changes are not deduplicated, so a retry would
    /// fail even though the change succeeded.
    can_retry: bool,
    /// True once any leader may have received it.
    was_sent: bool,
}

/// Requests without a response, by sequence number.
#[derive(Debug)]
pub(super) struct PendingRequests {
    session: u64,
    next: u64,
    in_flight: BTreeMap<u64, InFlightRequest>,
    /// Sequence numbers of requests to send to the leader.
    unsent: Vec<u64>,
}

impl PendingRequests {
    pub(super) fn new(session: u64) -> Self {
        Self {
            session,
            next: 1,
            in_flight: BTreeMap::new(),
            unsent: Vec::new(),
        }
    }

    pub(super) fn session(&self) -> u64 {
        self.session
    }

    pub(super) fn len(&self) -> usize {
        self.in_flight.len()
    }

    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Returns the lowest sequence number without a response.
    fn floor(&self) -> u64 {
        self.in_flight.keys().next().copied().unwrap_or(self.next)
    }

    pub(super) fn add(&mut self, pending: PendingRequest, now_ms: u64) {
        let sequence = self.next;
        self.next += 1;
        let in_flight = InFlightRequest {
            pending,
            since_ms: now_ms,
            sent_ms: None,
            can_retry: true,
            was_sent: false,
        };
        self.in_flight.insert(sequence, in_flight);
        self.unsent.push(sequence);
    }

    /// Takes the requests to send, in order, and marks them as sent.
    pub(super) fn take_unsent(&mut self, now_ms: u64) -> Vec<(u64, PendingRequest)> {
        let mut taken = Vec::with_capacity(self.unsent.len());
        for sequence in std::mem::take(&mut self.unsent) {
            if let Some(request) = self.in_flight.get_mut(&sequence) {
                request.sent_ms = Some(now_ms);
                request.was_sent = true;
                request.can_retry = !matches!(request.pending, PendingRequest::Change(_));
                taken.push((sequence, request.pending.clone()));
            }
        }
        taken
    }

    /// Returns the proposal ID for a sequence number.
    pub(super) fn proposal_id(&self, sequence: u64) -> ProposalId {
        ProposalId {
            session: self.session,
            sequence,
            floor: self.floor(),
        }
    }

    /// Packs requests into messages to the leader, which name `term` as that of this member.
    pub(super) fn messages(
        &self,
        requests: Vec<(u64, PendingRequest)>,
        term: Term,
    ) -> Vec<ForwardedRequests> {
        let floor = self.floor();
        let empty = || ForwardedRequests {
            session: self.session,
            floor,
            term: term.0,
            requests: Vec::new(),
        };

        let mut messages = Vec::new();
        let mut message = empty();
        let mut bytes = 0;
        for (sequence, pending) in requests {
            let request = self.to_forwarded(sequence, pending);
            let len = request.encoded_len();

            // A request cannot be split, so one that exceeds the target size gets a message of its own.
            if bytes > 0 && bytes + len > MESSAGE_BYTES {
                messages.push(std::mem::replace(&mut message, empty()));
                bytes = 0;
            }
            bytes += len;
            message.requests.push(request);
        }

        if !message.requests.is_empty() {
            messages.push(message);
        }
        messages
    }

    fn to_forwarded(&self, sequence: u64, pending: PendingRequest) -> ForwardedRequest {
        let auth_info = match &pending {
            PendingRequest::Lease(_, request) => request.caller.to_wire(),
            PendingRequest::Command(_) | PendingRequest::Change(_) => None,
        };
        let request = match pending {
            PendingRequest::Command(mut command) => {
                command.proposal_id = Some(self.proposal_id(sequence));
                forwarded_request::Request::Propose(command.encode_to_vec().into())
            }
            PendingRequest::Lease(_, LeaseRequest { lease, kind, .. }) => match kind {
                LeaseRequestKind::KeepAlive => forwarded_request::Request::KeepAlive(lease.0),
                LeaseRequestKind::TimeToLive { with_keys } => {
                    forwarded_request::Request::TimeToLive(TimeToLiveRequest {
                        lease: lease.0,
                        keys: with_keys,
                    })
                }
            },
            PendingRequest::Change(change) => {
                forwarded_request::Request::Change(change.encode_to_vec().into())
            }
        };

        ForwardedRequest {
            sequence,
            request: Some(request),
            caller: auth_info,
        }
    }

    /// Removes a request that received a response. Returns it if it was still pending.
    pub(super) fn complete(&mut self, sequence: u64) -> Option<PendingRequest> {
        Some(self.in_flight.remove(&sequence)?.pending)
    }

    /// Removes a membership change that was applied. Returns `false` if it is not pending here. A change has no
    /// proposal ID, so it is identified by its entire content.
    pub(super) fn complete_change(&mut self, change: &MemberChange) -> bool {
        let is_match = |_: &u64, request: &mut InFlightRequest| match &request.pending {
            PendingRequest::Change(pending) => pending == change,
            _ => false,
        };
        self.in_flight.extract_if(.., is_match).count() > 0
    }

    /// Removes the changes that only remove this member, and returns their IDs.
    pub(super) fn complete_removals(&mut self, member: MemberId) -> Vec<RequestId> {
        let removal = [MemberOp {
            op: Some(member_op::Op::Remove(member.0)),
        }];
        let is_match = |_: &u64, request: &mut InFlightRequest| match &request.pending {
            PendingRequest::Change(pending) => pending.ops == removal,
            _ => false,
        };
        let removals = self.in_flight.extract_if(.., is_match);
        removals.map(|(_, request)| request.pending.id()).collect()
    }

    /// Schedules all retryable requests to be resent after a leader change.
    pub(super) fn resend_all(&mut self) {
        self.unsent.clear();
        for (sequence, request) in self
            .in_flight
            .iter_mut()
            .filter(|(_, request)| request.can_retry)
        {
            request.sent_ms = None;
            self.unsent.push(*sequence);
        }
    }

    /// Schedules a retry on the next tick, for a request that no leader has proposed.
    pub(super) fn allow_retry(&mut self, sequence: u64) {
        if let Some(request) = self.in_flight.get_mut(&sequence) {
            request.can_retry = true;
            request.sent_ms = None;
        }
    }

    /// Removes the requests received at or before `before_ms` that a client can safely retry, and returns their errors.
    /// A write that a leader may have received is kept, because its outcome is unknown.
    pub(super) fn take_retryable(&mut self, before_ms: u64) -> Vec<(RequestId, Error)> {
        let is_lease =
            |request: &InFlightRequest| matches!(request.pending, PendingRequest::Lease(..));
        let retryable = self.in_flight.extract_if(.., |_, request| {
            request.since_ms <= before_ms && (!request.was_sent || is_lease(request))
        });

        let error = |(_, request): (u64, InFlightRequest)| {
            if is_lease(&request) {
                (request.pending.id(), Error::NoLeader)
            } else {
                (request.pending.id(), Error::NotExecuted)
            }
        };
        retryable.map(error).collect()
    }

    /// Extends all request deadlines by the duration of a process pause.
    pub(super) fn exclude_pause(&mut self, pause_ms: u64) {
        for request in self.in_flight.values_mut() {
            request.since_ms += pause_ms;
        }
    }

    /// Drops requests older than `timeout_ms`, and schedules a retry for those without a response after `retry_ms`.
    pub(super) fn tick(&mut self, now_ms: u64, timeout_ms: u64, retry_ms: u64) {
        let is_older = |since: u64, limit: u64| now_ms.saturating_sub(since) >= limit;

        // A request that timed out may still be applied, so there is no certain result to report. It is dropped without
        // a response, and the caller's own timeout ends the wait.
        self.in_flight
            .retain(|_, request| !is_older(request.since_ms, timeout_ms));

        self.unsent.clear();
        for (sequence, request) in &mut self.in_flight {
            request
                .sent_ms
                .take_if(|at| request.can_retry && is_older(*at, retry_ms));
            if request.sent_ms.is_none() {
                self.unsent.push(*sequence);
            }
        }
    }
}
