//! Final check of a run: the log is replayed through the model and compared with every response and every watch.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_core::Error;
use kvorum_oracle::history::{Call, Reply, Request};
use kvorum_oracle::linearizable::{self, CheckResult};
use kvorum_oracle::model::{Limits, Model};
use kvorum_oracle::watch_guarantees;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{Command, EntryBatch, ProposalId, command::Op};
use prost::Message as _;

use crate::check::log_oracle::LogOracle;
use crate::check::{Checked, Violation, fail};
use crate::client::watcher::Watcher;
use crate::client::{CallRecord, Calls, ClientOp, Outcome};
use crate::member::LEASE_TTL_MIN_S;
use crate::report::{format_op, format_outcome};

/// Step limit of the linearizability search, per key.
const STEPS_MAX: usize = 200_000;
/// Rate of the fastest clock, which runs 10% fast.
const FASTEST_PERMILLE: u64 = 1_100;

/// Model of proposal deduplication: each sequence number of a session applies once, and none below the session's floor.
#[derive(Default)]
struct Sessions(BTreeMap<u64, (u64, BTreeSet<u64>)>);

impl Sessions {
    fn admits(&mut self, proposal_id: &ProposalId) -> bool {
        let (floor, seen) = self.0.entry(proposal_id.session).or_default();
        *floor = proposal_id.floor.max(*floor);
        proposal_id.sequence >= *floor && seen.insert(proposal_id.sequence)
    }
}

/// Result of one command in the model.
struct Effect {
    outcome: Result<Option<Reply>, Error>,
}

/// Replays the applied log through the model.
pub(crate) struct Replay<'a> {
    calls: &'a Calls,
    by_request: BTreeMap<u64, usize>,
    model: Model,
    sessions: Sessions,
    done: BTreeSet<u64>,
    /// Read-only KV calls, by response revision.
    reads: BTreeMap<i64, Vec<usize>>,
    /// Acknowledged grants and renewals of each lease: the call, and the TTL in seconds.
    renewals: BTreeMap<i64, Vec<(usize, i64)>>,
}

impl<'a> Replay<'a> {
    pub(crate) fn new(calls: &'a Calls) -> Self {
        let mut replay = Self {
            calls,
            by_request: BTreeMap::new(),
            model: Model::new(Limits {
                max_txn_ops: 128,
                min_lease_ttl_s: LEASE_TTL_MIN_S,
            }),
            sessions: Sessions::default(),
            done: BTreeSet::new(),
            reads: BTreeMap::new(),
            renewals: BTreeMap::new(),
        };

        for (at, record) in calls.records.iter().enumerate() {
            if record.request != 0 {
                replay.by_request.insert(record.request, at);
            }
            replay.note(at, record);
        }

        replay
    }

    fn note(&mut self, at: usize, record: &CallRecord) {
        match (&record.client_op, &record.outcome) {
            (ClientOp::Keys(request), Some(Outcome::Keys(reply))) if reads_only(request) => {
                self.reads.entry(reply.revision()).or_default().push(at);
            }
            (
                ClientOp::Grant(pb::LeaseGrantRequest { id, .. }) | ClientOp::KeepAlive(id),
                Some(Outcome::Done(ttl @ 1..)),
            ) => self.renewals.entry(*id).or_default().push((at, *ttl)),
            _ => {}
        }
    }

    /// Replays the whole log and returns the final model.
    pub(crate) fn run(mut self, oracle: &LogOracle) -> Result<Model, Violation> {
        self.check_reads()?;
        for (index, applied) in &oracle.applied {
            if !applied.is_normal {
                continue;
            }
            let batch = EntryBatch::decode(applied.data.clone())
                .map_err(|e| Violation(format!("failed to decode entry {index}: {e}")))?;
            for command in &batch.commands {
                self.command(*index, applied.term, applied.at_us, command)?;
            }
        }

        self.check_nothing_lost()?;
        Ok(self.model)
    }

    fn command(&mut self, index: u64, term: u64, at_us: u64, command: &Command) -> Checked {
        if command
            .proposal_id
            .as_ref()
            .is_some_and(|s| !self.sessions.admits(s))
        {
            return Ok(());
        }

        let id = command.request_id;
        if id != 0 && self.by_request.contains_key(&id) && !self.done.insert(id) {
            return fail(format!(
                "entry {index} applies a call twice: {}",
                self.describe(id)
            ));
        }
        let Some(op) = &command.op else { return Ok(()) };
        let before = self.model.revision();
        let effect = self.apply(term, op);
        match op {
            _ if effect.outcome.is_err() => {}
            Op::LeaseExpire(r) if r.term == term => {
                self.check_no_renewal_after_removal(r.id, at_us)?;
                self.check_full_ttl(r.id, at_us)?;
            }
            Op::LeaseRevoke(r) => self.check_no_renewal_after_removal(r.id, at_us)?,
            _ => {}
        }

        if id != 0 {
            self.compare(id, index, &effect)?;
        }
        if self.model.revision() > before {
            self.check_reads()?;
        }

        Ok(())
    }

