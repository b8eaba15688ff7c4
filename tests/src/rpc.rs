//! Minimal gRPC client for the messages of `kvorum-proto`. It checks and retries nothing, so a test sees the exact
//! responses of a server.

use std::{error::Error as _, io, marker::PhantomData, net::SocketAddr, sync::Arc};

use hyper_util::rt::TokioIo;
use kvorum_proto::etcdserverpb as pb;
use prost::Message;
use prost::bytes::{Buf, BufMut, Bytes};
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_stream::wrappers::ReceiverStream;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status, Streaming};

/// A request type, with its RPC path and response type.
pub trait Call: Message + Send + Sync + 'static {
    type Response: Message + Default + Send + Sync + 'static;
    const PATH: &'static str;
}

macro_rules! calls {
    ($($path:literal: $request:ident => $response:ident,)*) => {
        $(impl Call for pb::$request {
            type Response = pb::$response;
            const PATH: &'static str = concat!("/etcdserverpb.", $path);
        })*
    };
}

calls! {
    "KV/Range": RangeRequest => RangeResponse,
    "KV/Put": PutRequest => PutResponse,
    "KV/DeleteRange": DeleteRangeRequest => DeleteRangeResponse,
    "KV/Txn": TxnRequest => TxnResponse,
    "KV/Compact": CompactionRequest => CompactionResponse,
    "Watch/Watch": WatchRequest => WatchResponse,
    "Lease/LeaseGrant": LeaseGrantRequest => LeaseGrantResponse,
    "Lease/LeaseRevoke": LeaseRevokeRequest => LeaseRevokeResponse,
    "Lease/LeaseKeepAlive": LeaseKeepAliveRequest => LeaseKeepAliveResponse,
    "Lease/LeaseTimeToLive": LeaseTimeToLiveRequest => LeaseTimeToLiveResponse,
    "Lease/LeaseLeases": LeaseLeasesRequest => LeaseLeasesResponse,
    "Cluster/MemberAdd": MemberAddRequest => MemberAddResponse,
    "Cluster/MemberList": MemberListRequest => MemberListResponse,
    "Cluster/MemberPromote": MemberPromoteRequest => MemberPromoteResponse,
    "Cluster/MemberRemove": MemberRemoveRequest => MemberRemoveResponse,
    "Cluster/MemberUpdate": MemberUpdateRequest => MemberUpdateResponse,
    "Maintenance/Alarm": AlarmRequest => AlarmResponse,
    "Maintenance/Status": StatusRequest => StatusResponse,
    "Maintenance/Defragment": DefragmentRequest => DefragmentResponse,
    "Maintenance/Hash": HashRequest => HashResponse,
    "Maintenance/HashKV": HashKvRequest => HashKvResponse,
    "Maintenance/MoveLeader": MoveLeaderRequest => MoveLeaderResponse,
    "Maintenance/Snapshot": SnapshotRequest => SnapshotResponse,
    "Auth/AuthEnable": AuthEnableRequest => AuthEnableResponse,
    "Auth/AuthDisable": AuthDisableRequest => AuthDisableResponse,
    "Auth/AuthStatus": AuthStatusRequest => AuthStatusResponse,
    "Auth/Authenticate": AuthenticateRequest => AuthenticateResponse,
    "Auth/UserAdd": AuthUserAddRequest => AuthUserAddResponse,
    "Auth/UserGet": AuthUserGetRequest => AuthUserGetResponse,
    "Auth/UserList": AuthUserListRequest => AuthUserListResponse,
    "Auth/UserDelete": AuthUserDeleteRequest => AuthUserDeleteResponse,
    "Auth/UserChangePassword": AuthUserChangePasswordRequest => AuthUserChangePasswordResponse,
    "Auth/UserGrantRole": AuthUserGrantRoleRequest => AuthUserGrantRoleResponse,
    "Auth/UserRevokeRole": AuthUserRevokeRoleRequest => AuthUserRevokeRoleResponse,
    "Auth/RoleAdd": AuthRoleAddRequest => AuthRoleAddResponse,
    "Auth/RoleGet": AuthRoleGetRequest => AuthRoleGetResponse,
    "Auth/RoleList": AuthRoleListRequest => AuthRoleListResponse,
    "Auth/RoleDelete": AuthRoleDeleteRequest => AuthRoleDeleteResponse,
    "Auth/RoleGrantPermission": AuthRoleGrantPermissionRequest => AuthRoleGrantPermissionResponse,
    "Auth/RoleRevokePermission": AuthRoleRevokePermissionRequest => AuthRoleRevokePermissionResponse,
}

