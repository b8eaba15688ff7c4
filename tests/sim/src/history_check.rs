//! Final check of a run: the log is replayed through the model and compared with every response and every watch.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_core::Error;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{Command, EntryBatch, ProposalId, command::Op};
use kvorum_tests::harness::history::{Call, Reply, Request};
use kvorum_tests::harness::linearizable::{self, CheckResult};
use kvorum_tests::harness::model::{Limits, Model};
use kvorum_tests::harness::watch_guarantees;
use prost::Message as _;

use crate::client::{CallRecord, Calls, ClientOp, Outcome};
use crate::log_oracle::{Checked, LogOracle, Violation, wrong};
use crate::member::LEASE_TTL_MIN_S;
use crate::report::{brief, brief_outcome};
use crate::watcher::Watcher;

/// Steps of the search for an order, for each key.
const STEPS_MAX: usize = 200_000;
/// The fastest clock gains a tenth; a deadline may be looked at a little early in ms.
const FASTEST_PERMILLE: u64 = 1_100;

/// Which stamped commands count, in the words of the rule: of a session each sequence once, and none below its floor.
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

/// The replay of a log.
pub(crate) struct Replay<'a> {
    calls: &'a Calls,
    by_request: BTreeMap<u64, usize>,
    model: Model,
    sessions: Sessions,
    done: BTreeSet<u64>,
    /// Calls about keys by the revision of their reply, if they only read.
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

        for (at, made) in calls.made.iter().enumerate() {
            if made.request != 0 {
                replay.by_request.insert(made.request, at);
            }
            replay.note(at, made);
        }

        replay
    }

    fn note(&mut self, at: usize, made: &CallRecord) {
        match (&made.what, &made.outcome) {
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

    /// Replays everything, and gives back the model as it is in the end.
    pub(crate) fn run(mut self, ledger: &LogOracle) -> Result<Model, Violation> {
        self.check_reads()?;
        for (index, applied) in &ledger.applied {
            if !applied.is_normal {
                continue;
            }
            let batch = EntryBatch::decode(applied.data.clone())
                .map_err(|e| Violation(format!("entry {index} cannot be read: {e}")))?;
            for command in &batch.commands {
                self.command(*index, applied.term, applied.at_us, command)?;
            }
        }

        self.nothing_is_lost()?;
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
            return wrong(format!(
                "entry {index} does a call once more: {}",
                self.describe(id)
            ));
        }
        let Some(op) = &command.op else { return Ok(()) };
        let before = self.model.revision();
        let effect = self.perform(term, op);
        match op {
            _ if effect.outcome.is_err() => {}
            Op::LeaseExpire(r) if r.term == term => {
                self.no_renewal_after_the_end(r.id, at_us)?;
                self.full_ttl_after_each_renewal(r.id, at_us)?;
            }
            Op::LeaseRevoke(r) => self.no_renewal_after_the_end(r.id, at_us)?,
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

    fn perform(&mut self, term: u64, op: &Op) -> Effect {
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

    /// The client must have got what the model says, if it got anything.
    fn compare(&self, id: u64, index: u64, effect: &Effect) -> Checked {
        let Some(made) = self
            .by_request
            .get(&id)
            .and_then(|at| self.calls.made.get(*at))
        else {
            return Ok(());
        };

        let fits = match (&made.outcome, &effect.outcome) {
            (Some(Outcome::Keys(got)), Ok(Some(expected))) => got == expected,
            (Some(Outcome::Done(_)), Ok(None)) => true,
            (Some(Outcome::Declined(got)), Err(expected)) => got == expected,
            (None | Some(Outcome::Unknown), _) => true,
            // The client may have repeated it.
            (Some(Outcome::Refused(_)), _) => false,
            // The model has no members.
            _ => !matches!(
                made.what,
                ClientOp::Keys(_) | ClientOp::Grant(_) | ClientOp::Revoke(_) | ClientOp::Compact(_)
            ),
        };
        if fits {
            return Ok(());
        }

        wrong(format!(
            "entry {index}: {}, but the model says {:?}",
            self.describe(id),
            effect.outcome
        ))
    }

    fn describe(&self, id: u64) -> String {
        match self.by_request.get(&id) {
            Some(at) => describe(*at, &self.calls.made[*at]),
            None => format!("request {id:x}"),
        }
    }

    /// Reads whose reply names the present revision.
    fn check_reads(&mut self) -> Checked {
        let revision = self.model.revision();
        for at in self.reads.remove(&revision).unwrap_or_default() {
            let made = &self.calls.made[at];
            let (ClientOp::Keys(request), Some(Outcome::Keys(got))) = (&made.what, &made.outcome)
            else {
                continue;
            };

            let expected = match request {
                Request::Range(r) => self.model.range(r).map(Reply::Range),
                Request::Txn(r) => self.model.txn(r).map(Reply::Txn),
                _ => continue,
            };
            if expected.as_ref() != Ok(got) {
                return wrong(format!(
                    "{}, but the model says {expected:?}",
                    describe(at, made)
                ));
            }
        }

        Ok(())
    }

    /// No renewal is acknowledged for a lease that had ended before the renewal was sent.
    fn no_renewal_after_the_end(&self, lease: i64, ended_us: u64) -> Checked {
        for (at, _) in self.renewals.get(&lease).into_iter().flatten() {
            let made = &self.calls.made[*at];
            if ended_us < made.called_us {
                let ended_ms = ended_us / 1000;
                let call = describe(*at, made);
                return wrong(format!(
                    "renewal of a lease that ended at {ended_ms} ms: {call}"
                ));
            }
        }
        Ok(())
    }

    /// An acknowledged renewal gives a full TTL from the time at which it was sent, on the fastest clock.
    fn full_ttl_after_each_renewal(&self, lease: i64, expired_us: u64) -> Checked {
        for (at, ttl) in self.renewals.get(&lease).into_iter().flatten() {
            let made = &self.calls.made[*at];
            let ttl_us = ttl.unsigned_abs() * 1_000_000 * 1_000 / FASTEST_PERMILLE;
            if expired_us + 2_000 < made.called_us + ttl_us {
                let expired_ms = expired_us / 1000;
                let call = describe(*at, made);
                return wrong(format!("a lease expired early, at {expired_ms} ms: {call}"));
            }
        }
        Ok(())
    }

    fn nothing_is_lost(&self) -> Checked {
        for (id, at) in &self.by_request {
            let made = &self.calls.made[*at];
            let Some(outcome) = &made.outcome else {
                continue;
            };

            let through_the_log = match &made.what {
                ClientOp::Keys(request) => !reads_only(request),
                ClientOp::Grant(_) | ClientOp::Revoke(_) | ClientOp::Compact(_) => true,
                _ => false,
            };
            let answered = matches!(
                outcome,
                Outcome::Keys(_) | Outcome::Done(_) | Outcome::Declined(_)
            );
            if through_the_log && answered && !self.done.contains(id) {
                return wrong(format!("lost: {}", describe(*at, made)));
            }
        }
        match self.reads.first_key_value() {
            Some((_, at)) => match at.first() {
                Some(at) => wrong(format!(
                    "a revision that never was: {}",
                    describe(*at, &self.calls.made[*at])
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

fn describe(at: usize, made: &CallRecord) -> String {
    let outcome = made
        .outcome
        .as_ref()
        .map_or_else(|| "nothing".into(), brief_outcome);
    format!(
        "#{at} of client {} to member {}, {}..{} ms: {} got {outcome}",
        made.client,
        made.member,
        made.called_us / 1000,
        if made.returned_us == u64::MAX {
            0
        } else {
            made.returned_us / 1000
        },
        brief(&made.what)
    )
}

/// A write comes after every revision seen before it was called; a linearizable read shows at least that.
pub(crate) fn real_time(calls: &Calls) -> Checked {
    let about_keys = |made: &&CallRecord| matches!(made.outcome, Some(Outcome::Keys(_)));
    let mut by_call: Vec<(usize, &CallRecord)> = calls
        .made
        .iter()
        .enumerate()
        .filter(|(_, m)| about_keys(m))
        .collect();
    let mut by_return = by_call.clone();
    by_call.sort_by_key(|(_, made)| made.called_us);
    by_return.sort_by_key(|(_, made)| made.returned_us);

    let mut returned = by_return.into_iter().peekable();
    let mut seen = 0;
    let mut by = 0;
    for (at, made) in by_call {
        while let Some((who, earlier)) = returned.next_if(|(_, e)| e.returned_us < made.called_us) {
            let revision = revision(earlier);
            if revision > seen {
                (seen, by) = (revision, who);
            }
        }

        let (ClientOp::Keys(request), Some(Outcome::Keys(reply))) = (&made.what, &made.outcome)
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
            return wrong(format!(
                "stale: {} after {}",
                describe(at, made),
                describe(by, &calls.made[by])
            ));
        }
    }

    Ok(())
}

fn revision(made: &CallRecord) -> i64 {
    match &made.outcome {
        Some(Outcome::Keys(reply)) => reply.revision(),
        _ => 0,
    }
}

/// True if the revision is the reply's own.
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
pub(crate) fn registers(calls: &Calls) -> Result<u64, Violation> {
    let list: Vec<Call> = calls.made.iter().filter_map(as_call).collect();
    match linearizable::check(&list, STEPS_MAX) {
        Ok(CheckResult::Linearizable) => Ok(0),
        Ok(CheckResult::Unknown(keys)) => Ok(keys.len() as u64),
        Err(broken) => wrong(broken.to_string()),
    }
}

fn as_call(made: &CallRecord) -> Option<Call> {
    let ClientOp::Keys(request) = &made.what else {
        return None;
    };

    // Their keys end with a lease, of which a register knows nothing.
    if matches!(request, Request::Put(put) if put.lease != 0) {
        return None;
    }

    let reply = match &made.outcome {
        Some(Outcome::Keys(reply)) => Some(reply.clone()),
        Some(Outcome::Declined(_)) => return None,
        _ => None,
    };
    if reply.is_none() && reads_only(request) {
        return None;
    }

    Some(Call {
        called: made.called_us,
        returned: made.returned_us,
        request: request.clone(),
        reply,
    })
}

/// Every watch kept its promises.
pub(crate) fn watches(watchers: &[Watcher], model: &Model) -> Checked {
    for (at, watcher) in watchers.iter().enumerate() {
        for received in watcher.all() {
            if let Err(broken) = watch_guarantees::check(received, model) {
                let text: String = broken.to_string().chars().take(600).collect();
                return wrong(format!("watcher {at}, {:?}: {text}", received.request));
            }
        }
    }
    Ok(())
}
