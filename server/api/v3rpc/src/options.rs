//! Options of the listeners.

use std::fmt::Debug;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use futures_util::future::BoxFuture;
use kvorum_member::AdminError;
use kvorum_trust::ClientCertAuthenticator;
use rustls::ServerConfig;
use tokio::runtime::Handle;
use tokio::sync::{SetOnce, watch};

/// Number of bytes by which a message may exceed the request limit. Requests in this range are rejected with etcd's
/// error text, larger ones with gRPC's.
const MESSAGE_OVERHEAD_BYTES: usize = 512 * 1024;

/// Limits and timeouts, the same for all listeners.
#[derive(Clone, Debug)]
pub struct ServerOptions {
    /// Largest encoded request (`--max-request-bytes`).
    pub max_request_bytes: usize,
    /// Open calls per connection (`--max-concurrent-streams`).
    pub max_concurrent_streams: u32,
    /// Concurrent calls of one client, by certificate or address (`--max-client-requests`). Further ones wait.
    /// Streams and blocking calls count only while they are active.
    pub client_requests_max: usize,
    /// Open streams and blocking calls of one client, over all its connections (`--max-client-streams`).
    pub client_streams_max: usize,
    /// Open connections on all listeners together; further ones wait in the backlog. One address may have three
    /// quarters of them. Unauthenticated connections are closed to make room.
    pub connections_max: usize,
    /// Time from accepting a connection to the end of the TLS handshake.
    pub handshake_timeout: Duration,
    /// Time from the handshake to the first protocol bytes, and for the headers of a request to the console or the metrics.
    pub header_timeout: Duration,
    /// Access policy for HTTP on client listeners, and the switch for the JSON gateway.
    pub access: Access,
    /// Use the common name of another CA's verified certificate as user name (`--client-cert-auth`). A certificate of the
    /// cluster CA always identifies its user.
    pub certificate_users: bool,
    /// Verifies client certificates of the cluster CA while their connections are open. `None` if an external CA signs
    /// them.
    pub client_authenticator: Option<ClientCertAuthenticator>,
    /// Time that running calls may take after the listener has stopped.
    pub drain_timeout: Duration,
    /// Interval of the leader check. Streams with `hasleader` end after three checks without a leader.
    pub election_timeout: Duration,
    /// Duration from which unary calls are logged as slow (`--warning-unary-request-duration`).
    pub slow_request: Duration,
    /// Interval of the server's HTTP/2 pings.
    pub keepalive_interval: Duration,
    /// Timeout for the response to a ping.
    pub keepalive_timeout: Duration,
    /// Measure the duration of calls (`--metrics=extensive`).
    pub extensive_metrics: bool,
    /// Record traces with the global tracer of OpenTelemetry.
    pub sends_traces: bool,
    /// Non-blocking Unix socket on which root and the member's user are served as administrators, without TLS.
    pub local_socket: Option<Arc<std::os::unix::net::UnixListener>>,
    /// Serves `/admin/` to administrators.
    pub admin_api: Option<AdminApi>,
}

/// The admin API behind the client listeners.
#[derive(Clone, Debug)]
pub struct AdminApi {
    /// Handles the requests of administrators, each of which has a [`kvorum_member::Administrator`] and a
    /// [`kvorum_member::ConnectionInfo`] in its extensions. Requests wait until it is set.
    pub router: Arc<SetOnce<Router>>,
    /// Paths that also admit other users. Their requests have a [`kvorum_member::VerifiedUser`] instead.
    pub user_paths: Vec<&'static str>,
    /// Like `user_paths`, for observers.
    pub observer_paths: Vec<&'static str>,
    /// Like `user_paths`, for declared users.
    pub declared_user_paths: Vec<&'static str>,
    /// Runtime on which the router runs.
    pub runtime: Handle,
    /// Takes part in the calls of etcd's Auth service, which wait until it is set.
    pub accounts: Arc<SetOnce<Box<dyn AccountRules>>>,
}

