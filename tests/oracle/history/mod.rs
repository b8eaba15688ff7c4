//! Replay check of a history recorded by concurrent clients.
//!
//! A watch from revision 1 gives the order of all writes. They are replayed through the model in that order. Each
//! response must be the one that etcd would give at the revision in its header, and the call and return times must
//! allow that revision. Histories must contain no compactions, and their values must be unique.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::mvccpb::{Event, KeyValue};

use super::model::{Interval, Model, ModelError, Selection};

#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    Range(pb::RangeRequest),
    Put(pb::PutRequest),
    DeleteRange(pb::DeleteRangeRequest),
    Txn(pb::TxnRequest),
}

#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    Range(pb::RangeResponse),
    Put(pb::PutResponse),
    DeleteRange(pb::DeleteRangeResponse),
    Txn(pb::TxnResponse),
}

/// One client call. All clients use the same clock, in any unit.
#[derive(Clone, Debug)]
pub struct Call {
    /// Time at which the request was sent.
    pub called: u64,
    /// Time at which the response arrived.
    pub returned: u64,
    pub request: Request,
    /// `None` if no response arrived, in which case the request may or may not have been applied.
    pub reply: Option<Reply>,
}

/// Violation of etcd's guarantees.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Violation {
    /// Two write responses have the same revision.
    #[error("revision {0} was assigned twice")]
    DuplicateRevision(i64),
    /// A write was acknowledged at a revision for which the log has no events or different ones.
    #[error("acknowledged write is not in the log at revision {revision}: {call}")]
    WriteLost { revision: i64, call: String },
    /// The log contains a write that no client sent, or the same write twice.
    #[error("revision {0} is in the log but no client wrote it")]
    PhantomWrite(i64),
    /// A response differs from the model's response at the same revision.
    #[error("wrong response at revision {revision}: {call}; the model expects {model}")]
    WrongResponse {
        revision: i64,
        call: String,
        /// The model's response.
        model: String,
    },
    /// A response is older than one that was received before the request was sent.
    #[error("stale response: revision {revision} after {seen} was seen: {call}")]
    Stale {
        revision: i64,
        /// Highest revision that clients had seen before.
        seen: i64,
        call: String,
    },
}

/// Checks the calls of all clients against the log of events, one list per revision, from revision 2 on.
/// Returns the first violation.
pub fn check(calls: &[Call], log: &[(i64, Vec<Event>)]) -> Result<(), Violation> {
    check_from(Model::default(), calls, log).map(drop)
}

/// Checks a history in which clients attach keys to the given leases. Each of these may expire at any revision.
/// Returns the model after the whole log.
pub fn check_with_leases(
    calls: &[Call],
    log: &[(i64, Vec<Event>)],
    leases: &[i64],
) -> Result<Model, Violation> {
    let mut model = Model::default();
    for id in leases {
        let grant = pb::LeaseGrantRequest { id: *id, ttl: 1 };
        // A duplicate ID is rejected, which is harmless.
        let _ = model.lease_grant(&grant);
    }
    check_from(model, calls, log)
}

fn check_from(
    mut model: Model,
    calls: &[Call],
    log: &[(i64, Vec<Event>)],
) -> Result<Model, Violation> {
    check_real_time(calls)?;
    let (mut writes, reads) = by_revision(calls)?;
    let mut unknown: Vec<&Call> = calls.iter().filter(|call| call.reply.is_none()).collect();
    check_reads(&mut model, &reads)?;
    for (revision, events) in log {
        match writes.remove(revision) {
            Some(call) => replay(&mut model, call, *revision, events)?,
            None => attribute_revision(&mut model, &mut unknown, *revision, events)?,
        }
        check_reads(&mut model, &reads)?;
    }

    let lost = |(revision, call): (i64, &Call)| Violation::WriteLost {
        revision,
        call: format!("{call:?}"),
    };
    match writes.into_iter().next() {
        Some(write) => Err(lost(write)),
        None => check_no_future_reads(&reads, model.revision()).map(|()| model),
    }
}

