//! Leases on the leader: renewals, expiry and checkpoints.
//!
//! Deadlines exist only in the leader's memory, and a renewal is not written to the log. Two rules ensure that every
//! later leader honors an acknowledged renewal:
//!
//! 1. A request is decided only if a majority was still in the leader's term after the client sent it. A deposed leader
//!    therefore decides nothing, and every later leader starts its timers after the request was sent.
//! 2. A renewal waits until the log has no checkpoint of the lease, applied or proposed, from which a later leader
//!    would take a shorter TTL.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use kvorum_proto::etcdserverpb::{LeaseCheckpoint, LeaseCheckpointRequest};
use kvorum_proto::kvorumpb::{
    Command, LeaseExpire, TimeToLiveResponse, command::Op, forwarded_response::Response,
};

use super::Replica;
use super::forwarding::{LeaseRequest, LeaseRequestKind, Requester};
use super::leader::internal_command;
use super::output::ReplicaOutput;
use super::read_index::ReadWaiter;
use super::request::ReplicaResponse;
use crate::auth::{AuthInfo, RequiredPermission};
use crate::error::Error;
use crate::lease::{LeaseTimeToLive, RenewResult, SMALL_REVOCATION_BYTES};
use crate::mutants::{self, Mutant};
use crate::types::LeaseId;

/// Interval between searches for expired leases, and maximum number of leases revoked in each. (etcd: 500 ms, 1000
/// leases per second)
const EXPIRE_INTERVAL_MS: u64 = 500;
const EXPIRE_MAX: usize = 2500;
/// Interval between checkpoints of remaining TTLs, which keep a new leader from granting leases their full TTL again.
/// (etcd: only leases of more than 5 minutes, and off by default)
const CHECKPOINT_INTERVAL_MS: u64 = 5000;
/// Decrease of a long lease's remaining TTL that triggers its next checkpoint, in seconds.
const CHECKPOINT_STEP_S: u64 = 60;
const CHECKPOINT_MAX: usize = 1000;
/// Maximum number of keys whose permissions are checked for one lease report.
const LEASE_KEYS_CHECKED_MAX: usize = 20_000;

/// Lease state of one term of leadership.
#[derive(Debug, Default)]
pub(super) struct LeaderLeases {
    /// Leases with a checkpoint that is proposed and not yet applied. Each has at most one.
    checkpointing: BTreeSet<LeaseId>,
    /// Renewals that wait for a checkpoint or for the revocation of their lease.
    waiting: BTreeMap<LeaseId, Vec<(Requester, LeaseRequest)>>,
    expire_at_ms: u64,
    checkpoint_at_ms: u64,
}

impl Replica {
    /// Accepts a lease request on the leader. It is decided once the leadership is confirmed, which its arrival may
    /// have done already.
    pub(super) fn accept_lease_request(
        &mut self,
        requester: Requester,
        request: LeaseRequest,
        is_confirmed: bool,
        now_ms: u64,
        out: &mut ReplicaOutput,
    ) {
        if mutants::on(Mutant::UnconfirmedRenewal) {
            return self.decide_lease_request(requester, request, now_ms, out);
        }

        // Extend the deadline now, without acknowledging it. The confirmation waits for the apply backlog, and the
        // lease must not expire in the meantime.
        if request.kind == LeaseRequestKind::KeepAlive && self.authorize_lease(&request).is_ok() {
            self.state_machine.lessor_mut().renew(request.lease, now_ms);
        }

        let waiter = ReadWaiter::Lease(requester, Box::new(request));
        if is_confirmed {
            self.reads
                .add_confirmed(waiter, self.node.committed(), now_ms);
        } else {
            self.reads.add(waiter, now_ms);
        }
    }

