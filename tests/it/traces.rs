//! Request traces, as received by an OpenTelemetry collector.

use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::trace::v1::Span;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use crate::support::compare::put;

struct Collector(mpsc::UnboundedSender<Span>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let resources = request.into_inner().resource_spans.into_iter();
        let scopes = resources.flat_map(|resource| resource.scope_spans);
        for span in scopes.flat_map(|scope| scope.spans) {
            self.0.send(span).expect("the test listens");
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn spans_join_client_trace() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("bound").port();
    let (sender, mut spans) = mpsc::unbounded_channel();
    let service = TraceServiceServer::new(Collector(sender));
    let server = tonic::transport::Server::builder().add_service(service);
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));

    let dir = TestDir::new("traces");
    let mut member = Member::plain(&dir)
        .flag(format!("--tracing-endpoint=http://127.0.0.1:{port}"))
        .started();
    let rpc = member.rpc().await;
    rpc.call(put("untraced", "1")).await.expect("put");

    let mut metadata = MetadataMap::new();
    let parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    metadata.insert("traceparent", parent.parse().expect("ASCII"));
    rpc.with(&metadata, put("traced", "1")).await.expect("put");

    // Pending spans are flushed at shutdown.
    member.terminate();
    let span = spans.recv().await.expect("a span");
    assert_eq!(span.name, "etcdserverpb.KV/Put");
    assert_eq!(span.trace_id[..2], [0x0a, 0xf7]);
    assert_eq!(span.parent_span_id[..2], [0xb7, 0xad]);
    assert!(span.end_time_unix_nano > span.start_time_unix_nano);
    assert!(spans.try_recv().is_err(), "the untraced request has a span");
}
