//! Linearizability check that uses only the calls: it searches for a valid order, treating each key as a register.
//!
//! Linearizability is local, so each key is checked separately, with the algorithm of Wing and Gong and Lowe's cache
//! of visited configurations. It needs no log and no revisions, so it also finds errors in the log itself. Its worst
//! case is exponential, so it stops after a number of steps and reports that. Values must be unique per key.

mod search;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvorum_proto::etcdserverpb as pb;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request as Op;
use pb::response_op::Response;

use super::history::{Call, Reply, Request};
use super::model::Interval;

/// The value of a key; `None` if it does not exist.
pub type Value = Option<Bytes>;

/// Effect of one call on one key. All given parts hold at the same moment between call and return.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegisterOp {
    /// The key had this value.
    pub requires: Option<Value>,
    /// The key did not have this value.
    pub forbids: Option<Value>,
    /// The key has this value from then on.
    pub sets: Option<Value>,
}

/// One call, restricted to one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// Time at which the request was sent.
    pub called: u64,
    /// Time at which the response arrived; `None` if the outcome is unknown.
    pub returned: Option<u64>,
    /// Effect of the call.
    pub action: RegisterOp,
}

/// Result of the check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckResult {
    /// Every key has a valid order.
    Linearizable,
    /// The search hit its step limit for these keys. All other keys have a valid order.
    Unknown(Vec<Bytes>),
}

/// No order of the calls explains the responses for a key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("key {key:?} is not linearizable; the search got no further than {furthest:?}")]
pub struct NotLinearizable {
    pub key: Bytes,
    /// The call at which the longest partial order failed.
    pub furthest: Option<Box<Step>>,
}

/// Checks every key used by the calls, with at most `steps_max` search steps per key. Returns an error for the first
/// key that has no valid order.
pub fn check(calls: &[Call], steps_max: usize) -> Result<CheckResult, NotLinearizable> {
    let mut unknown = Vec::new();
    for key in keys(calls) {
        let steps = steps_of(calls, &key);
        match search::search(&steps, steps_max) {
            search::Found::Order => {}
            search::Found::GaveUp => unknown.push(key),
            search::Found::None(furthest) => {
                let furthest = furthest.map(Box::new);
                return Err(NotLinearizable { key, furthest });
            }
        }
    }

    Ok(if unknown.is_empty() {
        CheckResult::Linearizable
    } else {
        CheckResult::Unknown(unknown)
    })
}

/// Returns the keys that are addressed individually, rather than through a range.
fn keys(calls: &[Call]) -> BTreeSet<Bytes> {
    let mut keys = BTreeSet::new();
    for call in calls {
        match &call.request {
            Request::Range(r) if r.range_end.is_empty() => drop(keys.insert(r.key.clone())),
            Request::Put(r) => drop(keys.insert(r.key.clone())),
            Request::DeleteRange(r) if r.range_end.is_empty() => drop(keys.insert(r.key.clone())),
            Request::Txn(r) => {
                for op in r.success.iter().chain(&r.failure) {
                    if let Some(Op::RequestPut(put)) = &op.request {
                        keys.insert(put.key.clone());
                    }
                }
            }
            Request::Range(_) | Request::DeleteRange(_) => {}
        }
    }

    keys
}

/// Returns the history of one key, omitting unacknowledged writes that no call can have observed.
fn steps_of(calls: &[Call], key: &Bytes) -> Vec<Step> {
    let mut steps = Vec::new();
    for call in calls {
        for action in actions(call, key) {
            steps.push(Step {
                called: call.called,
                returned: call.reply.is_some().then_some(call.returned),
                action,
            });
        }
    }

    let seen: BTreeSet<Value> = steps
        .iter()
        .filter_map(|step| step.action.requires.clone())
        .collect();
    let any_forbids = steps.iter().any(|step| step.action.forbids.is_some());
    steps.retain(|step| {
        let observed = step.action.sets.as_ref().is_some_and(|v| seen.contains(v));
        step.returned.is_some() || observed || any_forbids
    });
    steps
}

/// Returns the possible effects of a call on `key`: one, or for a transaction without a response one per branch.
fn actions(call: &Call, key: &Bytes) -> Vec<RegisterOp> {
    match (&call.request, &call.reply) {
        (Request::Range(request), Some(Reply::Range(reply))) => {
            read(request, reply, key).into_iter().collect()
        }
        (Request::Put(request), _) if request.key == key && !request.ignore_value => {
            vec![set(Some(request.value.clone()))]
        }
        (Request::DeleteRange(request), _)
            if Interval::new(&request.key, &request.range_end).contains(key) =>
        {
            vec![set(None)]
        }
        (Request::Txn(request), Some(Reply::Txn(reply))) => {
            known_txn(request, reply, key).into_iter().collect()
        }
        (Request::Txn(request), None) => [true, false]
            .into_iter()
            .filter_map(|succeeded| unknown_txn(request, succeeded, key))
            .collect(),
        _ => Vec::new(),
    }
}