    /// Responds to a lease request whose ReadIndex is applied, or defers it until a pending command for the lease is
    /// applied.
    pub(super) fn decide_lease_request(
        &mut self,
        requester: Requester,
        request: LeaseRequest,
        now_ms: u64,
        out: &mut ReplicaOutput,
    ) {
        // Only a confirmed leader has a current lease table and running timers. Any other member drops the request, and
        // the requester sends it again after a leader change or its retry interval.
        if self.confirmed_term.is_none() {
            return;
        }

        match self.execute_lease_request(&request, now_ms) {
            Some(response) => self.respond_to(requester, response, out),
            None => {
                let waiting = self.leases.waiting.entry(request.lease).or_default();
                waiting.push((requester, request));
            }
        }
    }

    /// Executes a request for which the leadership is confirmed. Returns `None` if it must wait for a command.
    pub(super) fn execute_lease_request(
        &mut self,
        request: &LeaseRequest,
        now_ms: u64,
    ) -> Option<Response> {
        if let Err(error) = self.authorize_lease(request) {
            return Some(Response::Rejected(error.code()));
        }

        match request.kind {
            LeaseRequestKind::KeepAlive => self.renew(request.lease, now_ms).map(Response::Renewed),
            LeaseRequestKind::TimeToLive { with_keys } => {
                let time_to_live = self.time_to_live(request, with_keys, now_ms);
                Some(Response::TimeToLive(encode_time_to_live(time_to_live)))
            }
        }
    }

    /// Renews a lease and returns its TTL in seconds, 0 if it does not exist. Returns `None` if the renewal cannot be
    /// acknowledged before another command for the lease is applied.
    fn renew(&mut self, lease: LeaseId, now_ms: u64) -> Option<i64> {
        let is_checkpointing =
            self.leases.checkpointing.contains(&lease) && !mutants::on(Mutant::StaleCheckpoint);
        match self.state_machine.lessor_mut().renew(lease, now_ms) {
            RenewResult::Unknown => Some(0),
            RenewResult::Expiring | RenewResult::NotPrimary => None,
            // A proposed checkpoint has the remaining TTL from before this renewal. It must be applied first, so that
            // the retry can see it and clear it.
            RenewResult::Renewed { .. } if is_checkpointing => None,
            RenewResult::Renewed {
                ttl_s,
                clear_checkpoint: false,
            } => Some(ttl_s),
            RenewResult::Renewed { .. } => {
                // The next leader would start from the checkpoint, and expire the lease earlier than this renewal
                // promises. The response therefore waits until the checkpoint is cleared.
                self.propose_checkpoints(vec![(lease, 0)]);
                None
            }
        }
    }

    /// Returns the TTL of a lease. Its owner gets only the keys that it may read, because others can attach theirs.
    fn time_to_live(
        &self,
        request: &LeaseRequest,
        with_keys: bool,
        now_ms: u64,
    ) -> Option<LeaseTimeToLive> {
        let machine = &self.state_machine;
        let mut time_to_live = machine
            .lessor()
            .time_to_live(request.lease, with_keys, now_ms)?;

        let caller = &request.caller;
        let may_read_all = || {
            machine
                .authorize(caller, &[RequiredPermission::LeaseRead(request.lease)])
                .is_ok()
        };
        if with_keys && !may_read_all() {
            let may_read = |key: &[u8]| {
                machine
                    .authorize(caller, &[RequiredPermission::read(key, &[])])
                    .is_ok()
            };
            time_to_live.keys.retain(|key| may_read(key));
        }
        Some(time_to_live)
    }

    /// Checks the permissions for a lease request. It is not a command, so the state machine does not check it.
    fn authorize_lease(&self, request: &LeaseRequest) -> Result<(), Error> {
        let lease = request.lease;
        let check = |required| self.state_machine.authorize(&request.caller, &[required]);

        match request.kind {
            LeaseRequestKind::KeepAlive => check(RequiredPermission::LeaseWrite(lease)),
            LeaseRequestKind::TimeToLive { with_keys: true } => {
                check(RequiredPermission::LeaseRead(lease))
                    .or_else(|_| check(RequiredPermission::LeaseOwner(lease)))
            }
            LeaseRequestKind::TimeToLive { with_keys: false } => {
                check(RequiredPermission::Authenticated)
            }
        }
    }

