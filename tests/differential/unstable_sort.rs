//! Order of equal elements in sorted ranges. It is not specified, as Go's sort is not stable.
//!
//! Go's sort is stable for up to twelve elements, so such results are compared as they are. In longer results, ties
//! are sorted by key first. For a group of ties that the limit cuts off, only the sort field is compared.

use bytes::Bytes;
use kvorum_proto::{etcdserverpb as pb, mvccpb::KeyValue};
use pb::{request_op::Request, response_op::Response};
use prost::Message;

use crate::messages::{Rpc, RpcResponse};

const STABLE_UP_TO: i64 = 12;

/// Brings the ranges in both responses into a canonical order.
pub(crate) fn normalize_order(rpc: Rpc, request: &Bytes, responses: [&mut RpcResponse; 2]) {
    for response in responses {
        match (rpc, response) {
            (Rpc::Range, RpcResponse::Range(reply)) => {
                if let Ok(request) = pb::RangeRequest::decode(request.clone()) {
                    range(&request, reply);
                }
            }
            (Rpc::Txn, RpcResponse::Txn(reply)) => {
                if let Ok(request) = pb::TxnRequest::decode(request.clone()) {
                    txn(&request, reply);
                }
            }
            _ => {}
        }
    }
}

fn txn(request: &pb::TxnRequest, reply: &mut pb::TxnResponse) {
    let ops = if reply.succeeded {
        &request.success
    } else {
        &request.failure
    };
    for (op, response) in ops.iter().zip(&mut reply.responses) {
        match (&op.request, &mut response.response) {
            (Some(Request::RequestRange(op)), Some(Response::ResponseRange(reply))) => {
                range(op, reply);
            }
            (Some(Request::RequestTxn(op)), Some(Response::ResponseTxn(reply))) => txn(op, reply),
            _ => {}
        }
    }
}

fn range(request: &pb::RangeRequest, reply: &mut pb::RangeResponse) {
    if request.sort_target == 0 || reply.count <= STABLE_UP_TO {
        return;
    }

    let sort_number = |kv: &KeyValue| match request.sort_target {
        1 => kv.version,
        2 => kv.create_revision,
        3 => kv.mod_revision,
        _ => 0,
    };

    // With `keys_only`, values are empty, so all pairs count as ties.
    let value = |kv: &KeyValue| match request.sort_target {
        4 => kv.value.clone(),
        _ => Bytes::new(),
    };
    let sorted_by = |kv: &KeyValue| (sort_number(kv), value(kv));
    let mut from = 0;
    while from < reply.kvs.len() {
        let first = sorted_by(&reply.kvs[from]);
        let group = reply.kvs[from..]
            .iter()
            .take_while(|kv| sorted_by(kv) == first);
        let to = from + group.count();
        reply.kvs[from..to].sort_by(|a, b| a.key.cmp(&b.key));

        if to == reply.kvs.len() && reply.more {
            for kv in &mut reply.kvs[from..] {
                *kv = KeyValue {
                    version: sort_number(kv),
                    value: value(kv),
                    ..Default::default()
                };
            }
        }

        from = to;
    }
}