fn set(value: Value) -> RegisterOp {
    RegisterOp {
        sets: Some(value),
        ..RegisterOp::default()
    }
}

/// Returns the value observed by a linearizable, unlimited read at the current revision.
fn read(request: &pb::RangeRequest, reply: &pb::RangeResponse, key: &Bytes) -> Option<RegisterOp> {
    let plain = !request.serializable
        && request.revision == 0
        && !request.keys_only
        && !request.count_only
        && request.limit == 0;
    if !plain || !Interval::new(&request.key, &request.range_end).contains(key) {
        return None;
    }

    let returned = reply.kvs.iter().find(|kv| kv.key == key);
    Some(RegisterOp {
        requires: Some(returned.map(|kv| kv.value.clone())),
        ..RegisterOp::default()
    })
}

/// Returns the effect of a completed transaction: its compares, its reads before its first write to the key, and its
/// last write.
fn known_txn(request: &pb::TxnRequest, reply: &pb::TxnResponse, key: &Bytes) -> Option<RegisterOp> {
    let mut action = compared(request, reply.succeeded, key);
    let branch = branch_of(request, reply.succeeded);
    for (op, response) in branch.iter().zip(&reply.responses) {
        if let (Some(Op::RequestRange(range)), Some(Response::ResponseRange(returned))) =
            (&op.request, &response.response)
            && action.sets.is_none()
        {
            // Inside a transaction, the `serializable` flag has no effect.
            let inside = pb::RangeRequest {
                serializable: false,
                ..range.clone()
            };
            let seen = read(&inside, returned, key).and_then(|seen| seen.requires);
            action.requires = seen.or(action.requires.take());
        }
        action.sets = written(op, key).or(action.sets.take());
    }

    (action != RegisterOp::default()).then_some(action)
}

/// Returns the effect of an unacknowledged transaction, assuming it took this branch. `None` if the branch does not
/// write the key.
fn unknown_txn(request: &pb::TxnRequest, succeeded: bool, key: &Bytes) -> Option<RegisterOp> {
    let mut action = compared(request, succeeded, key);
    for op in branch_of(request, succeeded) {
        action.sets = written(op, key).or(action.sets.take());
    }
    action.sets.is_some().then_some(action)
}

fn branch_of(request: &pb::TxnRequest, succeeded: bool) -> &[pb::RequestOp] {
    if succeeded {
        &request.success
    } else {
        &request.failure
    }
}

fn written(op: &pb::RequestOp, key: &Bytes) -> Option<Value> {
    match &op.request {
        Some(Op::RequestPut(put)) if put.key == key => Some(Some(put.value.clone())),
        Some(Op::RequestDeleteRange(delete)) => {
            let interval = Interval::new(&delete.key, &delete.range_end);
            interval.contains(key).then_some(None)
        }
        _ => None,
    }
}

/// Derives the key's value from the outcome of the compares. A compare of other fields gives no information, and
/// neither does a failed one among several.
fn compared(request: &pb::TxnRequest, succeeded: bool, key: &Bytes) -> RegisterOp {
    let mut action = RegisterOp::default();
    let is_only_compare = request.compare.len() == 1;
    for compare in &request.compare {
        if compare.key != key || !compare.range_end.is_empty() {
            continue;
        }
        let Some(value) = implied_value(compare) else {
            continue;
        };

        if succeeded {
            action.requires = Some(value);
        } else if is_only_compare {
            action.forbids = Some(value);
        }
    }

    action
}

/// Returns the only value that satisfies `compare`, if there is exactly one.
fn implied_value(compare: &pb::Compare) -> Option<Value> {
    if compare.result() != CompareResult::Equal {
        return None;
    }
    match (compare.target(), &compare.target_union) {
        (CompareTarget::Value, Some(TargetUnion::Value(value))) => Some(Some(value.clone())),
        (CompareTarget::Version, Some(TargetUnion::Version(0)))
        | (CompareTarget::Create, Some(TargetUnion::CreateRevision(0)))
        | (CompareTarget::Mod, Some(TargetUnion::ModRevision(0))) => Some(None),
        _ => None,
    }
}

/// Maps values to integers, which are cheaper for the search to compare.
fn numbered(steps: &[Step]) -> (Vec<search::IndexedOp>, usize) {
    let mut numbers: BTreeMap<Value, u32> = BTreeMap::from([(None, 0)]);
    let mut number = |value: &Option<Value>| {
        let value = value.as_ref()?;
        let next = u32::try_from(numbers.len()).unwrap_or(u32::MAX);
        Some(*numbers.entry(value.clone()).or_insert(next))
    };

    let list = steps
        .iter()
        .map(|step| search::IndexedOp {
            requires: number(&step.action.requires),
            forbids: number(&step.action.forbids),
            sets: number(&step.action.sets),
        })
        .collect();
    (list, steps.len())
}
