//! Evaluation of transaction compares. (etcd: server/etcdserver/txn/txn.go, compareToPath)

use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::mvccpb::KeyValue;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request as Op;
use prost::Message;

use super::interval::Interval;
use super::key_index::LatestVersion;
use super::store::MvccStore;
use crate::backend::BackendError;

/// Evaluates the compares of a transaction, and of the nested ones in the chosen branches, against the state before
/// the transaction. Appends to `out` one flag per transaction, in execution order, and returns the number of compares.
///
/// # Errors
/// Returns an error if the state store cannot be read.
pub fn evaluate_compares(
    store: &MvccStore,
    txn: &pb::TxnRequest,
    out: &mut Vec<bool>,
) -> Result<u64, BackendError> {
    let mut succeeded = true;
    let mut compared = 0;
    for compare in &txn.compare {
        compared += 1;
        if !evaluate_compare(store, compare)? {
            succeeded = false;
            break;
        }
    }

    out.push(succeeded);
    for op in selected_ops(txn, succeeded) {
        if let Some(Op::RequestTxn(nested)) = &op.request {
            compared += evaluate_compares(store, nested, out)?;
        }
    }

    Ok(compared)
}

/// Returns the operations of the chosen branch.
#[must_use]
pub fn selected_ops(txn: &pb::TxnRequest, succeeded: bool) -> &[pb::RequestOp] {
    if succeeded {
        &txn.success
    } else {
        &txn.failure
    }
}

fn evaluate_compare(store: &MvccStore, compare: &pb::Compare) -> Result<bool, BackendError> {
    let interval = Interval::new(&compare.key, &compare.range_end);
    if let Interval::Key(key) = interval {
        // A range would search for both of its ends.
        return evaluate_key(store, compare, store.latest(key));
    }

    let mut any = false;
    if let Some(bounds) = interval.bounds() {
        for (_, index) in store.index.range::<[u8], _>(bounds) {
            let Some(latest) = index.latest() else {
                continue;
            };
            any = true;
            if !evaluate_key(store, compare, Some(latest))? {
                return Ok(false);
            }
        }
    }

    if any {
        Ok(true)
    } else {
        evaluate_key(store, compare, None)
    }
}

/// For a missing key, all numbers are 0 and every compare of the value fails.
fn evaluate_key(
    store: &MvccStore,
    compare: &pb::Compare,
    latest: Option<LatestVersion>,
) -> Result<bool, BackendError> {
    let l = latest.unwrap_or_default();
    let target = CompareTarget::try_from(compare.target);
    let number = |have: i64, want: i64| matches_ordering(compare.result, have.cmp(&want));
    Ok(match (target, &compare.target_union) {
        (Ok(CompareTarget::Value), union) => {
            if latest.is_none() {
                return Ok(false);
            }

            let want = match union {
                Some(TargetUnion::Value(v)) => v.as_ref(),
                _ => &[],
            };
            let have = KeyValue::decode(store.load_newest(l.revision)?).ok();

            matches_ordering(
                compare.result,
                have.unwrap_or_default().value.as_ref().cmp(want),
            )
        }
        (Ok(CompareTarget::Version), Some(TargetUnion::Version(v))) => number(l.version, *v),
        (Ok(CompareTarget::Version), _) => number(l.version, 0),
        (Ok(CompareTarget::Create), Some(TargetUnion::CreateRevision(v))) => {
            number(l.create_revision, *v)
        }
        (Ok(CompareTarget::Create), _) => number(l.create_revision, 0),
        (Ok(CompareTarget::Mod), Some(TargetUnion::ModRevision(v))) => number(l.revision.main, *v),
        (Ok(CompareTarget::Mod), _) => number(l.revision.main, 0),
        (Ok(CompareTarget::Lease), Some(TargetUnion::Lease(v))) => number(l.lease, *v),
        (Ok(CompareTarget::Lease), _) => number(l.lease, 0),
        // etcd treats a compare with an unknown target as equal.
        (Err(_), _) => matches_ordering(compare.result, std::cmp::Ordering::Equal),
    })
}

fn matches_ordering(result: i32, ordering: std::cmp::Ordering) -> bool {
    match CompareResult::try_from(result) {
        Ok(CompareResult::Equal) => ordering.is_eq(),
        Ok(CompareResult::Greater) => ordering.is_gt(),
        Ok(CompareResult::Less) => ordering.is_lt(),
        Ok(CompareResult::NotEqual) => ordering.is_ne(),
        Err(_) => true,
    }
}