    fn apply(&mut self, term: u64, op: &Op) -> Effect {
        let model = &mut self.model;
        let outcome = match op {
            Op::Put(r) => model.put(r).map(|r| Some(Reply::Put(r))),
            Op::DeleteRange(r) => model.delete_range(r).map(|r| Some(Reply::DeleteRange(r))),
            Op::Txn(r) => model.txn(r).map(|r| Some(Reply::Txn(r))),
            Op::Compaction(r) => model.compact(r).map(|_| None),
            Op::LeaseGrant(r) => model.lease_grant(r).map(|_| None),
            Op::LeaseRevoke(r) => model.lease_revoke(r).map(|_| None),
            Op::LeaseExpire(r) if r.term == term => model
                .lease_revoke(&pb::LeaseRevokeRequest { id: r.id })
                .map(|_| None),
            _ => Ok(None),
        };
        Effect { outcome }
    }

    /// Checks that the client's response, if it received one, matches the model.
    fn compare(&self, id: u64, index: u64, effect: &Effect) -> Checked {
        let Some(record) = self
            .by_request
            .get(&id)
            .and_then(|at| self.calls.records.get(*at))
        else {
            return Ok(());
        };

        let matches_model = match (&record.outcome, &effect.outcome) {
            (Some(Outcome::Keys(got)), Ok(Some(expected))) => got == expected,
            (Some(Outcome::Done(_)), Ok(None)) => true,
            (Some(Outcome::Failed(got)), Err(expected)) => got == expected,
            (None | Some(Outcome::Unknown), _) => true,
            // A rejected request must never be applied, because the client may have retried it.
            (Some(Outcome::Rejected(_)), _) => false,
            // The model has no members.
            _ => !matches!(
                record.client_op,
                ClientOp::Keys(_) | ClientOp::Grant(_) | ClientOp::Revoke(_) | ClientOp::Compact(_)
            ),
        };
        if matches_model {
            return Ok(());
        }

        fail(format!(
            "entry {index}: {}; the model expects {:?}",
            self.describe(id),
            effect.outcome
        ))
    }

    fn describe(&self, id: u64) -> String {
        match self.by_request.get(&id) {
            Some(at) => describe(*at, &self.calls.records[*at]),
            None => format!("request {id:x}"),
        }
    }

    /// Checks the reads whose response has the model's current revision.
    fn check_reads(&mut self) -> Checked {
        let revision = self.model.revision();
        for at in self.reads.remove(&revision).unwrap_or_default() {
            let record = &self.calls.records[at];
            let (ClientOp::Keys(request), Some(Outcome::Keys(got))) =
                (&record.client_op, &record.outcome)
            else {
                continue;
            };

            let expected = match request {
                Request::Range(r) => self.model.range(r).map(Reply::Range),
                Request::Txn(r) => self.model.txn(r).map(Reply::Txn),
                _ => continue,
            };
            if expected.as_ref() != Ok(got) {
                return fail(format!(
                    "{}; the model expects {expected:?}",
                    describe(at, record)
                ));
            }
        }

        Ok(())
    }

    /// Checks that no renewal was acknowledged if it was sent after the lease had been revoked or had expired.
    fn check_no_renewal_after_removal(&self, lease: i64, removed_us: u64) -> Checked {
        for (at, _) in self.renewals.get(&lease).into_iter().flatten() {
            let record = &self.calls.records[*at];
            if removed_us < record.called_us {
                let removed_ms = removed_us / 1000;
                let call = describe(*at, record);
                return fail(format!(
                    "renewal of a lease that was removed at {removed_ms} ms: {call}"
                ));
            }
        }
        Ok(())
    }

    /// An acknowledged renewal gives a full TTL from the time at which it was sent, on the fastest clock.
    fn check_full_ttl(&self, lease: i64, expired_us: u64) -> Checked {
        for (at, ttl) in self.renewals.get(&lease).into_iter().flatten() {
            let record = &self.calls.records[*at];
            let ttl_us = ttl.unsigned_abs() * 1_000_000 * 1_000 / FASTEST_PERMILLE;
            if expired_us + 2_000 < record.called_us + ttl_us {
                let expired_ms = expired_us / 1000;
                let call = describe(*at, record);
                return fail(format!("a lease expired early, at {expired_ms} ms: {call}"));
            }
        }
        Ok(())
    }

    fn check_nothing_lost(&self) -> Checked {
        for (id, at) in &self.by_request {
            let record = &self.calls.records[*at];
            let Some(outcome) = &record.outcome else {
                continue;
            };

            let is_logged = match &record.client_op {
                ClientOp::Keys(request) => !reads_only(request),
                ClientOp::Grant(_) | ClientOp::Revoke(_) | ClientOp::Compact(_) => true,
                _ => false,
            };
            let completed = matches!(
                outcome,
                Outcome::Keys(_) | Outcome::Done(_) | Outcome::Failed(_)
            );
            if is_logged && completed && !self.done.contains(id) {
                return fail(format!(
                    "acknowledged write was lost: {}",
                    describe(*at, record)
                ));
            }
        }
        match self.reads.first_key_value() {
            Some((_, at)) => match at.first() {
                Some(at) => fail(format!(
                    "read at a revision that never existed: {}",
                    describe(*at, &self.calls.records[*at])
                )),
                None => Ok(()),
            },
            None => Ok(()),
        }
    }
}