type ByRevision<'a, T> = BTreeMap<i64, T>;

/// Groups completed calls by header revision. Each revision has at most one write and any number of reads.
fn by_revision(
    calls: &[Call],
) -> Result<(ByRevision<'_, &Call>, ByRevision<'_, Vec<&Call>>), Violation> {
    let mut writes = BTreeMap::new();
    let mut reads: BTreeMap<i64, Vec<&Call>> = BTreeMap::new();
    for call in calls {
        let Some(reply) = &call.reply else { continue };
        let revision = reply.revision();
        if !reply.wrote() {
            reads.entry(revision).or_default().push(call);
        } else if writes.insert(revision, call).is_some() {
            return Err(Violation::DuplicateRevision(revision));
        }
    }

    Ok((writes, reads))
}

/// Revokes a lease in the model if `events` delete exactly the keys of that lease. Returns whether it did.
fn try_expire_lease(model: &mut Model, revision: i64, events: &[Event]) -> bool {
    let first = events.first().and_then(|event| event.kv.as_ref());
    let current = first.and_then(|kv| {
        model
            .current()
            .into_iter()
            .find(|current| current.key == kv.key)
    });
    let Some(id) = current.map(|current| current.lease).filter(|id| *id != 0) else {
        return false;
    };

    let mut next = model.clone();
    let revoked = next.lease_revoke(&pb::LeaseRevokeRequest { id });
    let is_expiry = revoked.is_ok() && written(&next, revision) == events;
    if is_expiry {
        *model = next;
    }

    is_expiry
}

/// Checks that an acknowledged write produces the logged events and the same response in the model.
fn replay(
    model: &mut Model,
    call: &Call,
    revision: i64,
    events: &[Event],
) -> Result<(), Violation> {
    let reply = call.request.run(model);
    if model.revision() != revision || written(model, revision) != events {
        return Err(Violation::WriteLost {
            revision,
            call: format!("{call:?}"),
        });
    }
    if reply.as_ref().ok() != call.reply.as_ref() {
        return Err(wrong_response(call, revision, &reply));
    }

    Ok(())
}

/// Attributes an unacknowledged revision to a lease expiry or to a call whose response was lost.
fn attribute_revision(
    model: &mut Model,
    unknown: &mut Vec<&Call>,
    revision: i64,
    events: &[Event],
) -> Result<(), Violation> {
    if try_expire_lease(model, revision, events) {
        return Ok(());
    }

    for (index, call) in unknown.iter().enumerate() {
        if !call.request.may_cause(events) {
            continue;
        }

        let mut next = model.clone();
        let done = call.request.run(&mut next).is_ok();
        if done && next.revision() == revision && written(&next, revision) == events {
            *model = next;
            unknown.remove(index);
            return Ok(());
        }
    }

    Err(Violation::PhantomWrite(revision))
}

/// Checks the reads at the model's current revision. If one modifies the model, its response differs and the check
/// fails.
fn check_reads(model: &mut Model, reads: &ByRevision<'_, Vec<&Call>>) -> Result<(), Violation> {
    let revision = model.revision();
    for call in reads.get(&revision).into_iter().flatten() {
        let reply = call.request.run(model);
        if reply.as_ref().ok() != call.reply.as_ref() {
            return Err(wrong_response(call, revision, &reply));
        }
    }
    Ok(())
}

/// Checks that no response has a revision beyond the end of the log.
fn check_no_future_reads(reads: &ByRevision<'_, Vec<&Call>>, last: i64) -> Result<(), Violation> {
    match reads
        .range(last + 1..)
        .next()
        .and_then(|(revision, calls)| Some((revision, calls.first()?)))
    {
        Some((revision, call)) => Err(Violation::WriteLost {
            revision: *revision,
            call: format!("{call:?}"),
        }),
        None => Ok(()),
    }
}

