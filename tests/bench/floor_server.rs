//! A server that responds to puts, gets and lease renewals without doing anything.
//!
//! It uses hyper and rustls as kvorum does: one single-threaded runtime per core, calls in the task of their connection,
//! and one write for all responses of a pass. The responses have just enough content to pass the load generator's checks.

use std::{
    convert::Infallible,
    io,
    net::{SocketAddr, TcpListener},
    num::NonZero,
    path::Path,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    task::{Context, Poll, ready},
    thread,
};

use anyhow::{Result, bail};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures_util::FutureExt as _;
use http::{HeaderMap, HeaderValue, Request, Response, Uri, header};
use hyper::{
    body::{Body, Frame, Incoming},
    rt::Executor,
    server::conn::http2,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use kvorum_proto::{etcdserverpb as pb, mvccpb};
use prost::Message;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::TlsAcceptor;

use crate::{load::new_runtime, test_certificates::server_config};

/// Length of the flag and the length that precede a gRPC message.
const PREFIX_BYTES: usize = 5;

/// The load generator checks that each put has a new revision.
static REVISION: AtomicI64 = AtomicI64::new(1);

/// Serves until the process is killed, with mutual TLS if there is a directory of `certificates`.
pub(crate) fn serve(
    address: SocketAddr,
    certificates: Option<&Path>,
    value_bytes: usize,
) -> Result<()> {
    let config = certificates.map(server_config).transpose()?;
    let tls = config.map(|config| TlsAcceptor::from(Arc::new(config)));
    let value = Bytes::from(vec![b'v'; value_bytes]);

    let mut runtimes = Vec::new();
    for _ in 0..thread::available_parallelism().map_or(1, NonZero::get) {
        let runtime = new_runtime()?;
        runtimes.push(runtime.handle().clone());
        thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
    }

    let listener = TcpListener::bind(address)?;
    for (socket, runtime) in listener.incoming().zip(runtimes.iter().cycle()) {
        // A connection error also fails the client's calls, which report it.
        runtime.spawn(accept(socket?, tls.clone(), value.clone()));
    }
    Ok(())
}

async fn accept(socket: std::net::TcpStream, tls: Option<TlsAcceptor>, value: Bytes) -> Result<()> {
    socket.set_nodelay(true)?;
    socket.set_nonblocking(true)?;
    let socket = TcpStream::from_std(socket)?;

    match tls {
        Some(tls) => serve_connection(tls.accept(socket).await?, value).await,
        None => serve_connection(socket, value).await,
    }
}

async fn serve_connection(
    socket: impl AsyncRead + AsyncWrite + Unpin + 'static,
    value: Bytes,
) -> Result<()> {
    let service = service_fn(move |request: Request<Incoming>| {
        let (head, requests) = request.into_parts();
        let mut response = Response::new(Responses {
            method: head.uri,
            requests,
            received: BytesMut::new(),
            value: value.clone(),
        });
        let grpc = HeaderValue::from_static("application/grpc");
        response.headers_mut().insert(header::CONTENT_TYPE, grpc);
        std::future::ready(Ok::<_, Infallible>(response))
    });

    let mut builder = http2::Builder::new(InlineExecutor);
    builder.auto_date_header(false);
    Ok(builder
        .serve_connection(TokioIo::new(Unvectored(socket)), service)
        .await?)
}

/// Runs a call immediately, and gives it a task only if it has to wait.
#[derive(Clone)]
struct InlineExecutor;

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for InlineExecutor {
    fn execute(&self, call: F) {
        let mut call = Box::pin(call);
        if call.as_mut().now_or_never().is_none() {
            tokio::spawn(call);
        }
    }
}

/// Body with one response for each request message.
struct Responses {
    method: Uri,
    requests: Incoming,
    received: BytesMut,
    value: Bytes,
}

impl Responses {
    fn take_request(&mut self) -> Option<Bytes> {
        let length = self.received.get(1..PREFIX_BYTES)?.get_u32() as usize;
        if self.received.len() < PREFIX_BYTES + length {
            return None;
        }

        self.received.advance(PREFIX_BYTES);
        Some(self.received.split_to(length).freeze())
    }

    fn respond(&self, request: Bytes) -> Result<Bytes> {
        let header = Some(pb::ResponseHeader {
            cluster_id: 1,
            member_id: 1,
            revision: REVISION.fetch_add(1, Ordering::Relaxed),
            raft_term: 1,
        });

        match self.method.path() {
            "/etcdserverpb.KV/Put" => encode(&pb::PutResponse {
                header,
                prev_kv: None,
            }),
            "/etcdserverpb.KV/Range" => {
                let pair = mvccpb::KeyValue {
                    key: pb::RangeRequest::decode(request)?.key,
                    value: self.value.clone(),
                    ..Default::default()
                };
                encode(&pb::RangeResponse {
                    header,
                    kvs: vec![pair],
                    more: false,
                    count: 1,
                })
            }
            "/etcdserverpb.Lease/LeaseGrant" => encode(&pb::LeaseGrantResponse {
                header,
                id: 1,
                ttl: 1,
                ..Default::default()
            }),
            "/etcdserverpb.Lease/LeaseKeepAlive" => encode(&pb::LeaseKeepAliveResponse {
                header,
                id: 1,
                ttl: 1,
            }),
            other => bail!("the floor server has no method {other}"),
        }
    }
}

impl Body for Responses {
    type Data = Bytes;
    type Error = anyhow::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>>>> {
        loop {
            if let Some(request) = self.take_request() {
                return Poll::Ready(Some(self.respond(request).map(Frame::data)));
            }

            let Some(frame) = ready!(Pin::new(&mut self.requests).poll_frame(task)) else {
                let mut trailers = HeaderMap::new();
                trailers.insert("grpc-status", HeaderValue::from_static("0"));
                return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
            };
            if let Ok(data) = frame?.into_data() {
                self.received.extend_from_slice(&data);
            }
        }
    }
}

fn encode(response: &impl Message) -> Result<Bytes> {
    let length = response.encoded_len();
    let mut framed = Vec::with_capacity(PREFIX_BYTES + length);
    framed.put_u8(0);
    framed.put_u32(length.try_into()?);
    response.encode(&mut framed)?;
    Ok(framed.into())
}

/// Hides a socket's vectored writes. With them, h2 makes a system call for each response above 256 bytes.
struct Unvectored<S>(S);

impl<S: AsyncRead + Unpin> AsyncRead for Unvectored<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(task, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Unvectored<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(task, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(task)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(task)
    }
}