fn reads_only(request: &Request) -> bool {
    match request {
        Request::Range(_) => true,
        Request::Txn(r) => kvorum_core::mvcc::txn::is_read_only(r),
        _ => false,
    }
}

fn describe(at: usize, record: &CallRecord) -> String {
    let outcome = record
        .outcome
        .as_ref()
        .map_or_else(|| "nothing".into(), format_outcome);
    format!(
        "#{at} of client {} to member {}, {}..{} ms: {} got {outcome}",
        record.client,
        record.member,
        record.called_us / 1000,
        if record.returned_us == u64::MAX {
            0
        } else {
            record.returned_us / 1000
        },
        format_op(&record.client_op)
    )
}

/// Checks real-time order: a write must be newer than every revision observed before it was sent, and a linearizable
/// read must be at least as new.
pub(crate) fn check_real_time(calls: &Calls) -> Checked {
    let is_kv_response = |record: &&CallRecord| matches!(record.outcome, Some(Outcome::Keys(_)));
    let mut by_call: Vec<(usize, &CallRecord)> = calls
        .records
        .iter()
        .enumerate()
        .filter(|(_, m)| is_kv_response(m))
        .collect();
    let mut by_return = by_call.clone();
    by_call.sort_by_key(|(_, record)| record.called_us);
    by_return.sort_by_key(|(_, record)| record.returned_us);

    let mut returned = by_return.into_iter().peekable();
    let mut seen = 0;
    let mut seen_by = 0;
    for (at, record) in by_call {
        while let Some((index, earlier)) =
            returned.next_if(|(_, e)| e.returned_us < record.called_us)
        {
            let revision = revision(earlier);
            if revision > seen {
                seen = revision;
                seen_by = index;
            }
        }

        let (ClientOp::Keys(request), Some(Outcome::Keys(reply))) =
            (&record.client_op, &record.outcome)
        else {
            continue;
        };

        let serializable = matches!(request, Request::Range(r) if r.serializable);
        let stale = if wrote(reply) {
            reply.revision() <= seen
        } else {
            reply.revision() < seen
        };
        if stale && !serializable {
            return fail(format!(
                "stale response: {} after {}",
                describe(at, record),
                describe(seen_by, &calls.records[seen_by])
            ));
        }
    }

    Ok(())
}

fn revision(record: &CallRecord) -> i64 {
    match &record.outcome {
        Some(Outcome::Keys(reply)) => reply.revision(),
        _ => 0,
    }
}

/// Returns `true` if the call created the revision in its response.
fn wrote(reply: &Reply) -> bool {
    use pb::response_op::Response;
    match reply {
        Reply::Put(_) => true,
        Reply::Range(_) => false,
        Reply::DeleteRange(r) => r.deleted > 0,
        Reply::Txn(r) => r.responses.iter().any(|op| match &op.response {
            Some(Response::ResponsePut(_)) => true,
            Some(Response::ResponseDeleteRange(r)) => r.deleted > 0,
            _ => false,
        }),
    }
}

/// Checks the calls for linearizability, without the log. Returns the number of keys for which the search was stopped.
pub(crate) fn check_linearizability(calls: &Calls) -> Result<u64, Violation> {
    let list: Vec<Call> = calls.records.iter().filter_map(as_call).collect();
    match linearizable::check(&list, STEPS_MAX) {
        Ok(CheckResult::Linearizable) => Ok(0),
        Ok(CheckResult::Unknown(keys)) => Ok(keys.len() as u64),
        Err(error) => fail(error.to_string()),
    }
}

fn as_call(record: &CallRecord) -> Option<Call> {
    let ClientOp::Keys(request) = &record.client_op else {
        return None;
    };

    // Leased keys can expire, which a register does not model.
    if matches!(request, Request::Put(put) if put.lease != 0) {
        return None;
    }

    let reply = match &record.outcome {
        Some(Outcome::Keys(reply)) => Some(reply.clone()),
        Some(Outcome::Failed(_)) => return None,
        _ => None,
    };
    if reply.is_none() && reads_only(request) {
        return None;
    }

    Some(Call {
        called: record.called_us,
        returned: record.returned_us,
        request: request.clone(),
        reply,
    })
}

/// Checks the guarantees of every watch.
pub(crate) fn watches(watchers: &[Watcher], model: &Model) -> Checked {
    for (at, watcher) in watchers.iter().enumerate() {
        for received in watcher.all() {
            if let Err(error) = watch_guarantees::check(received, model) {
                let text: String = error.to_string().chars().take(600).collect();
                return fail(format!("watcher {at}, {:?}: {text}", received.request));
            }
        }
    }
    Ok(())
}
