//! HTTP endpoints, TLS and plain connections on one port, and clients that send nothing.

use std::{
    io::{self, Read},
    net::SocketAddr,
    sync::Arc,
};

use kvorum_proto::etcdserverpb::RangeResponse;
use kvorum_v3rpc::{ListenerScope, SERVER_VERSION};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, ServerName},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::{
    client::Client,
    test_server::{TestServer, TestServerOptions, start_server},
    unary::{RANGE, get},
};

/// Sends an HTTP/1 request. Returns the whole response as text.
async fn http1(server: &TestServer, request: &str) -> String {
    String::from_utf8(http1_bytes(server, request, "").await).expect("text")
}

/// Sends an HTTP/1 request with additional headers. Returns the whole response as bytes.
async fn http1_bytes(server: &TestServer, request: &str, headers: &str) -> Vec<u8> {
    let mut socket = TcpStream::connect(server.address).await.expect("listening");
    let request = format!("{request} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{headers}\r\n");
    socket.write_all(request.as_bytes()).await.expect("open");
    let mut response = Vec::new();
    socket.read_to_end(&mut response).await.expect("a response");
    response
}

async fn tls(server: &TestServer, protocol: &[u8]) -> io::Result<TlsStream<TcpStream>> {
    let certificate = server.certificate.clone().expect("TLS is on");
    connect_tls(server.address, certificate, protocol).await
}

/// Connects by TLS to a server with this certificate.
pub(crate) async fn connect_tls(
    address: SocketAddr,
    certificate: CertificateDer<'static>,
    protocol: &[u8],
) -> io::Result<TlsStream<TcpStream>> {
    let mut roots = RootCertStore::empty();
    roots.add(certificate).expect("a certificate");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![protocol.to_vec()];

    let name = ServerName::try_from("localhost").expect("a name");
    let socket = TcpStream::connect(address).await?;
    TlsConnector::from(Arc::new(config))
        .connect(name, socket)
        .await
}

#[tokio::test]
async fn serves_endpoints_over_http1_and_http2() {
    let server = start_server().await;
    let client = Client::connect(&server).await;
    let version =
        format!(r#"{{"etcdserver":"{SERVER_VERSION}","etcdcluster":"3.6.0","storage":"3.6.0"}}"#);
    let verbose = "[+]data_corruption ok\n[+]serializable_read ok\n\
                   [+]linearizable_read ok\n[+]non_learner ok\nok\n";

    for (path, status, body) in [
        ("/health", 200, r#"{"health":"true","reason":""}"#),
        (
            "/health?serializable=true&exclude=NOSPACE",
            200,
            r#"{"health":"true","reason":""}"#,
        ),
        ("/livez", 200, "ok\n"),
        ("/readyz", 200, "ok\n"),
        ("/readyz?verbose", 200, verbose),
        (
            "/readyz/serializable_read?verbose",
            200,
            "[+]serializable_read ok\nok\n",
        ),
        ("/version", 200, &version),
        (
            "/v3/kv/range",
            501,
            r#"{"code":12,"message":"Method Not Allowed"}"#,
        ),
        ("/", 404, "404 page not found\n"),
    ] {
        assert_eq!(client.get(path).await, (status, body.to_owned()), "{path}");
        let response = http1(&server, &format!("GET {path}")).await;
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status} ")),
            "{path}: {response}"
        );

        assert!(
            response.ends_with(&format!("\r\n\r\n{body}")),
            "{path}: {response}"
        );
    }

    for path in [
        "/version",
        "/health",
        "/livez",
        "/readyz/non_learner",
        "/debug/vars",
    ] {
        let response = http1(&server, &format!("POST {path}")).await;
        assert!(response.starts_with("HTTP/1.1 405 "), "{response}");
        assert!(response.contains("\r\nAllow: GET\r\n"), "{response}");
    }
}

#[tokio::test]
async fn serves_plain_and_compressed_metrics() {
    let server = start_server().await;
    let client = Client::connect(&server).await;
    for _ in 0..3 {
        client
            .unary::<RangeResponse>(RANGE, &get("k"))
            .await
            .expect("a response");
    }

    let (status, text) = client.get("/metrics").await;
    assert_eq!(status, 200);
    for line in [
        "# TYPE etcd_disk_wal_fsync_duration_seconds histogram",
        "etcd_mvcc_range_total 3",
        "grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Range\",\
         grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} 3",
        "etcd_server_has_leader 1",
        "promhttp_metric_handler_requests_in_flight 1",
        "promhttp_metric_handler_requests_total{code=\"200\"} 0",
        "# TYPE process_cpu_seconds_total counter",
    ] {
        assert!(text.lines().any(|found| found == line), "{line}\n{text}");
    }

    // Any method works, as with Prometheus' library.
    let response = http1(&server, "POST /metrics").await;
    let kind = "Content-Type: text/plain; version=0.0.4; charset=utf-8; escaping=underscores\r\n";
    assert!(
        response.starts_with("HTTP/1.1 200 ") && response.contains(kind),
        "{response}"
    );

    let bytes = http1_bytes(
        &server,
        "GET /metrics",
        "accept-encoding: deflate, gzip;q=0.5\r\n",
    )
    .await;
    let end = bytes
        .windows(4)
        .position(|window| window == b"\r\n\r\n")
        .expect("a head");
    let (head, body) = bytes.split_at(end + 4);
    let head = String::from_utf8_lossy(head);
    assert!(head.contains("Content-Encoding: gzip\r\n"), "{head}");

    let mut decompressed = String::new();
    flate2::read::GzDecoder::new(body)
        .read_to_string(&mut decompressed)
        .expect("gzip of text");
    let line = "promhttp_metric_handler_requests_total{code=\"200\"} 2\n";
    assert!(decompressed.contains(line), "{decompressed}");
}

