//! Member with a client listener, in its own temporary directory.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use kvorum_member::{AuthInfo, Member, MemberHandle, MemberOptions};
use kvorum_peer::{PeerOptions, Peers};
use kvorum_proto::etcdserverpb::RangeRequest;
use kvorum_proto::mvccpb::KeyValue;
use kvorum_test_support::TempDir;
use kvorum_v3rpc::{ClientServer, Listener, ListenerScope, ServerOptions};
use prost::Message;
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use tokio::sync::watch;

/// Options of the listener that tests change.
pub(crate) struct TestServerOptions {
    pub(crate) tls: bool,
    pub(crate) plain: bool,
    pub(crate) scope: ListenerScope,
    pub(crate) header_timeout: Duration,
    pub(crate) handshake_timeout: Duration,
    pub(crate) drain_timeout: Duration,
    /// Interval of the server's pings, and time for the response.
    pub(crate) keepalive: Duration,
    /// Size of the memory pool.
    pub(crate) pool_bytes: usize,
    /// Memory for each kind of buffers outside the pool.
    pub(crate) buffer_bytes: usize,
}

impl Default for TestServerOptions {
    fn default() -> Self {
        Self {
            tls: false,
            plain: true,
            scope: ListenerScope::Client,
            header_timeout: Duration::from_secs(10),
            handshake_timeout: Duration::from_secs(10),
            // Dropping the server blocks the test's clients, so they never acknowledge the stop.
            drain_timeout: Duration::from_millis(100),
            keepalive: Duration::from_secs(3600),
            pool_bytes: 256 << 20,
            buffer_bytes: 32 << 20,
        }
    }
}

/// Generates a certificate for `localhost` and a TLS configuration with it.
pub(crate) fn self_signed() -> (CertificateDer<'static>, Arc<ServerConfig>) {
    let generated =
        rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let key = PrivatePkcs8KeyDer::from(generated.signing_key.serialize_der());
    let certificate = generated.cert.der().clone();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(vec![certificate.clone()], key.into())
        .expect("a usable pair");
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    (certificate, Arc::new(config))
}

/// Running server. Stops on drop.
pub(crate) struct TestServer {
    pub(crate) address: SocketAddr,
    /// The server certificate, if TLS is enabled.
    pub(crate) certificate: Option<CertificateDer<'static>>,
    listener: Option<ClientServer>,
    member: Option<Member>,
    _directory: TempDir,
}

/// Starts a member with a plain listener and waits until it is ready.
pub(crate) async fn start_server() -> TestServer {
    TestServer::start(TestServerOptions::default()).await
}

/// Like [`start_server`], for a test of what a stop waits for.
pub(crate) async fn start_with_long_drain() -> TestServer {
    TestServer::start(TestServerOptions {
        drain_timeout: Duration::from_secs(3600),
        ..TestServerOptions::default()
    })
    .await
}

impl TestServer {
    pub(crate) async fn start(test_options: TestServerOptions) -> Self {
        let directory = TempDir::new();
        let options = MemberOptions {
            data_dir: directory.path().to_owned(),
            log_segment_bytes: 1 << 20,
            pool_bytes: test_options.pool_bytes,
            buffer_bytes: test_options.buffer_bytes,
            ..Default::default()
        };

        let peers = Peers::start(PeerOptions::default()).expect("a thread");
        let member = Member::start(options, peers).expect("a member starts in an empty directory");
        let socket = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = socket.local_addr().expect("bound");
        let mut certificate = None;
        let tls = test_options.tls.then(|| {
            let (generated, config) = self_signed();
            certificate = Some(generated);
            watch::Sender::new(config).subscribe()
        });

        let listener = Listener {
            socket,
            tls,
            allow_plaintext: test_options.plain,
            scope: test_options.scope,
        };

        let options = ServerOptions {
            header_timeout: test_options.header_timeout,
            handshake_timeout: test_options.handshake_timeout,
            drain_timeout: test_options.drain_timeout,
            max_request_bytes: 64 * 1024,
            keepalive_interval: test_options.keepalive,
            keepalive_timeout: test_options.keepalive,
            ..ServerOptions::default()
        };

        let handles = (0..2).map(|_| member.handle().expect("a port")).collect();
        let listener = ClientServer::start(vec![listener], handles, options).expect("threads");
        member.ready().await;
        Self {
            address,
            certificate,
            listener: Some(listener),
            member: Some(member),
            _directory: directory,
        }
    }

    pub(crate) fn handle(&self) -> MemberHandle {
        let member = self.member.as_ref().expect("runs until the drop");
        member.handle().expect("a port")
    }

    /// Reads the keys of an interval directly from the member.
    pub(crate) async fn range(&self, key: &'static str, range_end: &'static str) -> Vec<String> {
        let request = RangeRequest {
            key: key.into(),
            range_end: range_end.into(),
            ..Default::default()
        };
        let reply = self.handle().range(&AuthInfo::internal(), request).await;
        let pairs = reply.expect("readable").kvs.into_iter();
        pairs
            .map(|pair| {
                let pair = KeyValue::decode(pair).expect("encoded by the member");
                String::from_utf8(pair.key.to_vec()).expect("text")
            })
            .collect()
    }

    /// Stops the listener but not the member.
    pub(crate) fn stop_listener(&mut self) {
        let listener = self.listener.take().expect("stopped once");
        listener.stop();
        listener.join();
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        if let Some(listener) = self.listener.take() {
            listener.stop();
            listener.join();
        }
        if let Some(member) = self.member.take() {
            member.stop();
        }
    }
}