    /// Proposes the revocations and checkpoints that are due.
    pub(super) fn tick_leases(&mut self, now_ms: u64) {
        if now_ms >= self.leases.expire_at_ms {
            self.leases.expire_at_ms = now_ms + EXPIRE_INTERVAL_MS;

            // This leader blocks renewals of an expiring lease, but a later one would not. The command therefore names
            // the term, and is void in an entry of any other term.
            let term = self.leadership.term.0;
            let lessor = self.state_machine.lessor_mut();
            for LeaseId(id) in lessor.take_expired(now_ms, EXPIRE_MAX) {
                let expire = Op::LeaseExpire(LeaseExpire { id, term });
                self.commands.push(internal_command(expire));
            }
        }

        if now_ms >= self.leases.checkpoint_at_ms {
            self.leases.checkpoint_at_ms = now_ms + CHECKPOINT_INTERVAL_MS;
            let lessor = self.state_machine.lessor();
            let due = lessor.due_checkpoints(now_ms, CHECKPOINT_STEP_S, CHECKPOINT_MAX);
            self.propose_checkpoints(due);
        }
    }

    /// Returns how many of these commands may share an entry, at least one.
    ///
    /// An entry is flushed as a whole, so the keys of all leases that it revokes are in memory together.
    pub(super) fn revocations_that_fit(&self, commands: &[Command]) -> usize {
        let lessor = self.state_machine.lessor();
        let mut bytes = 0;
        let fits = |command: &&Command| {
            bytes += match &command.op {
                Some(Op::LeaseRevoke(r)) => lessor.revocation_bytes(LeaseId(r.id)),
                Some(Op::LeaseExpire(r)) => lessor.revocation_bytes(LeaseId(r.id)),
                _ => 0,
            };
            bytes <= SMALL_REVOCATION_BYTES
        };
        commands.iter().take_while(fits).count().max(1)
    }

    /// Proposes remaining TTLs in seconds; 0 clears the checkpoint.
    fn propose_checkpoints(&mut self, mut remaining: Vec<(LeaseId, i64)>) {
        // `checkpointing` has one flag per lease, which the first applied checkpoint clears. A second one in flight
        // would go unnoticed by renewals, so it is not proposed.
        remaining.retain(|(lease, _)| self.leases.checkpointing.insert(*lease));
        if remaining.is_empty() {
            return;
        }

        let checkpoints = remaining
            .into_iter()
            .map(|(LeaseId(id), remaining_ttl)| LeaseCheckpoint { id, remaining_ttl })
            .collect();
        let op = Op::LeaseCheckpoint(LeaseCheckpointRequest { checkpoints });
        self.commands.push(internal_command(op));
    }

    /// Retries the renewals that waited for this applied command.
    pub(super) fn on_lease_command(&mut self, command: &Command, now_ms: u64) {
        match &command.op {
            Some(Op::LeaseRevoke(r)) => self.retry_renewals(LeaseId(r.id), now_ms),
            Some(Op::LeaseExpire(r)) => self.retry_renewals(LeaseId(r.id), now_ms),
            Some(Op::LeaseCheckpoint(r)) => {
                for checkpoint in &r.checkpoints {
                    self.leases.checkpointing.remove(&LeaseId(checkpoint.id));
                    self.retry_renewals(LeaseId(checkpoint.id), now_ms);
                }
            }
            _ => {}
        }
    }

    fn retry_renewals(&mut self, lease: LeaseId, now_ms: u64) {
        // A retry goes through another ReadIndex round, because the earlier confirmation may be stale by now.
        for (requester, request) in self.leases.waiting.remove(&lease).into_iter().flatten() {
            self.reads
                .add(ReadWaiter::Lease(requester, Box::new(request)), now_ms);
        }
    }

