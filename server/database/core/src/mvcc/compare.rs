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
use crate::types::Revision;

/// Evaluates the compares of a transaction, and of the nested ones in the chosen branches, against the state before
/// the transaction. Appends to `out` one flag per transaction, in execution order, and returns the number of compares.
///
/// # Errors
/// Returns an error if a compare needs a value that cannot be read from the state store.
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
        // Fast path: a range lookup would search the tree twice, once for each bound.
        return evaluate_key(store, compare, store.latest(key));
    }

    let mut any = false;
    if let Some(bounds) = interval.bounds() {
        for (_, latest) in store.live_entries(bounds) {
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
    let meta = latest.unwrap_or_default();
    let target = CompareTarget::try_from(compare.target);
    let compare_number =
        |actual: i64, expected: i64| matches_ordering(compare.result, actual.cmp(&expected));
    Ok(match (target, &compare.target_union) {
        (Ok(CompareTarget::Value), union) => {
            if latest.is_none() {
                return Ok(false);
            }

            let expected = match union {
                Some(TargetUnion::Value(v)) => v.as_ref(),
                _ => &[],
            };

            // The other members compare the real value. A substitute could select another branch here, and this member
            // would diverge.
            let actual = KeyValue::decode(store.load_latest(meta.revision)?).map_err(|_| {
                let Revision { main, sub } = meta.revision;
                BackendError::corrupt(format!(
                    "the record at revision {main}.{sub} is not a key-value pair; restore this member"
                ))
            })?;

            matches_ordering(compare.result, actual.value.as_ref().cmp(expected))
        }
        (Ok(CompareTarget::Version), Some(TargetUnion::Version(v))) => {
            compare_number(meta.version, *v)
        }
        (Ok(CompareTarget::Version), _) => compare_number(meta.version, 0),
        (Ok(CompareTarget::Create), Some(TargetUnion::CreateRevision(v))) => {
            compare_number(meta.create_revision, *v)
        }
        (Ok(CompareTarget::Create), _) => compare_number(meta.create_revision, 0),
        (Ok(CompareTarget::Mod), Some(TargetUnion::ModRevision(v))) => {
            compare_number(meta.revision.main, *v)
        }
        (Ok(CompareTarget::Mod), _) => compare_number(meta.revision.main, 0),
        (Ok(CompareTarget::Lease), Some(TargetUnion::Lease(v))) => compare_number(meta.lease, *v),
        (Ok(CompareTarget::Lease), _) => compare_number(meta.lease, 0),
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
