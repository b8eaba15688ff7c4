//! Records slow unary calls for the console.

use std::time::Instant;

use bytes::Bytes;
use http::HeaderMap;
use kvorum_core::mvcc::txn;
use kvorum_member::AuthInfo;
use kvorum_proto::etcdserverpb::request_op::Request as Operation;
use kvorum_telemetry::clients::{CompletedRequest, SLOW_REQUEST};
use prost::Message;

use crate::connection::info::ConnectionInfo;
use crate::context::IoContext;
use crate::error::Status;
use crate::route::{Route, Unary};

/// Completed unary call.
pub(crate) struct CompletedCall<'a> {
    pub(crate) rpc: Unary,
    pub(crate) connection: &'a ConnectionInfo,
    pub(crate) headers: &'a HeaderMap,
    pub(crate) auth_info: &'a AuthInfo,
    pub(crate) message: Bytes,
    pub(crate) arrived: Instant,
    pub(crate) completed: Instant,
    pub(crate) error: Option<&'a Status>,
}

/// Records the call if it was slow.
pub(crate) fn record(cx: &IoContext, route: &Route, call: CompletedCall<'_>) {
    if call.completed.duration_since(call.arrived) < SLOW_REQUEST {
        return;
    }

    let operation = operation(call.rpc, call.message);
    let is_write = match &operation {
        Some(Operation::RequestTxn(request)) => !txn::is_read_only(request),
        Some(Operation::RequestRange(_)) | None => false,
        Some(_) => true,
    };

    let client = call.connection.origin(call.headers);
    cx.handle.telemetry().record_slow_request(CompletedRequest {
        method: route.name,
        range: operation.and_then(range_of).unwrap_or_default(),
        client: client.with_user(call.auth_info),
        arrived: call.arrived,
        is_write,
        error: call.error.map(|status| status.message.to_string()),
    });
}

/// Returns the request of a KV call.
pub(super) fn operation(rpc: Unary, message: Bytes) -> Option<Operation> {
    // The request was decoded before, so an error is impossible here.
    match rpc {
        Unary::Range => Message::decode(message).map(Operation::RequestRange).ok(),
        Unary::Put => Message::decode(message).map(Operation::RequestPut).ok(),
        Unary::DeleteRange => Message::decode(message)
            .map(Operation::RequestDeleteRange)
            .ok(),
        Unary::Txn => Message::decode(message).map(Operation::RequestTxn).ok(),
        _ => None,
    }
}

/// Returns the first key range of a request, if it has one.
fn range_of(operation: Operation) -> Option<(Bytes, Bytes)> {
    match operation {
        Operation::RequestRange(request) => Some((request.key, request.range_end)),
        Operation::RequestPut(request) => Some((request.key, Bytes::new())),
        Operation::RequestDeleteRange(request) => Some((request.key, request.range_end)),
        Operation::RequestTxn(request) => {
            let compared = request
                .compare
                .into_iter()
                .next()
                .map(|compare| (compare.key, compare.range_end));
            let mut operations = request.success.into_iter().filter_map(|op| op.request);
            compared.or_else(|| operations.find_map(range_of))
        }
    }
}
