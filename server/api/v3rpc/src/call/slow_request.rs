//! Records slow unary calls for the console.

use std::time::Instant;

use bytes::Bytes;
use http::HeaderMap;
use kvorum_member::AuthInfo;
use kvorum_telemetry::clients::{CompletedRequest, SLOW_REQUEST};

use crate::call::first_key::first_range;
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

/// Records the call if it was slow. It may have been rejected for the size that it has when decoded, so it stays encoded.
pub(crate) fn record(
    cx: &IoContext,
    route: &Route,
    call: CompletedCall<'_>,
    sent_bytes: usize,
    is_read_only_txn: bool,
) {
    if call.completed.duration_since(call.arrived) < SLOW_REQUEST {
        return;
    }

    let is_write =
        matches!(call.rpc, Unary::Put | Unary::DeleteRange | Unary::Txn) && !is_read_only_txn;
    let (key, range_end) = first_range(call.rpc, &call.message).unwrap_or_default();

    let client = call.connection.origin(call.headers);
    cx.handle.telemetry().record_slow_request(CompletedRequest {
        method: route.name,
        range: (
            call.message.slice_ref(key),
            call.message.slice_ref(range_end),
        ),
        client: client.with_user(call.auth_info),
        arrived: call.arrived,
        bytes: call.message.len() + sent_bytes,
        is_write,
        error: call.error.map(|status| status.message.to_string()),
    });
}
