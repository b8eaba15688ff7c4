//! gRPC client for the few methods that the benchmark calls.
//!
//! It runs tonic directly on one HTTP/2 connection. tonic's `Channel` would add a queue to every call, and would hide a
//! lost connection by reconnecting.

use std::{
    net::SocketAddr,
    sync::Arc,
    task::{Context, Poll},
};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use http::{Uri, uri::PathAndQuery};
use hyper::{body::Incoming, client::conn::http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use kvorum_proto::{authpb, etcdserverpb as pb};
use prost::Message;
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_stream::{Stream, StreamExt as _};
use tonic::{
    Request, Streaming,
    body::Body,
    client::Grpc,
    codegen::{BoxFuture, Service},
};
use tonic_prost::ProstCodec;

/// Receive windows, large enough that flow control never limits the server.
const STREAM_WINDOW_BYTES: u32 = 16 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 256 << 20;

/// Address and TLS configuration of a connection.
#[derive(Clone, Debug)]
pub(crate) struct ConnectOptions {
    pub(crate) address: SocketAddr,
    /// `None` for plaintext.
    pub(crate) tls: Option<Arc<ClientConfig>>,
}

impl ConnectOptions {
    pub(crate) fn plain(address: SocketAddr) -> Self {
        Self { address, tls: None }
    }
}

/// Client of one connection. Clones share the connection.
#[derive(Clone)]
pub(crate) struct Client(Grpc<Connection>);

impl Client {
    /// Connects, and spawns the task that drives the connection on the current runtime.
    pub(crate) async fn connect(endpoint: &ConnectOptions) -> Result<Self> {
        let address = endpoint.address;
        let socket = TcpStream::connect(address)
            .await
            .with_context(|| format!("failed to connect to {address}"))?;
        socket.set_nodelay(true)?;

        let (scheme, connection) = match &endpoint.tls {
            Some(config) => {
                let stream = start_tls(socket, config.clone()).await?;
                ("https", Connection::handshake(stream).await?)
            }
            None => ("http", Connection::handshake(socket).await?),
        };

        let origin: Uri = format!("{scheme}://{address}").parse()?;
        let grpc = Grpc::with_origin(connection, origin);
        Ok(Self(grpc.max_decoding_message_size(usize::MAX)))
    }

    /// Fails if the connection was lost.
    pub(crate) async fn ensure_connected(&mut self) -> Result<()> {
        self.0.ready().await.context("connection lost")
    }

    pub(crate) async fn put(&mut self, request: pb::PutRequest) -> Result<pb::PutResponse> {
        self.unary("/etcdserverpb.KV/Put", request).await
    }

    pub(crate) async fn range(&mut self, request: pb::RangeRequest) -> Result<pb::RangeResponse> {
        self.unary("/etcdserverpb.KV/Range", request).await
    }

    /// Reads a range through `RangeStream`, and returns the number of pairs.
    pub(crate) async fn stream_range(&mut self, request: pb::RangeRequest) -> Result<usize> {
        let request = tokio_stream::once(request);
        let mut chunks = self
            .streaming("/etcdserverpb.KV/RangeStream", request)
            .await?;
        let mut pairs = 0;
        while let Some(pb::RangeStreamResponse { range_response }) = chunks.message().await? {
            pairs += range_response.map_or(0, |chunk| chunk.kvs.len());
        }
        Ok(pairs)
    }

    pub(crate) async fn delete_range(
        &mut self,
        request: pb::DeleteRangeRequest,
    ) -> Result<pb::DeleteRangeResponse> {
        self.unary("/etcdserverpb.KV/DeleteRange", request).await
    }

    pub(crate) async fn txn(&mut self, request: pb::TxnRequest) -> Result<pb::TxnResponse> {
        self.unary("/etcdserverpb.KV/Txn", request).await
    }

    pub(crate) async fn compact(&mut self, revision: i64) -> Result<pb::CompactionResponse> {
        let request = pb::CompactionRequest {
            revision,
            physical: true,
        };
        self.unary("/etcdserverpb.KV/Compact", request).await
    }

    pub(crate) async fn snapshot(&mut self) -> Result<Streaming<pb::SnapshotResponse>> {
        let request = tokio_stream::once(pb::SnapshotRequest {});
        self.streaming("/etcdserverpb.Maintenance/Snapshot", request)
            .await
    }

    pub(crate) async fn status(&mut self) -> Result<pb::StatusResponse> {
        self.unary("/etcdserverpb.Maintenance/Status", pb::StatusRequest {})
            .await
    }

    pub(crate) async fn lease_grant(&mut self, ttl: i64) -> Result<pb::LeaseGrantResponse> {
        let request = pb::LeaseGrantRequest { ttl, id: 0 };
        self.unary("/etcdserverpb.Lease/LeaseGrant", request).await
    }

    pub(crate) async fn lease_revoke(&mut self, id: i64) -> Result<pb::LeaseRevokeResponse> {
        let request = pb::LeaseRevokeRequest { id };
        self.unary("/etcdserverpb.Lease/LeaseRevoke", request).await
    }

    pub(crate) async fn lease_keep_alive(
        &mut self,
        requests: impl Stream<Item = pb::LeaseKeepAliveRequest> + Send + 'static,
    ) -> Result<Streaming<pb::LeaseKeepAliveResponse>> {
        self.streaming("/etcdserverpb.Lease/LeaseKeepAlive", requests)
            .await
    }

    pub(crate) async fn watch(
        &mut self,
        requests: impl Stream<Item = pb::WatchRequest> + Send + 'static,
    ) -> Result<Streaming<pb::WatchResponse>> {
        self.streaming("/etcdserverpb.Watch/Watch", requests).await
    }

    /// Creates one watcher, and returns the responses after its confirmation.
    pub(crate) async fn watch_one(
        &mut self,
        request: pb::WatchRequest,
    ) -> Result<Streaming<pb::WatchResponse>> {
        let requests = tokio_stream::once(request).chain(tokio_stream::pending());
        let mut responses = self.watch(requests).await?;
        let created = responses.message().await?.filter(|first| !first.canceled);
        created.context("the watch was rejected")?;
        Ok(responses)
    }

    /// Enables etcd's authentication, with one user who may read and write the keys from `key` to `range_end`.
    pub(crate) async fn enable_auth(
        &mut self,
        user: &str,
        key: Bytes,
        range_end: Bytes,
    ) -> Result<()> {
        for name in ["root", user] {
            let added = pb::AuthUserAddRequest {
                name: name.into(),
                password: "unused".into(),
                ..Default::default()
            };
            self.auth("UserAdd", added).await?;
            self.auth("RoleAdd", pb::AuthRoleAddRequest { name: name.into() })
                .await?;
            let (user, role) = (name.into(), name.into());
            self.auth("UserGrantRole", pb::AuthUserGrantRoleRequest { user, role })
                .await?;
        }

        let perm = Some(authpb::Permission {
            perm_type: authpb::permission::Type::Readwrite.into(),
            key,
            range_end,
        });
        let granted = pb::AuthRoleGrantPermissionRequest {
            name: user.into(),
            perm,
        };
        self.auth("RoleGrantPermission", granted).await?;
        self.auth("AuthEnable", pb::AuthEnableRequest {}).await
    }

    /// Calls a method of the `Auth` service, and ignores the content of its response.
    pub(crate) async fn auth(
        &mut self,
        method: &str,
        request: impl Message + 'static,
    ) -> Result<()> {
        self.ensure_connected().await?;
        let path = format!("/etcdserverpb.Auth/{method}").parse()?;
        let codec = ProstCodec::<_, ()>::default();
        self.0.unary(Request::new(request), path, codec).await?;
        Ok(())
    }

    pub(crate) async fn learner_add(&mut self, url: &str) -> Result<pb::MemberAddResponse> {
        let request = pb::MemberAddRequest {
            peer_urls: vec![url.to_owned()],
            is_learner: true,
        };
        self.unary("/etcdserverpb.Cluster/MemberAdd", request).await
    }

    pub(crate) async fn member_promote(&mut self, id: u64) -> Result<pb::MemberPromoteResponse> {
        let request = pb::MemberPromoteRequest { id };
        self.unary("/etcdserverpb.Cluster/MemberPromote", request)
            .await
    }

    pub(crate) async fn member_remove(&mut self, id: u64) -> Result<pb::MemberRemoveResponse> {
        let request = pb::MemberRemoveRequest { id };
        self.unary("/etcdserverpb.Cluster/MemberRemove", request)
            .await
    }

    async fn unary<Req, Resp>(&mut self, path: &'static str, request: Req) -> Result<Resp>
    where
        Req: Message + 'static,
        Resp: Message + Default + 'static,
    {
        self.ensure_connected().await?;

        let path = PathAndQuery::from_static(path);
        let call = self
            .0
            .unary(Request::new(request), path, ProstCodec::default());
        Ok(call.await?.into_inner())
    }

    async fn streaming<Req, Resp>(
        &mut self,
        path: &'static str,
        requests: impl Stream<Item = Req> + Send + 'static,
    ) -> Result<Streaming<Resp>>
    where
        Req: Message + 'static,
        Resp: Message + Default + 'static,
    {
        self.ensure_connected().await?;

        let path = PathAndQuery::from_static(path);
        let call = self
            .0
            .streaming(Request::new(requests), path, ProstCodec::default());
        Ok(call.await?.into_inner())
    }
}

pub(crate) async fn start_tls(
    socket: TcpStream,
    config: Arc<ClientConfig>,
) -> Result<TlsStream<TcpStream>> {
    let name = ServerName::from(socket.peer_addr()?.ip());
    let handshake = TlsConnector::from(config).connect(name, socket);
    handshake.await.context("TLS handshake failed")
}

/// HTTP/2 connection as the service that tonic expects.
#[derive(Clone)]
struct Connection(http2::SendRequest<Body>);

impl Connection {
    async fn handshake(io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Result<Self> {
        let (sender, connection) = http2::Builder::new(TokioExecutor::new())
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .handshake(TokioIo::new(io))
            .await
            .context("HTTP/2 handshake failed")?;

        // A connection error also fails the calls, which report it.
        tokio::spawn(connection);
        Ok(Self(sender))
    }
}

impl Service<http::Request<Body>> for Connection {
    type Response = http::Response<Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<hyper::Result<()>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}