/// Future of a method of [`AccountRules`].
pub type AccountFuture<'a, T> = BoxFuture<'a, Result<T, AdminError>>;

/// What the control plane adds to etcd's changes of users. Before each call, the member has caught up with the cluster, and
/// has checked that the client is an administrator.
pub trait AccountRules: Debug + Send + Sync {
    /// Ends all access under a name. Returns `false` if the user is left to etcd's deletion.
    fn delete_user<'a>(&'a self, name: &'a str) -> AccountFuture<'a, bool>;

    /// Fails if authentication must stay enabled.
    fn check_auth_disable(&self) -> AccountFuture<'_, ()>;
}

impl Default for ServerOptions {
    /// etcd's defaults.
    fn default() -> Self {
        Self {
            max_request_bytes: 1_572_864,
            max_concurrent_streams: u32::MAX,
            client_requests_max: 1024,
            client_streams_max: 65_536,
            connections_max: usize::MAX,
            handshake_timeout: Duration::from_secs(10),
            header_timeout: Duration::from_secs(10),
            access: Access::default(),
            // Has no effect on listeners that request no certificates.
            certificate_users: true,
            client_authenticator: None,
            drain_timeout: Duration::from_secs(7),
            election_timeout: Duration::from_secs(1),
            slow_request: Duration::from_millis(300),
            keepalive_interval: Duration::from_secs(2 * 60 * 60),
            keepalive_timeout: Duration::from_secs(20),
            extensive_metrics: false,
            sends_traces: false,
            local_socket: None,
            admin_api: None,
        }
    }
}

impl ServerOptions {
    /// Returns the maximum size of a received gRPC message, which is also the size from which watch responses are
    /// split.
    #[must_use]
    pub const fn message_bytes_max(&self) -> usize {
        self.max_request_bytes
            .saturating_add(MESSAGE_OVERHEAD_BYTES)
    }
}

/// TLS configuration of a listener, with its ALPN protocols. It is read for each connection, so that certificates can
/// change while the listener runs.
pub type ListenerTls = watch::Receiver<Arc<ServerConfig>>;

/// Bound socket with its configuration.
#[derive(Debug)]
pub struct Listener {
    /// Listening socket.
    pub socket: TcpListener,
    /// TLS configuration, if there are certificates.
    pub tls: Option<ListenerTls>,
    /// Serve connections without TLS. Together with `tls`, the first byte of a connection decides.
    pub allow_plaintext: bool,
    /// Services on this socket.
    pub scope: ListenerScope,
}

/// Services of a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenerScope {
    /// gRPC and the HTTP endpoints.
    Client,
    /// The HTTP endpoints only (`--listen-client-http-urls`).
    Http,
    /// Metrics and health only (`--listen-metrics-urls`).
    Metrics,
    /// The console, served by [`crate::serve_router`].
    Console,
}

/// Configuration of a listener.
pub(crate) struct ListenerConfig {
    pub(crate) tls: Option<ListenerTls>,
    pub(crate) allow_plaintext: bool,
    pub(crate) scope: ListenerScope,
    /// True if the listener is bound to a loopback address.
    pub(crate) is_loopback: bool,
}

/// Wildcard for "any".
pub(crate) const ANY: &str = "*";
/// Entry of the origins with which plaintext requests of pages from all unlisted origins are rejected.
pub const SAME_ORIGIN: &str = "same-origin";

/// Access policy of the client listeners for HTTP, and the switch for the JSON gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Access {
    /// Serve `/v3/` (`--enable-grpc-gateway`).
    pub gateway: bool,
    /// Allowed CORS origins (`--cors`); `*` or empty allows all.
    pub origins: Vec<String>,
    /// Allowed host names on connections without TLS (`--host-whitelist`); `*` or empty allows all.
    pub hosts: Vec<String>,
}

impl Default for Access {
    fn default() -> Self {
        Self {
            gateway: true,
            origins: vec![ANY.to_owned()],
            hosts: vec![ANY.to_owned()],
        }
    }
}
