//! Attributes unary calls to their client and key prefix, for the console's Clients page.

use http::{HeaderValue, header};
use kvorum_telemetry::clients::TrafficSample;

use crate::call::first_key::first_key;
use crate::call::slow_request::CompletedCall;
use crate::context::IoContext;
use crate::route::Route;

/// Counts a unary call whose response has `sent_bytes`.
pub(crate) fn record_call(
    cx: &IoContext,
    route: &Route,
    call: &CompletedCall<'_>,
    sent_bytes: usize,
) {
    let certificate_user = call.connection.identity.user().map(|user| &**user);
    let user_agent = call.headers.get(header::USER_AGENT);
    let sample = TrafficSample {
        address: call.connection.from,
        user: call
            .auth_info
            .user_name()
            .or(certificate_user)
            .unwrap_or_default(),
        user_agent: user_agent.map_or(&[], HeaderValue::as_bytes),
        method: route.name,
        key: first_key(call.rpc, &call.message),
        requests: 1,
        failed: call.error.is_some(),
        received_bytes: call.message.len(),
        sent_bytes,
    };
    cx.traffic.record(&sample, call.completed);
}
