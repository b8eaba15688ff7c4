//! Validation of client requests before they are proposed. (etcd: server/etcdserver/api/v3rpc/key.go)

use kvorum_proto::etcdserverpb as pb;
use pb::request_op::Request as Op;

use super::interval::Interval;
use crate::error::Error;

/// Maximum depth of nested transactions, so that no request can exhaust the stack.
const NESTING_MAX: usize = 16;

/// Validates a range request.
///
/// # Errors
/// Returns an error if the key is empty or a sort option is unknown.
pub fn range(r: &pb::RangeRequest) -> Result<(), Error> {
    if r.key.is_empty() {
        return Err(Error::EmptyKey);
    }
    let order = pb::range_request::SortOrder::try_from(r.sort_order);
    let target = pb::range_request::SortTarget::try_from(r.sort_target);
    if order.is_err() || target.is_err() {
        return Err(Error::InvalidSortOption);
    }
    Ok(())
}

/// Validates a put request.
///
/// # Errors
/// Returns an error if the key is empty, or if an ignored field is set.
pub fn put(r: &pb::PutRequest) -> Result<(), Error> {
    if r.key.is_empty() {
        return Err(Error::EmptyKey);
    }
    if r.ignore_value && !r.value.is_empty() {
        return Err(Error::ValueProvided);
    }
    if r.ignore_lease && r.lease != 0 {
        return Err(Error::LeaseProvided);
    }

    Ok(())
}

/// Validates a delete request.
///
/// # Errors
/// Returns `EmptyKey` if the key is empty.
pub fn delete_range(r: &pb::DeleteRangeRequest) -> Result<(), Error> {
    if r.key.is_empty() {
        Err(Error::EmptyKey)
    } else {
        Ok(())
    }
}

/// Validates an alarm request. etcd panics on invalid ones, so there is no etcd error message to match.
///
/// # Errors
/// Returns `UnknownAlarm` if type or action is not in its enum.
pub fn alarm(r: &pb::AlarmRequest) -> Result<(), Error> {
    let action = pb::alarm_request::AlarmAction::try_from(r.action);
    let alarm = pb::AlarmType::try_from(r.alarm);
    if action.is_ok() && alarm.is_ok() {
        Ok(())
    } else {
        Err(Error::UnknownAlarm)
    }
}

/// Validates a transaction, including nested ones.
///
/// # Errors
/// Returns an error for too many operations, an empty key, an operation without content, or a key that is written
/// twice.
pub fn txn(r: &pb::TxnRequest, max_ops: usize) -> Result<(), Error> {
    check_limits(r, max_ops, 0)?;
    collect_writes(&r.success)?;
    collect_writes(&r.failure)?;
    Ok(())
}

fn check_limits(r: &pb::TxnRequest, max_ops: usize, depth: usize) -> Result<(), Error> {
    let ops = r.compare.len().max(r.success.len()).max(r.failure.len());
    if ops > max_ops || depth > NESTING_MAX {
        return Err(Error::TooManyOps);
    }
    if r.compare.iter().any(|c| c.key.is_empty()) {
        return Err(Error::EmptyKey);
    }

    for op in r.success.iter().chain(&r.failure) {
        match &op.request {
            None => return Err(Error::KeyNotFound),
            Some(Op::RequestRange(r)) => range(r)?,
            Some(Op::RequestPut(r)) => put(r)?,
            Some(Op::RequestDeleteRange(r)) => delete_range(r)?,
            Some(Op::RequestTxn(r)) => check_limits(r, max_ops - ops, depth + 1)?,
        }
    }

    Ok(())
}

/// Keys and intervals written by a transaction branch.
#[derive(Default)]
struct TxnWriteSet<'a> {
    puts: Vec<&'a [u8]>,
    deletes: Vec<Interval<'a>>,
}

impl<'a> TxnWriteSet<'a> {
    fn deletes(&self, key: &[u8]) -> bool {
        self.deletes.iter().any(|d| deletes(d, key))
    }
}

/// Returns `true` if a delete of `interval` conflicts with a put of `key`. etcd compares with the raw `range_end`, so
/// an open end ("\0") matches nothing. kvorum does the same, because it must accept every request that etcd accepts.
fn deletes(interval: &Interval<'_>, key: &[u8]) -> bool {
    !matches!(interval, Interval::FromKey(_)) && interval.contains(key)
}

/// Collects the writes of a branch and rejects keys that are written twice. The branches of a nested transaction
/// exclude each other, so both may write the same key; different nested transactions must not put the same key. (etcd:
/// checkIntervals)
fn collect_writes(ops: &[pb::RequestOp]) -> Result<TxnWriteSet<'_>, Error> {
    let mut all = TxnWriteSet::default();
    for op in ops {
        if let Some(Op::RequestDeleteRange(r)) = &op.request {
            all.deletes.push(Interval::new(&r.key, &r.range_end));
        }
    }

    for op in ops {
        let Some(Op::RequestTxn(nested)) = &op.request else {
            continue;
        };

        let then = collect_writes(&nested.success)?;
        let or_else = collect_writes(&nested.failure)?;
        let nested_puts = then.puts.iter().chain(&or_else.puts);
        for key in nested_puts.clone() {
            if all.deletes(key) || all.puts.contains(key) {
                return Err(Error::DuplicateKey);
            }
        }

        let mut puts: Vec<&[u8]> = nested_puts.copied().collect();
        puts.sort_unstable();
        puts.dedup();
        all.puts.extend(puts);
        all.deletes.extend(then.deletes);
        all.deletes.extend(or_else.deletes);
    }

    for op in ops {
        let Some(Op::RequestPut(r)) = &op.request else {
            continue;
        };
        if all.puts.contains(&r.key.as_ref()) || all.deletes(&r.key) {
            return Err(Error::DuplicateKey);
        }
        all.puts.push(&r.key);
    }

    Ok(all)
}