/// Checks real-time order: a write must be newer than every revision observed before it was sent, and a linearizable
/// read must be at least as new.
fn check_real_time(calls: &[Call]) -> Result<(), Violation> {
    let mut by_call: Vec<&Call> = calls.iter().filter(|call| call.reply.is_some()).collect();
    let mut by_return = by_call.clone();
    by_call.sort_by_key(|call| call.called);
    by_return.sort_by_key(|call| call.returned);

    let mut returned = by_return.into_iter().peekable();
    let mut seen = 0;
    for call in by_call {
        while let Some(earlier) = returned.next_if(|earlier| earlier.returned < call.called) {
            seen = seen.max(earlier.reply.as_ref().map_or(0, Reply::revision));
        }

        let Some(reply) = &call.reply else { continue };
        let revision = reply.revision();
        let too_old = if reply.wrote() {
            revision <= seen
        } else {
            revision < seen
        };
        if too_old && !call.request.is_serializable() {
            return Err(Violation::Stale {
                revision,
                seen,
                call: format!("{call:?}"),
            });
        }
    }

    Ok(())
}

fn wrong_response(call: &Call, revision: i64, model: &Result<Reply, ModelError>) -> Violation {
    Violation::WrongResponse {
        revision,
        call: format!("{call:?}"),
        model: format!("{model:?}"),
    }
}

/// Returns the events that the model has at `revision`.
fn written(model: &Model, revision: i64) -> Vec<Event> {
    let all = Selection {
        interval: Interval::all(),
        no_put: false,
        no_delete: false,
        prev_kv: false,
    };
    model
        .events(&all, revision, revision)
        .into_iter()
        .flat_map(|(_, events)| events)
        .collect()
}

impl Request {
    fn run(&self, model: &mut Model) -> Result<Reply, ModelError> {
        match self {
            Self::Range(request) => model.range(request).map(Reply::Range),
            Self::Put(request) => model.put(request).map(Reply::Put),
            Self::DeleteRange(request) => model.delete_range(request).map(Reply::DeleteRange),
            Self::Txn(request) => model.txn(request).map(Reply::Txn),
        }
    }

    /// Cheap prefilter: returns `false` if this request cannot have produced `events`.
    fn may_cause(&self, events: &[Event]) -> bool {
        let all = |predicate: &dyn Fn(&KeyValue) -> bool| {
            events
                .iter()
                .all(|event| event.kv.as_ref().is_some_and(predicate))
        };
        match self {
            Self::Range(_) => false,
            Self::Put(put) => all(&|kv| {
                kv.key == put.key && (put.ignore_value || kv.value == put.value) && kv.version > 0
            }),
            Self::DeleteRange(delete) => {
                let interval = Interval::new(&delete.key, &delete.range_end);
                all(&|kv| interval.contains(&kv.key) && kv.version == 0)
            }
            Self::Txn(_) => true,
        }
    }

    fn is_serializable(&self) -> bool {
        matches!(self, Self::Range(range) if range.serializable)
    }
}

impl Reply {
    /// Returns the header revision.
    #[must_use]
    pub fn revision(&self) -> i64 {
        let header = match self {
            Self::Range(reply) => &reply.header,
            Self::Put(reply) => &reply.header,
            Self::DeleteRange(reply) => &reply.header,
            Self::Txn(reply) => &reply.header,
        };
        header.as_ref().map_or(0, |header| header.revision)
    }

    /// Returns `true` if the call created its revision.
    fn wrote(&self) -> bool {
        match self {
            Self::Range(_) => false,
            Self::Put(_) => true,
            Self::DeleteRange(reply) => reply.deleted > 0,
            Self::Txn(reply) => wrote_in_txn(reply),
        }
    }
}

fn wrote_in_txn(reply: &pb::TxnResponse) -> bool {
    use pb::response_op::Response;
    reply.responses.iter().any(|op| match &op.response {
        Some(Response::ResponsePut(_)) => true,
        Some(Response::ResponseDeleteRange(reply)) => reply.deleted > 0,
        Some(Response::ResponseTxn(reply)) => wrote_in_txn(reply),
        Some(Response::ResponseRange(_)) | None => false,
    })
}
