//! Traces of unary calls, for an OpenTelemetry collector.

use std::time::SystemTime;

use http::HeaderMap;
use opentelemetry::{
    KeyValue, global,
    propagation::Extractor,
    trace::{Span as _, SpanBuilder, SpanKind, Status as SpanStatus},
};

use crate::grpc::slow_request::AnsweredCall;
use crate::route::Route;

/// Headers of a request, which may name the trace that the call belongs to. (W3C Trace Context)
struct TraceHeaders<'a>(&'a HeaderMap);

impl Extractor for TraceHeaders<'_> {
    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.to_str().ok()
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(http::HeaderName::as_str).collect()
    }
}

/// Records an answered call. Whether it is sent depends on the trace that it belongs to, or else on chance.
pub(crate) fn record(route: &Route, call: &AnsweredCall<'_>) {
    let headers = TraceHeaders(call.headers);
    let parent = global::get_text_map_propagator(|propagator| propagator.extract(&headers));
    let begin = SystemTime::now() - call.arrived.elapsed();
    let end = begin + call.answered.duration_since(call.arrived);
    let code = call.error.map_or(0, |status| status.code as i64);
    let mut span = SpanBuilder::from_name(format!("{}/{}", route.service, route.name))
        .with_kind(SpanKind::Server)
        .with_start_time(begin)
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