    /// Starts the timers of all leases, for a new leader or after a pause. Proposed revocations stay in effect.
    pub(super) fn restart_lease_timers(&mut self, now_ms: u64) {
        let lessor = self.state_machine.lessor_mut();
        lessor.promote(now_ms, self.timeouts.election_ms());

        while let Some(lease) = self.leases.waiting.keys().next() {
            self.retry_renewals(*lease, now_ms);
        }
    }

    /// Stops the timers and drops all lease requests, which their members retry with the next leader.
    pub(super) fn stop_lease_timers(&mut self) {
        self.state_machine.lessor_mut().demote();
        self.leases = LeaderLeases::default();
        self.reads.remove_lease_requests();
    }

    /// Returns all leases, if the caller may read their keys.
    pub(super) fn list_leases(&self, auth_info: &AuthInfo) -> ReplicaResponse {
        match self
            .state_machine
            .authorize(auth_info, &[RequiredPermission::AllLeasesRead])
        {
            Ok(()) => ReplicaResponse::Leases(self.state_machine.lessor().ids()),
            Err(error) => ReplicaResponse::Rejected(error),
        }
    }

    /// Returns an overview of the leases whose keys the caller may read.
    pub(super) fn report_leases(
        &self,
        ids: Option<&[LeaseId]>,
        auth_info: &AuthInfo,
        now_ms: u64,
    ) -> ReplicaResponse {
        if self.confirmed_term.is_none() {
            return ReplicaResponse::Rejected(Error::NotLeader);
        }

        let allowed = |required| self.state_machine.authorize(auth_info, &[required]);
        if let Err(error) = allowed(RequiredPermission::Authenticated) {
            return ReplicaResponse::Rejected(error);
        }

        // Non-root users see only leases whose keys they may read. The number of checked keys is limited, because this
        // runs on the replica thread and delays writes.
        let is_root = allowed(RequiredPermission::RootRole).is_ok();
        let budget = Cell::new(LEASE_KEYS_CHECKED_MAX);
        let may_read = |id, keys: usize| {
            let is_within_budget = (1..=budget.get()).contains(&keys);
            budget.set(budget.get() - if is_within_budget { keys } else { 0 });
            is_root || is_within_budget && allowed(RequiredPermission::LeaseRead(id)).is_ok()
        };
        let lessor = self.state_machine.lessor();
        ReplicaResponse::LeaseReport(lessor.report(ids, now_ms, may_read))
    }
}

fn encode_time_to_live(time_to_live: Option<LeaseTimeToLive>) -> TimeToLiveResponse {
    time_to_live.map_or_else(TimeToLiveResponse::default, |time_to_live| {
        TimeToLiveResponse {
            known: true,
            remaining_s: time_to_live.remaining_s,
            granted_s: time_to_live.granted_s,
            keys: time_to_live
                .keys
                .into_iter()
                .map(|k| Vec::from(k).into())
                .collect(),
        }
    })
}

/// Converts the leader's response to a request without a log entry. `kind` is `None` unless it was a lease request.
pub(super) fn to_replica_response(
    response: Response,
    kind: Option<LeaseRequestKind>,
) -> ReplicaResponse {
    match (response, kind) {
        (Response::Renewed(ttl), Some(LeaseRequestKind::KeepAlive)) => {
            ReplicaResponse::Renewed(ttl)
        }
        (Response::TimeToLive(ttl), Some(LeaseRequestKind::TimeToLive { .. })) => {
            ReplicaResponse::LeaseTimeToLive(decode_time_to_live(ttl))
        }
        (Response::Rejected(code), _) => ReplicaResponse::Rejected(Error::from_code(code)),
        // The response of a faulty leader does not fit the request, whose outcome is therefore unknown.
        _ => ReplicaResponse::Rejected(Error::Timeout),
    }
}

fn decode_time_to_live(time_to_live: TimeToLiveResponse) -> Option<LeaseTimeToLive> {
    time_to_live.known.then(|| LeaseTimeToLive {
        remaining_s: time_to_live.remaining_s,
        granted_s: time_to_live.granted_s,
        keys: time_to_live
            .keys
            .iter()
            .map(|k| k.as_ref().into())
            .collect(),
    })
}
