//! OpenTelemetry traces of unary calls.

use std::time::SystemTime;

use http::HeaderMap;
use opentelemetry::{
    KeyValue, global,
    propagation::Extractor,
    trace::{Span as _, SpanBuilder, SpanKind, Status as SpanStatus},
};

use crate::call::slow_request::CompletedCall;
use crate::route::Route;

/// Extracts the W3C Trace Context from request headers.
struct TraceHeaders<'a>(&'a HeaderMap);

impl Extractor for TraceHeaders<'_> {
    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.to_str().ok()
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(http::HeaderName::as_str).collect()
    }
}

/// Records a completed call. It is exported if its parent trace is sampled or, without a parent, by random sampling.
pub(crate) fn record(route: &Route, call: &CompletedCall<'_>) {
    let headers = TraceHeaders(call.headers);
    let parent = global::get_text_map_propagator(|propagator| propagator.extract(&headers));
    let start = SystemTime::now() - call.arrived.elapsed();
    let end = start + call.completed.duration_since(call.arrived);
    let code = call.error.map_or(0, |status| status.code as i64);
    let mut span = SpanBuilder::from_name(format!("{}/{}", route.service, route.name))
        .with_kind(SpanKind::Server)
        .with_start_time(start)
        .with_attributes([
            KeyValue::new("rpc.system", "grpc"),
            KeyValue::new("rpc.service", route.service),
            KeyValue::new("rpc.method", route.name),
            KeyValue::new("rpc.grpc.status_code", code),
        ])
        .start_with_context(&global::tracer("kvorum"), &parent);
    if let Some(status) = call.error {
        span.set_status(SpanStatus::error(status.message.to_string()));
    }

    span.end_with_timestamp(end);
}
