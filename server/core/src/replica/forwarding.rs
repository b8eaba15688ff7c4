//! Pending requests of this member, on their way to the leader or through the log.
//!
//! In a cluster, every command carries a proposal id (session, sequence, floor) and is repeated if the leader changes
//! or does not respond. `proposal_dedup` ensures that it is applied only once.

use std::collections::BTreeMap;

use kvorum_proto::kvorumpb::{
    Command, ForwardedRequest, ForwardedRequests, MemberChange, MemberOp, ProposalId,
    TimeToLiveRequest, forwarded_request, member_op,
};
use prost::Message as _;

use crate::auth::AuthInfo;
use crate::error::Error;
use crate::types::{LeaseId, MemberId, RequestId};

/// Size at which a message with forwarded requests is closed, bytes.
const MESSAGE_BYTES: usize = 512 << 10;

/// Origin of a request that the leader handles.
#[derive(Clone, Copy, Debug)]
pub(super) enum Requester {
    /// Client of this member, by sequence number in `PendingRequests`.
    Local(u64),
    /// Peer, with session and sequence number of its request.
    Peer(MemberId, u64, u64),
}

/// Request that the leader answers from its lease timers.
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
    /// `false` for a membership change that a leader may have proposed, as that rejects the same change again.
    can_be_repeated: bool,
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
            can_be_repeated: true,
            was_sent: false,
        };
        self.in_flight.insert(sequence, in_flight);
        self.unsent.push(sequence);
    }

    /// Takes the requests to send, in order, and marks them as sent.
    pub(super) fn take_unsent(&mut self, now_ms: u64) -> Vec<(u64, PendingRequest)> {
        let mut taken = Vec::with_capacity(self.unsent.len());
        for sequence in std::mem::take(&mut self.unsent) {
            if let Some(o) = self.in_flight.get_mut(&sequence) {
                (o.sent_ms, o.was_sent) = (Some(now_ms), true);
                o.can_be_repeated = !matches!(o.pending, PendingRequest::Change(_));
                taken.push((sequence, o.pending.clone()));
            }
        }
        taken
    }

    /// Returns the proposal id for a sequence number.
    pub(super) fn proposal_id(&self, sequence: u64) -> ProposalId {
        ProposalId {
            session: self.session,
            sequence,
            floor: self.floor(),
        }
    }

    /// Packs requests into messages to the leader.
    pub(super) fn messages(&self, requests: Vec<(u64, PendingRequest)>) -> Vec<ForwardedRequests> {
        let floor = self.floor();
        let empty = || ForwardedRequests {
            session: self.session,
            floor,
            asks: Vec::new(),
        };

        let mut messages = Vec::new();
        let mut message = empty();
        let mut bytes = 0;
        for (sequence, pending) in requests {
            let request = self.to_forwarded(sequence, pending);
            let len = request.encoded_len();
            if bytes > 0 && bytes + len > MESSAGE_BYTES {
                messages.push(std::mem::replace(&mut message, empty()));
                bytes = 0;
            }
            bytes += len;
            message.asks.push(request);
        }

        if !message.asks.is_empty() {
            messages.push(message);
        }
        messages
    }

    fn to_forwarded(&self, sequence: u64, pending: PendingRequest) -> ForwardedRequest {
        use forwarded_request::Ask;

        let auth_info = match &pending {
            PendingRequest::Lease(_, request) => request.caller.to_wire(),
            PendingRequest::Command(_) | PendingRequest::Change(_) => None,
        };
        let request = match pending {
            PendingRequest::Command(mut command) => {
                command.stamp = Some(self.proposal_id(sequence));
                Ask::Propose(command.encode_to_vec().into())
            }
            PendingRequest::Lease(_, LeaseRequest { lease, kind, .. }) => match kind {
                LeaseRequestKind::KeepAlive => Ask::KeepAlive(lease.0),
                LeaseRequestKind::TimeToLive { with_keys } => Ask::TimeLeft(TimeToLiveRequest {
                    lease: lease.0,
                    keys: with_keys,
                }),
            },
            PendingRequest::Change(change) => Ask::Change(change.encode_to_vec().into()),
        };

        ForwardedRequest {
            sequence,
            ask: Some(request),
            caller: auth_info,
        }
    }

    /// Removes a request that has its response. Returns it if it was still pending.
    pub(super) fn complete(&mut self, sequence: u64) -> Option<PendingRequest> {
        Some(self.in_flight.remove(&sequence)?.pending)
    }

    /// Removes a membership change that was applied. Returns `false` if it is not pending here. A change has no
    /// proposal id, so it is identified by its entire content.
    pub(super) fn complete_change(&mut self, change: &MemberChange) -> bool {
        let is_it = |_: &u64, o: &mut InFlightRequest| matches!(&o.pending, PendingRequest::Change(c) if c == change);
        self.in_flight.extract_if(.., is_it).count() > 0
    }

    /// Removes the changes that do nothing but remove this member, and returns their ids.
    pub(super) fn complete_removals(&mut self, member: MemberId) -> Vec<RequestId> {
        let removal = [MemberOp {
            op: Some(member_op::Op::Remove(member.0)),
        }];
        let is_it = |_: &u64, o: &mut InFlightRequest| matches!(&o.pending, PendingRequest::Change(c) if c.ops == removal);
        let removals = self.in_flight.extract_if(.., is_it);
        removals.map(|(_, o)| o.pending.id()).collect()
    }

    /// Schedules all requests again after a change of the leader, except those that must not be repeated.
    pub(super) fn resend_all(&mut self) {
        self.unsent.clear();
        for (sequence, o) in self.in_flight.iter_mut().filter(|(_, o)| o.can_be_repeated) {
            o.sent_ms = None;
            self.unsent.push(*sequence);
        }
    }

    /// Schedules a request that no leader has proposed for the next tick.
    pub(super) fn allow_repeat(&mut self, sequence: u64) {
        if let Some(o) = self.in_flight.get_mut(&sequence) {
            (o.can_be_repeated, o.sent_ms) = (true, None);
        }
    }

    /// Removes the requests from `before_ms` or earlier that a client can safely repeat, and returns their errors. A
    /// write that a leader may have received stays: its outcome is unknown.
    pub(super) fn take_repeatable(&mut self, before_ms: u64) -> Vec<(RequestId, Error)> {
        let is_lease = |o: &InFlightRequest| matches!(o.pending, PendingRequest::Lease(..));
        let repeatable = self.in_flight.extract_if(.., |_, o| {
            o.since_ms <= before_ms && (!o.was_sent || is_lease(o))
        });
        let error = |(_, o): (u64, InFlightRequest)| {
            if is_lease(&o) {
                (o.pending.id(), Error::NoLeader)
            } else {
                (o.pending.id(), Error::NotExecuted)
            }
        };
        repeatable.map(error).collect()
    }

    /// Adds a pause of this member to the time that its requests have.
    pub(super) fn exclude_pause(&mut self, pause_ms: u64) {
        for request in self.in_flight.values_mut() {
            request.since_ms += pause_ms;
        }
    }

    /// Drops requests older than `timeout_ms`, and schedules those again that a leader has not answered for
    /// `retry_ms`.
    pub(super) fn tick(&mut self, now_ms: u64, timeout_ms: u64, retry_ms: u64) {
        let is_older = |since: u64, limit: u64| now_ms.saturating_sub(since) >= limit;
        self.in_flight
            .retain(|_, o| !is_older(o.since_ms, timeout_ms));

        self.unsent.clear();
        for (sequence, o) in &mut self.in_flight {
            o.sent_ms
                .take_if(|at| o.can_be_repeated && is_older(*at, retry_ms));
            if o.sent_ms.is_none() {
                self.unsent.push(*sequence);
            }
        }
    }
}
