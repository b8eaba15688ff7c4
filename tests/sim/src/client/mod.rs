//! Clients. Each sends one request at a time to some member and records the requests and responses.
//!
//! KV and lease clients are here; start at `Simulation::send_next_request`. Watching clients are in `watcher`.

pub(crate) mod watcher;

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_core::auth::AuthInfo;
use kvorum_core::command_result::CommandResult;
use kvorum_core::mvcc::ReadError;
use kvorum_core::mvcc::range::{read_range, to_range_response};
use kvorum_core::mvcc::{MvccStore, RangeScan, txn};
use kvorum_core::replica::{ReplicaRequest, ReplicaResponse};
use kvorum_core::{Error, LeaseId, RequestId};
use kvorum_oracle::generate::SeededRandom;
use kvorum_oracle::history::{Reply, Request};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{Command, MemberChange, TestCommand, command::Op};

use crate::check::Checked;
use crate::config::{Profile, within};
use crate::member::{LEASE_OWNER, LEASE_TTL_MIN_S, request_id};
use crate::simulation::{CallId, Event, Simulation};

/// Request of a client.
#[derive(Clone, Debug)]
pub(crate) enum ClientOp {
    /// A request to the KV service.
    Keys(Request),
    Grant(pb::LeaseGrantRequest),
    Revoke(i64),
    KeepAlive(i64),
    TimeToLive(i64),
    Compact(i64),
    Change(MemberChange),
    Transfer(u64),
    RaiseLevel,
    GatedCommand,
}

/// Outcome of a call.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Outcome {
    /// Response to a KV request.
    Keys(Reply),
    /// Succeeded without a response to check; for a lease, its TTL in seconds.
    Done(i64),
    /// The request was evaluated and returned an error.
    Failed(Error),
    /// The member rejected the request without executing it.
    Rejected(Error),
    /// The request may or may not have been executed.
    Unknown,
}