/// What an HTTP/2 client sends first, with empty settings. A server responds with its own settings.
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

async fn open_tls(
    address: SocketAddr,
    config: Arc<ClientConfig>,
) -> io::Result<TlsStream<TcpStream>> {
    let socket = TcpStream::connect(address).await?;
    // The endpoint's option of this name does not apply to a custom connector.
    socket.set_nodelay(true)?;

    let name = ServerName::from(address.ip());
    TlsConnector::from(config).connect(name, socket).await
}

/// Succeeds if the server responds on a new connection.
async fn probe_tls(address: SocketAddr, config: Arc<ClientConfig>) -> io::Result<()> {
    let mut stream = open_tls(address, config).await?;
    stream.write_all(HTTP2_PREFACE).await?;
    stream.read_u8().await.map(drop)
}

/// One connection to a server.
#[derive(Clone, Debug)]
pub struct Rpc {
    channel: Channel,
    /// The server and the configuration of a TLS connection.
    tls: Option<(SocketAddr, Arc<ClientConfig>)>,
}

impl Rpc {
    pub async fn connect(url: &str) -> Result<Self, tonic::transport::Error> {
        let endpoint = Endpoint::from_shared(url.to_owned())?.tcp_nodelay(true);
        Ok(Self {
            channel: endpoint.connect().await?,
            tls: None,
        })
    }

    /// Connects from the given source address, so that the server sees a separate client.
    pub async fn connect_from(
        from: SocketAddr,
        to: SocketAddr,
    ) -> Result<Self, tonic::transport::Error> {
        let connector = tower::service_fn(move |_| async move {
            let socket = TcpSocket::new_v4()?;
            socket.bind(from)?;
            let stream = socket.connect(to).await?;
            stream.set_nodelay(true)?;
            Ok::<_, io::Error>(TokioIo::new(stream))
        });

        let endpoint = Endpoint::from_static("http://127.0.0.1");
        Ok(Self {
            channel: endpoint.connect_with_connector(connector).await?,
            tls: None,
        })
    }

    /// Connects over TLS and verifies the server by its IP address.
    pub async fn connect_tls(
        address: SocketAddr,
        config: Arc<ClientConfig>,
    ) -> Result<Self, tonic::transport::Error> {
        let server = (address, Arc::clone(&config));
        let connector = tower::service_fn(move |_| {
            let connecting = open_tls(address, Arc::clone(&config));
            async move { connecting.await.map(TokioIo::new) }
        });

        let endpoint = Endpoint::from_static("http://127.0.0.1");
        Ok(Self {
            channel: endpoint.connect_with_connector(connector).await?,
            tls: Some(server),
        })
    }

    /// Awaits a call. If its TLS connection fails, and the server rejects a new handshake, returns that error instead.
    ///
    /// In TLS 1.3, the alert for a rejected certificate follows the handshake, and hyper often reports only a closed connection.
    pub async fn with_tls_alert<T>(
        &self,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let result = call.await;

        if let (Err(status), Some((address, config))) = (&result, &self.tls)
            && status.source().is_some()
        {
            let probed = probe_tls(*address, Arc::clone(config)).await;
            probed.map_err(|error| Status::unavailable(format!("{error:?}")))?;
        }
        result
    }

