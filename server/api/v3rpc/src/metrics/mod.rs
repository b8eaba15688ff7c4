//! Metrics of the client listener, under etcd's names.
//!
//! Metric families are created once, series are resolved once per I/O thread; a call only increments them. All series
//! of etcd's own methods exist from the start with value 0, so that rates have a first sample. As in etcd, the series
//! of Lock and Election are created by the first call.

mod per_thread;
pub(crate) mod process;

use std::borrow::Cow;
use std::cell::{OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_core::etcd_version::SERVER_VERSION;
use kvorum_member::STATUS_CODE_NAMES;
use kvorum_proto::Method;
use kvorum_telemetry::history::{RequestCounters, RequestType};
use kvorum_telemetry::metrics::families::{counter, counters, gauge, gauges, histograms};
use per_thread::{LazyCounter, PerThread};
use prometheus::{
    GaugeVec, Histogram, HistogramVec, IntCounter, IntCounterVec, IntGauge, Registry,
};

use crate::error::Code;
use crate::metrics::process::ProcessCollector;

/// Prometheus' default buckets, which etcd uses for this histogram.
const DEFAULT_BUCKETS: [f64; 11] = [
    0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0,
];

/// Metric families of the client listener, shared by all I/O threads.
pub(crate) struct ServerMetrics {
    started: PerThread,
    handled: PerThread,
    received: PerThread,
    sent: PerThread,
    /// Only with `--metrics=extensive`.
    handling_seconds: Option<HistogramVec>,
    request_seconds: HistogramVec,
    client_requests: PerThread,
    received_bytes: PerThread,
    sent_bytes: PerThread,
    stream_failures: IntCounterVec,
    pub(crate) health: HealthMetrics,
    pub(crate) scrapes: ScrapeMetrics,
}

impl ServerMetrics {
    /// Registers all metrics. Must be called once per registry.
    pub(crate) fn new(registry: &Registry, extensive: bool) -> Self {
        let version = gauges(
            registry,
            "etcd_server_version",
            "The etcd version that this server is compatible with. 1 for the 'server_version' label.",
            &["server_version"],
        );
        version.with_label_values(&[SERVER_VERSION]).set(1.0);
        registry
            .register(Box::new(ProcessCollector))
            .expect("registered only once");

        let calls = |name: &str, help: &str| PerThread::new(registry, name, help, &METHOD_LABELS);
        Self {
            started: calls(
                "grpc_server_started_total",
                "Total number of RPCs started on the server.",
            ),
            handled: PerThread::new(
                registry,
                "grpc_server_handled_total",
                "Total number of RPCs completed on the server, by status code.",
                &["grpc_code", "grpc_method", "grpc_service", "grpc_type"],
            ),
            received: calls(
                "grpc_server_msg_received_total",
                "Total number of gRPC messages received by the server.",
            ),
            sent: calls(
                "grpc_server_msg_sent_total",
                "Total number of gRPC messages sent by the server.",
            ),
            handling_seconds: extensive.then(|| {
                histograms(
                    registry,
                    "grpc_server_handling_seconds",
                    "Latency of RPCs handled by the server, in seconds.",
                    DEFAULT_BUCKETS.to_vec(),
                    &METHOD_LABELS,
                )
            }),
            request_seconds: histograms(
                registry,
                "etcd_server_request_duration_seconds",
                "Latency of reads and of requests that go through the Raft log.",
                (0..14).map(|power| 0.001 * f64::from(1 << power)).collect(),
                &["type", "success"],
            ),
            client_requests: PerThread::new(
                registry,
                "etcd_server_client_requests_total",
                "Total number of client requests, by client API version.",
                &["type", "client_api_version"],
            ),
            received_bytes: PerThread::new(
                registry,
                "etcd_network_client_grpc_received_bytes_total",
                "Total number of bytes received from gRPC clients.",
                &[],
            ),
            sent_bytes: PerThread::new(
                registry,
                "etcd_network_client_grpc_sent_bytes_total",
                "Total number of bytes sent to gRPC clients.",
                &[],
            ),
            stream_failures: counters(
                registry,
                "etcd_network_server_stream_failures_total",
                "Total number of failed client streams.",
                &["Type", "API"],
            ),
            health: HealthMetrics::new(registry),
            scrapes: ScrapeMetrics::new(registry),
        }
    }

    /// Counts a client stream that failed because of an invalid message.
    pub(crate) fn record_stream_failure(&self, api: &str) {
        self.stream_failures
            .with_label_values(&["receive", api])
            .inc();
    }
}

const METHOD_LABELS: [&str; 3] = ["grpc_method", "grpc_service", "grpc_type"];

/// Metrics of one RPC on one I/O thread.
pub(crate) struct MethodMetrics {
    started: LazyCounter,
    received: LazyCounter,
    pub(crate) sent: LazyCounter,
    handled: [LazyCounter; STATUS_CODE_NAMES.len()],
    handling_seconds: Option<HistogramVec>,
    /// `None` for methods that etcd does not measure.
    pub(crate) duration: Option<RequestDuration>,
    /// For transactions without writes, which etcd counts separately.
    pub(crate) read_only_duration: RequestDuration,
    /// Values of [`METHOD_LABELS`].
    labels: [&'static str; 3],
    /// Counters of the metrics history.
    pub(crate) history: Arc<RequestCounters>,
    history_type: RequestType,
    /// True if each message from the client is a request, as on watch and keep-alive streams.
    has_request_stream: bool,
    /// True if clients normally end the call by canceling it.
    is_open_ended: bool,
}

impl MethodMetrics {
    /// Creates the counters of one RPC, with those series that etcd creates at the start.
    pub(crate) fn new(
        server: &ServerMetrics,
        method: &Method,
        history: &Arc<RequestCounters>,
    ) -> Self {
        let labels = [method.name, method.service, kind(method)];
        let [name, service, kind] = labels;
        let is_concurrency = matches!(service, "v3lockpb.Lock" | "v3electionpb.Election");
        let metrics = Self {
            started: server.started.counter(labels),
            received: server.received.counter(labels),
            sent: server.sent.counter(labels),
            handled: STATUS_CODE_NAMES
                .map(|code| server.handled.counter([code, name, service, kind])),
            handling_seconds: server.handling_seconds.clone(),
            duration: request_type(method).map(|name| RequestDuration::new(server, name)),
            read_only_duration: RequestDuration::new(server, "ReadonlyTxn".to_owned()),
            labels,
            history: Arc::clone(history),
            history_type: history_type(method),
            has_request_stream: method.client_streaming,
            is_open_ended: is_concurrency || method.client_streaming || method.server_streaming,
        };
        if !is_concurrency {
            let call_counters = [&metrics.started, &metrics.received, &metrics.sent];
            for counter in call_counters.into_iter().chain(&metrics.handled) {
                counter.increment(0);
            }
            if let Some(histograms) = &metrics.handling_seconds {
                histograms.with_label_values(&labels);
            }
        }

        metrics
    }

    /// Counts a message from the client.
    pub(crate) fn count_received(&self) {
        self.received.increment(1);
        if self.has_request_stream {
            self.history.count_success(self.history_type);
        }
    }
}

/// Returns the type under which the metrics history counts a method.
fn history_type(method: &Method) -> RequestType {
    match (method.service, method.name) {
        ("etcdserverpb.KV", "Range" | "RangeStream") => RequestType::Range,
        ("etcdserverpb.KV", "Put") => RequestType::Put,
        ("etcdserverpb.KV", "DeleteRange") => RequestType::Delete,
        ("etcdserverpb.KV", "Txn") => RequestType::Txn,
        ("etcdserverpb.Lease", _) => RequestType::Lease,
        ("etcdserverpb.Watch", _) => RequestType::Watch,
        _ => RequestType::Other,
    }
}

/// Series of `etcd_server_request_duration_seconds` for one request type, each created by its first request.
pub(crate) struct RequestDuration {
    family: HistogramVec,
    request_type: String,
    failed: OnceCell<Histogram>,
    succeeded: OnceCell<Histogram>,
}

impl RequestDuration {
    fn new(server: &ServerMetrics, request_type: String) -> Self {
        Self {
            family: server.request_seconds.clone(),
            request_type,
            failed: OnceCell::new(),
            succeeded: OnceCell::new(),
        }
    }

    pub(crate) fn observe(&self, is_success: bool, duration: Duration) {
        let (series, success) = if is_success {
            (&self.succeeded, "true")
        } else {
            (&self.failed, "false")
        };
        let series = series.get_or_init(|| {
            self.family
                .with_label_values(&[self.request_type.as_str(), success])
        });
        series.observe(duration.as_secs_f64());
    }
}

/// Returns the value of the label `type` that etcd has for a method.
fn request_type(method: &Method) -> Option<String> {
    match (method.service, method.name) {
        (_, "Compact") => Some("Compaction".to_owned()),
        ("etcdserverpb.Auth", name) if !name.starts_with("Auth") => Some(format!("Auth{name}")),
        ("etcdserverpb.KV" | "etcdserverpb.Auth", name)
        | (_, name @ ("LeaseGrant" | "LeaseRevoke" | "Alarm")) => Some(name.to_owned()),
        _ => None,
    }
}

/// Records the end of a call when dropped. The code is `Cancelled` unless it was set.
pub(crate) struct CallRecord {
    metrics: Rc<MethodMetrics>,
    /// `None` unless durations are measured.
    started_at: Option<Instant>,
    pub(crate) code: Code,
    /// The call was a health probe that counts a denial as success, so the history does too.
    pub(crate) is_probe: bool,
}

impl CallRecord {
    /// Counts the start of a call.
    pub(crate) fn new(metrics: &Rc<MethodMetrics>) -> Self {
        metrics.started.increment(1);
        Self {
            metrics: Rc::clone(metrics),
            started_at: metrics.handling_seconds.as_ref().map(|_| Instant::now()),
            code: Code::Cancelled,
            is_probe: false,
        }
    }
}

impl Drop for CallRecord {
    fn drop(&mut self) {
        let metrics = &self.metrics;
        if let Some(counter) = metrics.handled.get(self.code as usize) {
            counter.increment(1);
        }

        match self.code {
            Code::Ok if metrics.has_request_stream => {}
            Code::Ok => metrics.history.count_success(metrics.history_type),
            _ if self.is_probe => metrics.history.count_success(metrics.history_type),
            Code::Cancelled if metrics.is_open_ended => {}
            code => metrics.history.count_failure(code as usize),
        }

        if let (Some(histograms), Some(started_at)) = (&metrics.handling_seconds, self.started_at) {
            let histogram = histograms.with_label_values(&metrics.labels);
            histogram.observe(started_at.elapsed().as_secs_f64());
        }
    }
}

const fn kind(method: &Method) -> &'static str {
    match (method.client_streaming, method.server_streaming) {
        (false, false) => "unary",
        (false, true) => "server_stream",
        (true, false) => "client_stream",
        (true, true) => "bidi_stream",
    }
}

/// Message bytes, over all methods.
pub(crate) struct ByteMetrics {
    received: LazyCounter,
    sent: LazyCounter,
    history: Arc<RequestCounters>,
}

impl ByteMetrics {
    pub(crate) fn new(server: &ServerMetrics, history: Arc<RequestCounters>) -> Self {
        let [received, sent] = [&server.received_bytes, &server.sent_bytes].map(|family| {
            let counter = family.counter([""; 0]);
            counter.increment(0);
            counter
        });
        Self {
            received,
            sent,
            history,
        }
    }

    pub(crate) fn count_received(&self, bytes: usize) {
        self.received.increment(bytes as u64);
        self.history.count_received(bytes as u64);
    }

    pub(crate) fn count_sent(&self, bytes: usize) {
        self.sent.increment(bytes as u64);
        self.history.count_sent(bytes as u64);
    }
}

/// Results of health probes.
pub(crate) struct HealthMetrics {
    pub(crate) successes: IntCounter,
    pub(crate) failures: IntCounter,
    checks: IntCounterVec,
    last: GaugeVec,
}

impl HealthMetrics {
    fn new(registry: &Registry) -> Self {
        Self {
            successes: counter(
                registry,
                "etcd_server_health_success",
                "Total number of successful /health checks.",
            ),
            failures: counter(
                registry,
                "etcd_server_health_failures",
                "Total number of failed /health checks.",
            ),
            checks: counters(
                registry,
                "etcd_server_healthchecks_total",
                "Total number of /livez and /readyz checks, by result.",
                &["type", "name", "status"],
            ),
            last: gauges(
                registry,
                "etcd_server_healthcheck",
                "Result of the last /livez or /readyz check: 1 for success, 0 for failure.",
                &["type", "name"],
            ),
        }
    }

    pub(crate) fn record_check(&self, probe: &str, name: &str, ok: bool) {
        let value = f64::from(u8::from(ok));
        self.last.with_label_values(&[probe, name]).set(value);
        let status = if ok { "success" } else { "error" };
        self.checks.with_label_values(&[probe, name, status]).inc();
    }
}

/// Scrapes of `/metrics`.
pub(crate) struct ScrapeMetrics {
    done: IntCounterVec,
    pub(crate) in_flight: IntGauge,
}

impl ScrapeMetrics {
    fn new(registry: &Registry) -> Self {
        let done = counters(
            registry,
            "promhttp_metric_handler_requests_total",
            "Total number of scrapes, by HTTP status code.",
            &["code"],
        );
        for code in ["200", "500", "503"] {
            done.with_label_values(&[code]).inc_by(0);
        }

        let in_flight = gauge(
            registry,
            "promhttp_metric_handler_requests_in_flight",
            "Current number of scrapes being served.",
        );
        Self { done, in_flight }
    }

    pub(crate) fn done(&self, code: &str) {
        self.done.with_label_values(&[code]).inc();
    }
}

/// Maximum number of client versions with a series of their own. The label comes from the client, so it must be
/// bounded.
const CLIENT_VERSIONS_MAX: usize = 32;

/// Requests by client version.
pub(crate) struct ClientVersions {
    family: PerThread,
    known: RefCell<Vec<ClientVersion>>,
}

struct ClientVersion {
    version: String,
    unary: LazyCounter,
    stream: LazyCounter,
}

impl ClientVersions {
    pub(crate) fn new(server: &ServerMetrics) -> Self {
        Self {
            family: server.client_requests.clone(),
            known: RefCell::default(),
        }
    }

    /// Counts a request of a client with this version.
    pub(crate) fn count(&self, version: &str, stream: bool) {
        let mut known = self.known.borrow_mut();
        let version = if version.len() > 64 { "other" } else { version };
        let index = match known.iter().position(|entry| entry.version == version) {
            Some(index) => index,
            None => self.add(&mut known, version),
        };
        if let Some(entry) = known.get(index) {
            let counter = if stream { &entry.stream } else { &entry.unary };
            counter.increment(1);
        }
    }

    fn add(&self, known: &mut Vec<ClientVersion>, version: &str) -> usize {
        let version = if known.len() < CLIENT_VERSIONS_MAX {
            version
        } else {
            "other"
        };
        if let Some(index) = known.iter().position(|entry| entry.version == version) {
            return index;
        }

        let counter = |kind| {
            let labels = [Cow::Borrowed(kind), Cow::Owned(version.to_owned())];
            self.family.counter(labels)
        };
        let entry = ClientVersion {
            version: version.to_owned(),
            unary: counter("unary"),
            stream: counter("stream"),
        };
        known.push(entry);
        known.len() - 1
    }
}

#[cfg(test)]
mod tests {
    use kvorum_proto::METHODS;

    use super::*;

    fn method(service: &str, name: &str) -> &'static Method {
        METHODS
            .iter()
            .find(|method| (method.service, method.name) == (service, name))
            .expect("listed")
    }

    fn has_line(text: &str, line: &str) -> bool {
        text.lines().any(|found| found == line)
    }

    fn text(registry: &Registry) -> String {
        let encoded = prometheus::TextEncoder::new().encode_to_string(&registry.gather());
        encoded.expect("valid families")
    }

    #[test]
    fn series_match_etcd() {
        let registry = Registry::new();
        let server = ServerMetrics::new(&registry, true);
        let watch = MethodMetrics::new(
            &server,
            method("etcdserverpb.Watch", "Watch"),
            &Arc::default(),
        );
        watch.started.increment(1);
        drop(CallRecord::new(&Rc::new(watch)));
        ByteMetrics::new(&server, Arc::default()).count_sent(7);

        let text = text(&registry);
        let labels =
            "grpc_method=\"Watch\",grpc_service=\"etcdserverpb.Watch\",grpc_type=\"bidi_stream\"";
        for line in [
            &format!("grpc_server_handled_total{{grpc_code=\"Canceled\",{labels}}} 1"),
            &format!("grpc_server_handled_total{{grpc_code=\"OK\",{labels}}} 0"),
            &format!("grpc_server_started_total{{{labels}}} 2"),
            &format!("grpc_server_handling_seconds_bucket{{{labels},le=\"0.005\"}} 1"),
            &format!("grpc_server_handling_seconds_bucket{{{labels},le=\"+Inf\"}} 1"),
            "# TYPE grpc_server_handled_total counter",
            "etcd_network_client_grpc_sent_bytes_total 7",
            "etcd_network_client_grpc_received_bytes_total 0",
        ] {
            assert!(has_line(&text, line), "{line}\nnot in\n{text}");
        }
    }

    #[test]
    fn lock_series_are_created_on_first_call() {
        let registry = Registry::new();
        let server = ServerMetrics::new(&registry, false);
        let lock = MethodMetrics::new(&server, method("v3lockpb.Lock", "Lock"), &Arc::default());
        let text = || text(&registry);
        assert!(!text().contains("v3lockpb"), "{}", text());
        CallRecord::new(&Rc::new(lock)).code = Code::Ok;
        assert_eq!(text().matches("v3lockpb").count(), 2, "{}", text());
        assert!(!text().contains("handling_seconds"));
    }

    #[test]
    fn client_versions_are_bounded() {
        let registry = Registry::new();
        let versions = ClientVersions::new(&ServerMetrics::new(&registry, false));
        for version in 0..1000 {
            versions.count(&version.to_string(), version % 2 == 0);
        }

        versions.count(&"x".repeat(1000), false);
        let text = text(&registry);
        let series = text
            .lines()
            .filter(|line| line.contains("client_requests_total{"))
            .count();
        assert!(series <= CLIENT_VERSIONS_MAX + 2, "{series}");

        let other = "client_api_version=\"other\",type=\"stream\"} 484";
        assert!(text.contains(other), "{text}");
    }
}
