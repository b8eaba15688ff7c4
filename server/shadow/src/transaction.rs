//! Transactions that repeat changes in the target.

use bytes::Bytes;
use kvorum_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use kvorum_proto::etcdserverpb::request_op::Request;
use kvorum_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, ResponseHeader, TxnRequest,
};
use kvorum_proto::mvccpb::Event;

use super::changes::{is_deletion, mod_revision};
use crate::commands::keys::ZERO;

/// Returns the transaction that makes these changes of one revision if the target has the revision before them. It also
/// reads at that revision, and etcd refuses a transaction that reads a future revision before it changes anything.
///
/// The read is in a nested transaction. Of those outside, only the member of an etcd that answers the call takes notice:
/// the others would apply what it refuses, and have other data from then on.
pub(super) fn after_predecessor(events: &[Event]) -> TxnRequest {
    let predecessor = RangeRequest {
        key: ZERO,
        revision: events.first().map_or(0, mod_revision) - 1,
        count_only: true,
        ..Default::default()
    };
    let condition = Request::RequestTxn(transaction([Request::RequestRange(predecessor)]));
    transaction(std::iter::once(condition).chain(events.iter().map(change)))
}

/// Returns a transaction that changes nothing, but has a place in the log of the cluster.
pub(super) fn without_effect() -> TxnRequest {
    let never = Compare {
        result: CompareResult::Less.into(),
        target: CompareTarget::Version.into(),
        key: ZERO,
        target_union: Some(TargetUnion::Version(0)),
        ..Default::default()
    };
    TxnRequest {
        compare: vec![never],
        ..transaction([delete(ZERO, Bytes::new())])
    }
}

/// Returns a transaction without a condition.
pub(super) fn transaction(operations: impl IntoIterator<Item = Request>) -> TxnRequest {
    let operation = |request| RequestOp {
        request: Some(request),
    };
    TxnRequest {
        success: operations.into_iter().map(operation).collect(),
        ..Default::default()
    }
}

/// Returns the operation that makes a change.
pub(super) fn change(event: &Event) -> Request {
    let kv = event.kv.clone().unwrap_or_default();
    if is_deletion(event) {
        delete(kv.key, Bytes::new())
    } else {
        Request::RequestPut(PutRequest {
            key: kv.key,
            value: kv.value,
            lease: kv.lease,
            ..Default::default()
        })
    }
}

pub(super) fn delete(key: Bytes, range_end: Bytes) -> Request {
    Request::RequestDeleteRange(DeleteRangeRequest {
        key,
        range_end,
        ..Default::default()
    })
}

pub(super) fn revision_of(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}