    /// Like `call`, with metadata.
    pub async fn with<Q: Call>(
        &self,
        metadata: &MetadataMap,
        request: Q,
    ) -> Result<Q::Response, Status> {
        self.call_with(Q::PATH, request, metadata.clone()).await
    }

    /// Sends one message to any method, unary or streaming, and returns the first response.
    pub async fn first<Q, A>(
        &self,
        method: &kvorum_proto::Method,
        message: Q,
        metadata: MetadataMap,
    ) -> Result<A, Status>
    where
        Q: Message + Send + Sync + 'static,
        A: Message + Default + Send + Sync + 'static,
    {
        let mut grpc = self.grpc();
        grpc.ready()
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;

        let mut request = Request::new(message);
        *request.metadata_mut() = metadata;
        let path = PathAndQuery::try_from(method.path()).expect("a path");
        let responses = grpc
            .server_streaming(request, path, ProstCodec::new())
            .await?;
        let first = responses.into_inner().message().await?;
        first.ok_or_else(|| Status::aborted("the server ended the stream"))
    }

    /// Reads a range through `RangeStream`, and merges the chunks.
    pub async fn stream_range(
        &self,
        request: pb::RangeRequest,
    ) -> Result<pb::RangeResponse, Status> {
        let mut grpc = self.grpc();
        grpc.ready()
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;
        let path = PathAndQuery::from_static("/etcdserverpb.KV/RangeStream");
        let call = grpc.server_streaming(Request::new(request), path, ProstCodec::new());
        let mut chunks = call.await?.into_inner();

        let mut merged = pb::RangeResponse::default();
        while let Some(pb::RangeStreamResponse { range_response }) = chunks.message().await? {
            let mut chunk = range_response.unwrap_or_default();
            merged.kvs.append(&mut chunk.kvs);
            merged = pb::RangeResponse {
                kvs: merged.kvs,
                ..chunk
            };
        }
        Ok(merged)
    }

    /// Makes a unary call.
    pub async fn call<Q: Call>(&self, request: Q) -> Result<Q::Response, Status> {
        self.call_with(Q::PATH, request, MetadataMap::new()).await
    }

    /// Sends any message to any path, with these headers.
    pub async fn call_with<Q, A>(
        &self,
        path: &'static str,
        request: Q,
        metadata: MetadataMap,
    ) -> Result<A, Status>
    where
        Q: Message + Send + Sync + 'static,
        A: Message + Default + Send + Sync + 'static,
    {
        let mut grpc = self.grpc();
        grpc.ready()
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;
        let mut request = Request::new(request);
        *request.metadata_mut() = metadata;
        let path = PathAndQuery::from_static(path);
        Ok(grpc
            .unary(request, path, ProstCodec::new())
            .await?
            .into_inner())
    }

    /// Opens a bidirectional stream.
    pub fn open<Q: Call>(&self) -> Duplex<Q> {
        self.open_with(MetadataMap::new())
    }

    /// Opens a stream with the given headers.
    pub fn open_with<Q: Call>(&self, metadata: MetadataMap) -> Duplex<Q> {
        let mut grpc = self.grpc();
        let (requests, receiver) = mpsc::channel(1024);

        // Open in a task: the server may delay its headers until the first response, which requires a request.
        let opening = tokio::spawn(async move {
            grpc.ready()
                .await
                .map_err(|error| Status::unavailable(error.to_string()))?;
            let mut request = Request::new(ReceiverStream::new(receiver));
            *request.metadata_mut() = metadata;
            let path = PathAndQuery::from_static(Q::PATH);
            let responses = grpc.streaming(request, path, ProstCodec::new()).await?;
            Ok(responses.into_inner())
        });

        Duplex {
            requests,
            responses: Responses::Opening(opening),
        }
    }