impl Outcome {
    pub(crate) fn word(&self) -> u64 {
        match self {
            Self::Keys(reply) => reply.revision().cast_unsigned() << 3,
            Self::Done(n) => 1 | n.cast_unsigned() << 3,
            Self::Failed(e) => 2 | u64::from(e.code()) << 3,
            Self::Rejected(e) => 3 | u64::from(e.code()) << 3,
            Self::Unknown => 4,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct CallRecord {
    pub(crate) client: usize,
    pub(crate) client_op: ClientOp,
    pub(crate) called_us: u64,
    pub(crate) returned_us: u64,
    /// Request ID assigned by the member; 0 until the request arrives.
    pub(crate) request: u64,
    pub(crate) member: u64,
    /// The outcome as seen by the client; `None` while the call is in flight.
    pub(crate) outcome: Option<Outcome>,
}

#[derive(Debug, Default)]
pub(crate) struct Calls {
    pub(crate) records: Vec<CallRecord>,
}

#[derive(Debug)]
pub(crate) struct Client {
    id: usize,
    pub(crate) call: Option<CallId>,
    member: u64,
    leases: Vec<i64>,
    /// Last observed value of each key.
    seen: BTreeMap<Bytes, Bytes>,
    pub(crate) revision: i64,
}

impl Client {
    pub(crate) fn new(id: usize) -> Self {
        Self {
            id,
            call: None,
            member: 0,
            leases: Vec::new(),
            seen: BTreeMap::new(),
            revision: 1,
        }
    }
}

impl Simulation {
    /// Sends the client's next request.
    pub(crate) fn send_next_request(&mut self, client: usize) -> Checked {
        let done = self.calls.records.len() as u64 >= self.config.params.ops;
        if self.clients[client].call.is_some() || (done && !self.healing) || self.quiet {
            return Ok(());
        }

        let pauses_unnoticed = self.config.pauses_unnoticed;
        let running = self
            .members
            .values()
            .filter(|m| m.running.is_some() && !m.is_reverted);
        let candidates = running.filter(|m| pauses_unnoticed || !m.paused);
        let mut up: Vec<u64> = candidates.map(|m| m.id).collect();

        // A removed member that has not stopped yet serves no requests, so clients usually avoid it.
        if self.healing || !self.rng.one_in(8) {
            let member_ids = self.member_ids();
            up.retain(|id| member_ids.contains(id));
        }

        if up.is_empty() {
            self.queue.after(20_000, Event::Client(client));
            return Ok(());
        }

        let client_op = if self.healing {
            self.probe()
        } else {
            self.choose(client)
        };
        let keep_member = up.contains(&self.clients[client].member) && !self.rng.one_in(10);
        let member = if keep_member {
            self.clients[client].member
        } else {
            self.rng.pick(&up)
        };
        self.clients[client].member = member;
        self.call(client, client_op, member);
        Ok(())
    }

    /// Sends a call to a member.
    pub(crate) fn call(&mut self, client: usize, client_op: ClientOp, member: u64) -> CallId {
        let call = self.calls.records.len();
        let timeout = within(&mut self.rng, self.config.timeout_us);
        self.calls.records.push(CallRecord {
            client,
            client_op,
            called_us: self.now_us(),
            returned_us: u64::MAX,
            request: 0,
            member,
            outcome: None,
        });
        if let Some(client) = self.clients.get_mut(client) {
            client.call = Some(call);
        }

        let record = &self.calls.records[call];
        let now = self.queue.now_us();
        self.trace.line(now, format!("client {client}"), || {
            format!(
                "#{call} to member {member}: {}",
                crate::report::format_op(&record.client_op)
            )
        });

        let incarnation = self.members.get(&member).map_or(0, |m| m.incarnation);
        let latency = within(&mut self.rng, (20, 500));
        self.queue
            .after(latency, Event::Request(call, member, incarnation));
        self.queue.after(timeout, Event::Timeout(call));
        call
    }

    /// Delivers a request to its member.
    pub(crate) fn request(&mut self, call: CallId, member: u64, incarnation: u64) -> Checked {
        let now_us = self.now_us();
        let client_op = self.calls.records[call].client_op.clone();
        let same = self
            .members
            .get(&member)
            .is_some_and(|m| m.incarnation == incarnation);
        let Some((running, now_ms)) = self.running(member, now_us).filter(|_| same) else {
            self.queue.after(100, Event::Reply(call, Outcome::Unknown));
            return Ok(());
        };
        if let ClientOp::Keys(Request::Range(range)) = &client_op
            && range.serializable
        {
            let read = range_now(&running.store.0.borrow(), range);
            return self.read_done(member, call, read);
        }

        running.requests += 1;
        let id = request_id(running.boot, 0, running.requests);
        let request = to_replica_request(RequestId(id), &client_op);

        // An I/O thread can use the replica only while the replica thread is idle.
        let is_idle = !running.requests.is_multiple_of(4);
        if is_idle && let Some(response) = running.replica.try_request(request.clone(), now_ms) {
            let outcome = self.outcome(member, call, response);
            let latency = within(&mut self.rng, (20, 500));
            self.queue.after(latency, Event::Reply(call, outcome));
            return Ok(());
        }

        running.waiters.insert(id, call);
        running
            .replica
            .handle_request(request, now_ms, &mut running.out);
        self.calls.records[call].request = id;
        self.turn_soon(member);
        Ok(())
    }

    fn read_done(&mut self, member: u64, call: CallId, read: Result<Reply, ReadError>) -> Checked {
        let outcome = match read {
            Ok(reply) => Outcome::Keys(reply),
            Err(ReadError::Rejected(e)) => Outcome::Failed(e),
            Err(ReadError::Backend(e)) => {
                self.queue.after(100, Event::Reply(call, Outcome::Unknown));
                return self.failed(member, &e.to_string());
            }
        };

        let latency = within(&mut self.rng, (20, 500));
        self.queue.after(latency, Event::Reply(call, outcome));
        Ok(())
    }

    /// Converts the response of a member.
    pub(crate) fn outcome(
        &mut self,
        member: u64,
        call: CallId,
        response: ReplicaResponse,
    ) -> Outcome {
        match response {
            ReplicaResponse::Applied(Ok(result)) => applied(result),
            ReplicaResponse::Applied(Err(Error::Timeout)) => Outcome::Unknown,
            ReplicaResponse::Applied(Err(e)) => Outcome::Failed(e),
            ReplicaResponse::Renewed(ttl) => Outcome::Done(ttl),
            ReplicaResponse::LeaseTimeToLive(left) => {
                Outcome::Done(left.map_or(-1, |l| l.remaining_s))
            }
            ReplicaResponse::Leases(_)
            | ReplicaResponse::LeaseOwners(_)
            | ReplicaResponse::LeaseReport(_)
            | ReplicaResponse::LeaderTransferred => Outcome::Done(0),
            ReplicaResponse::Rejected(e) => Outcome::Rejected(e),
            ReplicaResponse::ReadReady => {
                let client_op = self.calls.records[call].client_op.clone();
                let Some((running, _)) = self.running(member, self.now_us()) else {
                    return Outcome::Unknown;
                };

                match confirmed_read(&running.store.0.borrow(), &client_op) {
                    Ok(reply) => Outcome::Keys(reply),
                    Err(ReadError::Rejected(e)) => Outcome::Failed(e),
                    // The member stops on its next access to the store.
                    Err(ReadError::Backend(_)) => Outcome::Unknown,
                }
            }
        }
    }

    /// Delivers the outcome of a call to its client.
    pub(crate) fn on_reply(&mut self, call: CallId, outcome: Outcome) -> Checked {
        let now_us = self.now_us();
        let record = &mut self.calls.records[call];
        if record.outcome.is_some() {
            return Ok(());
        }

        record.returned_us = now_us;
        record.outcome = Some(outcome.clone());
        let client = record.client;
        let client_op = record.client_op.clone();
        self.trace.line(now_us, format!("client {client}"), || {
            format!(
                "#{call} returned {}",
                crate::report::format_outcome(&outcome)
            )
        });
        self.stats.count(&outcome);
        self.observe(client, &client_op, &outcome);
        self.schedule_next_call(
            client,
            call,
            !matches!(
                outcome,
                Outcome::Keys(_) | Outcome::Done(_) | Outcome::Failed(_)
            ),
        );
        Ok(())
    }

    /// Times out a call unless it has completed.
    pub(crate) fn on_timeout(&mut self, call: CallId) -> Checked {
        let record = &mut self.calls.records[call];
        if record.outcome.is_none() {
            record.outcome = Some(Outcome::Unknown);
            let client = record.client;
            let now = self.queue.now_us();
            self.trace.line(now, format!("client {client}"), || {
                format!("#{call} timed out")
            });
            self.stats.count(&Outcome::Unknown);
            self.schedule_next_call(client, call, true);
        }

        Ok(())
    }

    fn schedule_next_call(&mut self, client: usize, call: CallId, switch_member: bool) {
        let mut think = within(&mut self.rng, self.config.think_us);
        if switch_member {
            think += 10_000;
        }

        let Some(client) = self
            .clients
            .get_mut(client)
            .filter(|c| c.call == Some(call))
        else {
            return;
        };

        client.call = None;
        if switch_member {
            client.member = 0;
        }

        let id = client.id;
        self.queue.after(think, Event::Client(id));
    }

    fn observe(&mut self, client: usize, client_op: &ClientOp, outcome: &Outcome) {
        let Some(client) = self.clients.get_mut(client) else {
            return;
        };
        match (client_op, outcome) {
            (ClientOp::Keys(request), Outcome::Keys(reply)) => {
                client.revision = client.revision.max(reply.revision());
                match (request, reply) {
                    (Request::Put(put), _) => {
                        drop(client.seen.insert(put.key.clone(), put.value.clone()))
                    }
                    (_, Reply::Range(range)) => {
                        for kv in &range.kvs {
                            client.seen.insert(kv.key.clone(), kv.value.clone());
                        }
                    }
                    _ => {}
                }
            }
            (ClientOp::Grant(grant), Outcome::Done(_)) => client.leases.push(grant.id),
            (ClientOp::Revoke(lease), _) | (ClientOp::KeepAlive(lease), Outcome::Done(0)) => {
                client.leases.retain(|l| l != lease);
            }
            _ => {}
        }
    }

    fn key(&mut self) -> Bytes {
        format!("k{}", self.rng.below(self.config.keys)).into()
    }

    fn value(&self) -> Bytes {
        let number = self.calls.records.len();
        let mut value = format!("v{number}").into_bytes();

        // From feature level 3, such a value is compressed, in the log too, and then split.
        if self.config.params.profile == Profile::Upgrades && number.is_multiple_of(16) {
            let mut noise = SeededRandom::new(number as u64);
            value.extend((0..4200).map(|_| b'0' + noise.below(75) as u8));
            value.resize(9000, b'.');
        }
        value.into()
    }

    /// Returns the write that clients use to verify progress after the faults end.
    fn probe(&mut self) -> ClientOp {
        ClientOp::Keys(Request::Put(pb::PutRequest {
            key: self.key(),
            value: self.value(),
            ..Default::default()
        }))
    }

    /// Chooses the next request of a client.
    fn choose(&mut self, client: usize) -> ClientOp {
        if self.config.params.profile == Profile::Leases && !self.rng.one_in(8) {
            return self.rare_renewal(client);
        }
        if self.rng.below(1000) < self.config.compact_permille {
            let behind = self.rng.up_to(60);
            return ClientOp::Compact((self.clients[client].revision - behind).max(1));
        }

        match self.rng.below(100) {
            0..30 => ClientOp::Keys(Request::Put(self.put(client))),
            30..52 => ClientOp::Keys(Request::Range(self.range(client))),
            52..60 => ClientOp::Keys(Request::DeleteRange(self.delete())),
            60..88 => ClientOp::Keys(Request::Txn(self.txn(client))),
            _ => self.lease(client),
        }
    }

    fn put(&mut self, client: usize) -> pb::PutRequest {
        let leases = &self.clients[client].leases;
        let lease = if self.rng.one_in(6) && !leases.is_empty() {
            self.rng.pick(leases)
        } else {
            0
        };

        // Leased keys use a separate key space, because the linearizability check does not model expiry.
        let key = if lease == 0 {
            self.key()
        } else {
            format!("kl{}", self.rng.below(4)).into()
        };
        pb::PutRequest {
            key,
            value: self.value(),
            lease,
            prev_kv: self.rng.one_in(3),
            ..Default::default()
        }
    }

    fn range(&mut self, client: usize) -> pb::RangeRequest {
        let mut range = pb::RangeRequest {
            key: self.key(),
            serializable: self.rng.one_in(5),
            ..Default::default()
        };

        match self.rng.below(10) {
            0 | 1 => {
                range.key = "k".into();
                range.range_end = "l".into();
            }
            2 => range.revision = (self.clients[client].revision - self.rng.up_to(40)).max(1),
            3 => range.keys_only = true,
            4 => {
                range.range_end = "l".into();
                range.limit = 2;
            }
            _ => {}
        }

        range
    }

    fn delete(&mut self) -> pb::DeleteRangeRequest {
        let range_end = if self.rng.one_in(6) {
            "k5".into()
        } else {
            Bytes::new()
        };
        pb::DeleteRangeRequest {
            key: self.key(),
            range_end,
            prev_kv: self.rng.one_in(3),
        }
    }

    fn lease(&mut self, client: usize) -> ClientOp {
        let leases = self.clients[client].leases.clone();
        let id = i64::try_from(self.calls.records.len()).unwrap_or(1) + 1;
        if leases.is_empty() || (leases.len() < 4 && self.rng.one_in(3)) {
            let ttl = if self.rng.one_in(8) {
                70
            } else {
                LEASE_TTL_MIN_S + self.rng.up_to(5)
            };
            return ClientOp::Grant(pb::LeaseGrantRequest { id, ttl });
        }

        // The owner of a lease may renew it after another client has revoked it.
        let other = &self.clients[self.rng.index(self.clients.len())].leases;
        let is_foreign = !other.is_empty() && self.rng.one_in(4);
        let lease = self.rng.pick(if is_foreign { other } else { &leases });
        match self.rng.below(8) {
            0 => ClientOp::Revoke(lease),
            1 => ClientOp::TimeToLive(lease),
            _ => ClientOp::KeepAlive(lease),
        }
    }

    /// Renews each of many leases late, so that it has a checkpoint, and often for the last time, so that it expires.
    fn rare_renewal(&mut self, client: usize) -> ClientOp {
        let held = self.clients[client].leases.len();
        if self.rng.one_in(8) {
            return self.lease(client);
        }
        if held < 20 {
            let id = i64::try_from(self.calls.records.len()).unwrap_or(1) + 1;
            let ttl = self.rng.pick(&[3, 15, 19, 19]);
            return ClientOp::Grant(pb::LeaseGrantRequest { id, ttl });
        }

        let leases = &mut self.clients[client].leases;
        let oldest = leases.remove(0);
        if self.rng.one_in(3) {
            leases.push(oldest);
        }

        ClientOp::KeepAlive(oldest)
    }

    fn txn(&mut self, client: usize) -> pb::TxnRequest {
        let key = self.key();
        let value = self.value();
        let put = |key: &Bytes, value: &Bytes| {
            op(pb::request_op::Request::RequestPut(pb::PutRequest {
                key: key.clone(),
                value: value.clone(),
                ..Default::default()
            }))
        };

        let get = op(pb::request_op::Request::RequestRange(pb::RangeRequest {
            key: key.clone(),
            ..Default::default()
        }));
        let delete = op(pb::request_op::Request::RequestDeleteRange(
            pb::DeleteRangeRequest {
                key: key.clone(),
                ..Default::default()
            },
        ));

        let mut txn = pb::TxnRequest::default();
        match self.rng.below(5) {
            0 | 1 => {
                let expected = self.clients[client]
                    .seen
                    .get(&key)
                    .cloned()
                    .unwrap_or_default();
                txn.compare.push(compare(
                    &key,
                    pb::compare::CompareTarget::Value,
                    Some(expected),
                ));
                txn.success.push(put(&key, &value));
                txn.failure.push(get);
            }
            2 => {
                txn.compare
                    .push(compare(&key, pb::compare::CompareTarget::Version, None));
                txn.success.push(put(&key, &value));
                txn.failure
                    .push(if self.rng.one_in(2) { delete } else { get });
            }
            3 => {
                let other = self.key();
                txn.success.push(get);
                txn.success.push(put(&key, &value));
                if other != key {
                    txn.success.push(put(&other, &value));
                }
            }
            _ => txn.success.push(get),
        }

        txn
    }
}

fn op(request: pb::request_op::Request) -> pb::RequestOp {
    pb::RequestOp {
        request: Some(request),
    }
}

/// Returns a compare for equality with `value`, or for the key's absence if `value` is `None`.
fn compare(key: &Bytes, target: pb::compare::CompareTarget, value: Option<Bytes>) -> pb::Compare {
    use pb::compare::TargetUnion;
    pb::Compare {
        result: pb::compare::CompareResult::Equal as i32,
        target: target as i32,
        key: key.clone(),
        target_union: Some(value.map_or(TargetUnion::Version(0), TargetUnion::Value)),
        ..Default::default()
    }
}

fn to_replica_request(id: RequestId, client_op: &ClientOp) -> ReplicaRequest {
    let op = match client_op {
        ClientOp::Keys(Request::Range(_)) => return ReplicaRequest::ReadIndex(id),
        ClientOp::Keys(Request::Txn(r)) if txn::is_read_only(r) => {
            return ReplicaRequest::ReadIndex(id);
        }
        ClientOp::Keys(Request::Put(r)) => Op::Put(r.clone()),
        ClientOp::Keys(Request::DeleteRange(r)) => Op::DeleteRange(r.clone()),
        ClientOp::Keys(Request::Txn(r)) => Op::Txn(r.clone()),
        ClientOp::Grant(r) => Op::LeaseGrant(*r),
        ClientOp::Revoke(lease) => Op::LeaseRevoke(pb::LeaseRevokeRequest { id: *lease }),
        ClientOp::Compact(revision) => Op::Compaction(pb::CompactionRequest {
            revision: *revision,
            physical: false,
        }),
        ClientOp::GatedCommand => Op::Test(TestCommand {}),
        ClientOp::KeepAlive(lease) => {
            return ReplicaRequest::KeepAlive(id, LeaseId(*lease), AuthInfo::internal());
        }
        ClientOp::TimeToLive(lease) => {
            return ReplicaRequest::LeaseTimeToLive(
                id,
                LeaseId(*lease),
                id.0.is_multiple_of(3),
                AuthInfo::internal(),
            );
        }
        ClientOp::Change(change) => {
            return ReplicaRequest::ChangeMembership(MemberChange {
                request_id: id.0,
                ..change.clone()
            });
        }
        ClientOp::RaiseLevel => return ReplicaRequest::RaiseFeatureLevel(id, AuthInfo::internal()),
        ClientOp::Transfer(to) => {
            return ReplicaRequest::TransferLeader {
                id,
                to: kvorum_core::MemberId(*to),
                by: String::new(),
            };
        }
    };

    let owner =
        matches!(op, Op::LeaseGrant(_)).then(|| AuthInfo::native_user(LEASE_OWNER, u64::MAX));
    ReplicaRequest::Propose(Command {
        request_id: id.0,
        op: Some(op),
        proposal_id: None,
        access_epoch: 0,
        requester: None,
        caller: owner.and_then(|owner| owner.to_wire()),
    })
}

fn applied(result: CommandResult) -> Outcome {
    match result {
        CommandResult::Put(r) => Outcome::Keys(Reply::Put(r)),
        CommandResult::DeleteRange(r) => Outcome::Keys(Reply::DeleteRange(r)),
        CommandResult::Txn(r) => Outcome::Keys(Reply::Txn(r)),
        CommandResult::LeaseGrant(r) => Outcome::Done(r.ttl),
        // The simulated client does not read the rest of a large response.
        CommandResult::Partial(_) => Outcome::Unknown,
        _ => Outcome::Done(0),
    }
}

fn range_now(store: &MvccStore, range: &pb::RangeRequest) -> Result<Reply, ReadError> {
    let scan = RangeScan::new(store, range)?;
    read_range(store, scan)
        .map(to_range_response)
        .map(Reply::Range)
}

fn confirmed_read(store: &MvccStore, client_op: &ClientOp) -> Result<Reply, ReadError> {
    match client_op {
        ClientOp::Keys(Request::Range(range)) => range_now(store, range),
        ClientOp::Keys(Request::Txn(request)) => {
            txn::read_txn(store, request).map(|(reply, _)| Reply::Txn(reply))
        }
        _ => Err(ReadError::Rejected(Error::Timeout)),
    }
}
