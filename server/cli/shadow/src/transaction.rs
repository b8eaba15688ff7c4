//! Builds the transactions that replay changes in the target.

use bytes::Bytes;
use kvorum_ctl::extension::ZERO;
use kvorum_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use kvorum_proto::etcdserverpb::request_op::Request;
use kvorum_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, ResponseHeader, TxnRequest,
};
use kvorum_proto::mvccpb::Event;

use crate::changes::{is_deletion, mod_revision};

/// Builds a transaction that applies one revision only if the target has the preceding one. The guard is a read at that
/// revision: etcd rejects a transaction that reads a future revision before changing anything.
///
/// The read must be in a nested transaction. etcd evaluates top-level reads only on the member that serves the request,
/// so the other members would apply what that member rejects, and diverge.
pub(crate) fn after_predecessor(events: &[Event]) -> TxnRequest {
    let predecessor = RangeRequest {
        key: ZERO,
        revision: events.first().map_or(0, mod_revision) - 1,
        count_only: true,
        ..Default::default()
    };
    let condition = Request::RequestTxn(transaction([Request::RequestRange(predecessor)]));
    transaction(std::iter::once(condition).chain(events.iter().map(change)))
}

/// Builds a transaction that changes nothing but still goes through the Raft log.
pub(crate) fn no_op() -> TxnRequest {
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
pub(crate) fn transaction(operations: impl IntoIterator<Item = Request>) -> TxnRequest {
    let operation = |request| RequestOp {
        request: Some(request),
    };
    TxnRequest {
        success: operations.into_iter().map(operation).collect(),
        ..Default::default()
    }
}

/// Converts an event to the equivalent operation.
pub(crate) fn change(event: &Event) -> Request {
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

pub(crate) fn delete(key: Bytes, range_end: Bytes) -> Request {
    Request::RequestDeleteRange(DeleteRangeRequest {
        key,
        range_end,
        ..Default::default()
    })
}

pub(crate) fn revision_of(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}