    fn grpc(&self) -> tonic::client::Grpc<Channel> {
        tonic::client::Grpc::new(self.channel.clone())
            .max_decoding_message_size(usize::MAX)
            .max_encoding_message_size(usize::MAX)
    }
}

/// A bidirectional stream.
pub struct Duplex<Q: Call> {
    pub requests: mpsc::Sender<Q>,
    responses: Responses<Q::Response>,
}

enum Responses<A> {
    Opening(JoinHandle<Result<Streaming<A>, Status>>),
    Open(Box<Streaming<A>>),
}

impl<Q: Call> Duplex<Q> {
    pub async fn send(&self, request: Q) {
        self.requests
            .send(request)
            .await
            .expect("the stream is open");
    }

    /// Ends the stream of requests. etcd waits for that before it serves a call with a single request.
    pub fn half_close(&mut self) {
        self.requests = mpsc::channel(1).0;
    }

    /// Returns the next response, or an error if the server ended the stream.
    pub async fn next(&mut self) -> Result<Q::Response, Status> {
        if let Responses::Opening(opening) = &mut self.responses {
            let opened = opening
                .await
                .map_err(|error| Status::internal(error.to_string()))?;
            self.responses = Responses::Open(Box::new(opened?));
        }

        let Responses::Open(responses) = &mut self.responses else {
            unreachable!("opened above")
        };
        let response = responses.message().await?;
        response.ok_or_else(|| Status::aborted("the server ended the stream"))
    }
}

impl Duplex<pb::WatchRequest> {
    pub async fn create(&self, create: pb::WatchCreateRequest) {
        self.union(pb::watch_request::RequestUnion::CreateRequest(create))
            .await;
    }

    pub async fn cancel(&self, watch_id: i64) {
        let cancel = pb::WatchCancelRequest { watch_id };
        self.union(pb::watch_request::RequestUnion::CancelRequest(cancel))
            .await;
    }

    pub async fn progress(&self) {
        let progress = pb::WatchProgressRequest {};
        self.union(pb::watch_request::RequestUnion::ProgressRequest(progress))
            .await;
    }

    async fn union(&self, union: pb::watch_request::RequestUnion) {
        self.send(pb::WatchRequest {
            request_union: Some(union),
        })
        .await;
    }
}

/// A message of raw bytes, for sending malformed requests.
#[derive(Clone, Debug, Default)]
pub struct Raw(pub Bytes);

impl Message for Raw {
    fn encode_raw(&self, buffer: &mut impl BufMut) {
        buffer.put_slice(&self.0);
    }

    fn merge_field(
        &mut self,
        number: u32,
        wire_type: prost::encoding::WireType,
        buffer: &mut impl Buf,
        context: prost::encoding::DecodeContext,
    ) -> Result<(), prost::DecodeError> {
        prost::encoding::skip_field(wire_type, number, buffer, context)
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}

/// Encodes one message type, decodes another.
struct ProstCodec<Q, A>(PhantomData<fn(Q) -> A>);

impl<Q, A> ProstCodec<Q, A> {
    const fn new() -> Self {
        Self(PhantomData)
    }
}

impl<Q, A> Codec for ProstCodec<Q, A>
where
    Q: Message + Send + Sync + 'static,
    A: Message + Default + Send + Sync + 'static,
{
    type Encode = Q;
    type Decode = A;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self::Encoder {
        Self::new()
    }

    fn decoder(&mut self) -> Self::Decoder {
        Self::new()
    }
}

impl<Q: Message, A> Encoder for ProstCodec<Q, A> {
    type Item = Q;
    type Error = Status;

    fn encode(&mut self, item: Q, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        item.encode(buffer)
            .map_err(|error| Status::internal(error.to_string()))
    }
}

impl<Q, A: Message + Default> Decoder for ProstCodec<Q, A> {
    type Item = A;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<A>, Status> {
        A::decode(buffer)
            .map(Some)
            .map_err(|error| Status::internal(error.to_string()))
    }
}
