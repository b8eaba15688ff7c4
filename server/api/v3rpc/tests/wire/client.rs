//! gRPC client that can also send invalid bytes.

use bytes::{BufMut, Bytes, BytesMut};
use h2::{RecvStream, SendStream, client::SendRequest};
use http::{HeaderMap, Request};
use prost::Message;
use tokio::net::TcpStream;

use crate::test_server::TestServer;

/// Connection to the server.
#[derive(Clone)]
pub(crate) struct Client(SendRequest<Bytes>);

/// Error status of a call.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct CallError {
    pub(crate) code: u8,
    pub(crate) message: String,
}

/// Open call.
pub(crate) struct Call {
    pub(crate) requests: SendStream<Bytes>,
    response: Option<h2::client::ResponseFuture>,
    body: Option<RecvStream>,
    buffer: BytesMut,
}

/// Encodes a message with its five-byte prefix.
pub(crate) fn framed(message: &impl Message) -> Bytes {
    let encoded = message.encode_to_vec();
    let mut buffer = BytesMut::new();
    buffer.put_u8(0);
    buffer.put_u32(u32::try_from(encoded.len()).expect("small"));
    buffer.put_slice(&encoded);
    buffer.freeze()
}

impl Client {
    pub(crate) async fn connect(server: &TestServer) -> Self {
        let socket = TcpStream::connect(server.address).await.expect("listening");
        Self::from_socket(socket).await
    }

    pub(crate) const fn from_sender(sender: SendRequest<Bytes>) -> Self {
        Self(sender)
    }

    pub(crate) async fn from_socket<S>(socket: S) -> Self
    where
        S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
    {
        let (send, connection) = h2::client::Builder::new()
            .initial_window_size(256 * 1024)
            .initial_connection_window_size(1 << 30)
            .handshake(socket)
            .await
            .expect("HTTP/2 handshake");
        // The calls report its error.
        tokio::spawn(async { connection.await.ok() });
        Self(send)
    }

    /// Makes a unary call.
    pub(crate) async fn unary<M: Message + Default>(
        &self,
        path: &str,
        request: &impl Message,
    ) -> Result<M, CallError> {
        self.raw(path, framed(request), &[]).await
    }

    /// Sends any bytes and returns one message.
    pub(crate) async fn raw<M: Message + Default>(
        &self,
        path: &str,
        bytes: Bytes,
        headers: &[(&'static str, &[u8])],
    ) -> Result<M, CallError> {
        let mut call = self.open(path, headers).await;
        // Fails if the server has already rejected the call.
        let _ = call.requests.send_data(bytes, true);
        let message = call.next().await?.expect("a message before the trailers");
        assert!(call.next::<M>().await?.is_none(), "exactly one response");
        Ok(message)
    }

    /// Opens a call without sending a message.
    pub(crate) async fn open(&self, path: &str, headers: &[(&'static str, &[u8])]) -> Call {
        let mut request = Request::post(format!("http://localhost{path}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }

        let request = request.body(()).expect("valid headers");
        let mut sender = self.0.clone().ready().await.expect("an open connection");
        let (response, requests) = sender.send_request(request, false).expect("not closed");
        Call {
            requests,
            response: Some(response),
            body: None,
            buffer: BytesMut::new(),
        }
    }

    /// Sends any request. Returns the HTTP status and the gRPC error.
    pub(crate) async fn send_request(&self, request: Request<()>, body: Bytes) -> (u16, CallError) {
        let mut sender = self.0.clone().ready().await.expect("an open connection");
        let (response, mut requests) = sender.send_request(request, false).expect("not closed");

        // Fails if the server has already rejected the call.
        let _ = requests.send_data(body, true);
        let response = response.await.expect("a response");
        let error = match check_status(response.headers()) {
            Ok(()) => panic!("expected an error in the response headers"),
            Err(error) => error,
        };
        (response.status().as_u16(), error)
    }

    /// Sends a GET request. Returns status and body.
    pub(crate) async fn get(&self, path: &str) -> (u16, String) {
        let request = Request::get(format!("http://localhost{path}"))
            .body(())
            .expect("a valid path");
        let mut sender = self.0.clone().ready().await.expect("an open connection");
        let (response, _) = sender.send_request(request, true).expect("not closed");
        let response = response.await.expect("a response");
        let status = response.status().as_u16();
        let mut body = response.into_body();
        let mut text = Vec::new();
        while let Some(chunk) = body.data().await {
            text.extend_from_slice(&chunk.expect("not reset"));
        }

        (status, String::from_utf8(text).expect("text"))
    }
}

impl Call {
    /// Returns the HTTP status of the response.
    pub(crate) async fn status(&mut self) -> u16 {
        let response = self.response.take().expect("called only once");
        let (head, body) = response.await.expect("a response").into_parts();
        self.body = Some(body);
        head.status.as_u16()
    }

    pub(crate) fn send(&mut self, request: &impl Message) {
        self.requests
            .send_data(framed(request), false)
            .expect("an open stream");
    }

    /// Returns the next message, `None` after the last one, or `CallError` if the call failed.
    pub(crate) async fn next<M: Message + Default>(&mut self) -> Result<Option<M>, CallError> {
        if let Some(response) = self.response.take() {
            let response = response.await.map_err(stream_error)?;
            assert_eq!(response.headers()["content-type"], "application/grpc");
            if response.headers().contains_key("grpc-status") {
                check_status(response.headers())?;
            }
            self.body = Some(response.into_body());
        }

        let body = self.body.as_mut().expect("set above");
        loop {
            if let Some(message) = take_message(&mut self.buffer) {
                return Ok(Some(M::decode(message).expect("a valid message")));
            }
            match body.data().await {
                Some(chunk) => {
                    let chunk = chunk.map_err(stream_error)?;
                    body.flow_control()
                        .release_capacity(chunk.len())
                        .expect("received");
                    self.buffer.extend_from_slice(&chunk);
                }
                None => {
                    assert!(self.buffer.is_empty(), "truncated message");
                    let trailers = body.trailers().await.map_err(stream_error)?;
                    check_status(&trailers.expect("trailers"))?;
                    return Ok(None);
                }
            }
        }
    }
}

fn take_message(buffer: &mut BytesMut) -> Option<Bytes> {
    let length: [u8; 4] = buffer.get(1..5)?.try_into().expect("four bytes");
    let end = 5 + u32::from_be_bytes(length) as usize;
    (buffer.len() >= end).then(|| buffer.split_to(end).freeze().slice(5..))
}

fn stream_error(error: h2::Error) -> CallError {
    CallError {
        code: u8::MAX,
        message: error.to_string(),
    }
}

fn check_status(headers: &HeaderMap) -> Result<(), CallError> {
    let text = |name| {
        headers
            .get(name)
            .map_or("", |value| value.to_str().expect("ASCII"))
    };
    let code = text("grpc-status").parse().expect("a number");
    if code == 0 {
        Ok(())
    } else {
        Err(CallError {
            code,
            message: text("grpc-message").into(),
        })
    }
}