#[tokio::test]
async fn serves_debug_vars() {
    let server = start_server().await;
    let response = http1(&server, "GET /debug/vars").await;
    let kind = "Content-Type: application/json; charset=utf-8\r\n";
    assert!(response.contains(kind), "{response}");

    for part in [
        "{\n\"cmdline\": [\"",
        "\"file_descriptor_limit\": ",
        "\"memstats\": {\"Sys\":",
        "\"raft.status\": {\"id\":\"",
        "\"raftState\":\"StateLeader\"",
    ] {
        assert!(response.contains(part), "{part}: {response}");
    }
}

#[tokio::test]
async fn metrics_listener_serves_only_metrics_and_probes() {
    let server = TestServer::start(TestServerOptions {
        scope: ListenerScope::Metrics,
        ..TestServerOptions::default()
    })
    .await;
    let client = Client::connect(&server).await;
    for path in ["/metrics", "/health", "/livez", "/readyz/data_corruption"] {
        assert_eq!(client.get(path).await.0, 200, "{path}");
    }

    // The listener is on loopback.
    assert_eq!(client.get("/debug/vars").await.0, 200);
    for path in ["/version", RANGE, "/v3/kv/range", "/"] {
        let (status, body) = client.get(path).await;
        assert_eq!(
            (status, body.as_str()),
            (404, "404 page not found\n"),
            "{path}"
        );
    }
}

#[tokio::test]
async fn http_listener_serves_no_grpc() {
    let server = TestServer::start(TestServerOptions {
        scope: ListenerScope::Http,
        ..TestServerOptions::default()
    })
    .await;
    let client = Client::connect(&server).await;
    assert_eq!(client.get("/livez").await.0, 200);
    assert_eq!(client.get(RANGE).await.0, 404);
}

#[tokio::test]
async fn tls_and_plaintext_share_listener() {
    let server = TestServer::start(TestServerOptions {
        tls: true,
        ..TestServerOptions::default()
    })
    .await;
    let plain = Client::connect(&server).await;
    plain
        .unary::<RangeResponse>(RANGE, &get("k"))
        .await
        .expect("plain");

    let socket = tls(&server, b"h2").await.expect("a handshake");
    assert_eq!(socket.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
    let secure = Client::from_socket(socket).await;
    secure
        .unary::<RangeResponse>(RANGE, &get("k"))
        .await
        .expect("over TLS");

    let mut socket = tls(&server, b"http/1.1").await.expect("a handshake");
    let request = b"GET /livez HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
    socket.write_all(request).await.expect("open");
    let mut response = String::new();
    socket.read_to_string(&mut response).await.expect("text");
    assert!(response.ends_with("ok\n"), "{response}");
}

#[tokio::test]
async fn resets_connection_with_wrong_transport() {
    let only_tls = TestServer::start(TestServerOptions {
        tls: true,
        plain: false,
        ..TestServerOptions::default()
    })
    .await;
    tls(&only_tls, b"h2").await.expect("a handshake");

    let only_plain = start_server().await;
    for (server, first) in [
        (&only_tls, &b"PRI * HTTP"[..]),
        (&only_plain, b"\x16\x03\x01"),
    ] {
        let mut socket = TcpStream::connect(server.address).await.expect("listening");
        socket.write_all(first).await.expect("open");
        let error = socket.read(&mut [0]).await.expect_err("reset");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
    }
}

#[tokio::test]
async fn probe_passes_while_idle_connections_fill_the_pool() {
    let options = TestServerOptions {
        pool_bytes: 2 << 20,
        ..Default::default()
    };
    let server = TestServer::start(options).await;
    let mut idle = Vec::new();

    for _ in 0..60 {
        let client = Client::connect(&server).await;
        assert_eq!(client.get("/livez").await.0, 200);
        idle.push(client);
    }

    assert!(server.handle().memory().usage().standing_bytes < 1 << 20);
}
