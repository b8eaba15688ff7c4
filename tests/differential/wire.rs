//! Low-level gRPC client over HTTP/2: sends any path, header and bytes, and records the complete response.
//!
//! A client library would refuse to send most of these requests and hide half of the response.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::{RecvStream, SendStream, client::SendRequest};
use http::{HeaderMap, HeaderValue, Request, Response};
use parking_lot::Mutex;
use tokio::{net::TcpStream, sync::Notify, time::timeout};

const PREFIX_BYTES: usize = 5;

/// Far longer than any response takes, so reaching it means that the server is stuck.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// Method, path and headers of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) method: &'static str,
    pub(crate) path: String,
    pub(crate) headers: Vec<(&'static str, Bytes)>,
}

impl Head {
    /// Returns the standard head of a gRPC request.
    pub(crate) fn grpc(path: impl Into<String>) -> Self {
        Self {
            method: "POST",
            path: path.into(),
            headers: vec![
                ("content-type", Bytes::from_static(b"application/grpc")),
                ("te", Bytes::from_static(b"trailers")),
            ],
        }
    }

    fn request(&self, authority: &str) -> Request<()> {
        let uri = format!("http://{authority}{}", self.path);
        let mut builder = Request::builder().method(self.method).uri(uri);
        for (name, value) in &self.headers {
            let value =
                HeaderValue::from_bytes(value).expect("the generator produces valid header values");
            builder = builder.header(*name, value);
        }
        builder
            .body(())
            .expect("the generator produces valid requests")
    }
}

/// Everything received for one call.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reply {
    pub(crate) http_status: u16,
    pub(crate) content_type: String,
    pub(crate) messages: Vec<Bytes>,
    /// `grpc-status`; `None` if there was none.
    pub(crate) code: Option<i32>,
    pub(crate) text: String,
    /// Error, if the stream ended without trailers.
    pub(crate) transport_error: Option<String>,
}

/// Prepends the gRPC length prefix to a message.
pub(crate) fn framed(message: &[u8]) -> Bytes {
    let mut buffer = BytesMut::with_capacity(PREFIX_BYTES + message.len());
    buffer.put_u8(0);
    buffer.put_u32(u32::try_from(message.len()).expect("messages are small"));
    buffer.put_slice(message);
    buffer.freeze()
}

#[derive(Clone)]
pub(crate) struct Connection {
    requests: SendRequest<Bytes>,
    authority: Arc<str>,
}

impl Connection {
    pub(crate) async fn open(url: &str) -> Self {
        let authority: Arc<str> = url.trim_start_matches("http://").into();
        let socket = TcpStream::connect(&*authority)
            .await
            .expect("the server accepts connections");
        socket.set_nodelay(true).expect("failed to set TCP_NODELAY");

        let (requests, connection) = h2::client::Builder::new()
            .initial_window_size(1 << 24)
            .initial_connection_window_size(1 << 28)
            .max_send_buffer_size(1 << 24)
            .handshake(socket)
            .await
            .expect("the server speaks HTTP/2");
        tokio::spawn(connection);

        Self {
            requests,
            authority,
        }
    }

    /// Sends a complete request and waits for the complete response.
    pub(crate) async fn call(&self, head: &Head, body: Bytes) -> Reply {
        let all = async {
            let mut requests = self.requests.clone().ready().await?;
            let (response_future, mut sender) =
                requests.send_request(head.request(&self.authority), false)?;
            // A server that rejects the request early resets the stream. Only its response matters.
            let _ = sender.send_data(body, true);
            let mut reply = Reply::default();
            read(response_future.await?, &mut reply).await?;
            Ok::<_, h2::Error>(reply)
        };
        match timeout(RESPONSE_TIMEOUT, all).await {
            Ok(Ok(reply)) => reply,
            Ok(Err(error)) => transport_error(error.to_string()),
            Err(_) => transport_error("no response".to_owned()),
        }
    }

    /// Opens a bidirectional stream.
    pub(crate) async fn stream(&self, head: &Head) -> Duplex {
        let mut requests = self
            .requests
            .clone()
            .ready()
            .await
            .expect("the connection is open");
        let (response_future, sender) = requests
            .send_request(head.request(&self.authority), false)
            .expect("the connection is open");
        let inbox = Arc::new(Inbox::default());
        let task_inbox = Arc::clone(&inbox);
        tokio::spawn(async move {
            let outcome = match response_future.await {
                Ok(response) => fill(response, &task_inbox).await,
                Err(error) => Err(error),
            };
            if let Err(error) = outcome {
                task_inbox.end(transport_error(error.to_string()));
            }
        });
        Duplex { sender, inbox }
    }
}

fn transport_error(error: String) -> Reply {
    Reply {
        transport_error: Some(error),
        ..Reply::default()
    }
}

async fn read(response: Response<RecvStream>, reply: &mut Reply) -> Result<(), h2::Error> {
    let (parts, mut body) = response.into_parts();
    reply.http_status = parts.status.as_u16();
    reply.content_type = text_of(&parts.headers, "content-type").unwrap_or_default();
    take_status(&parts.headers, reply);

    let mut frames = Frames::default();
    while let Some(chunk) = body.data().await {
        let chunk = chunk?;
        body.flow_control().release_capacity(chunk.len())?;
        frames.push(&chunk);
        while let Some(message) = frames.take() {
            reply.messages.push(message);
        }
    }

    if !frames.0.is_empty() {
        reply.transport_error = Some(format!("{} trailing bytes", frames.0.len()));
    }
    if let Some(trailers) = body.trailers().await? {
        take_status(&trailers, reply);
    }

    Ok(())
}

async fn fill(response: Response<RecvStream>, inbox: &Inbox) -> Result<(), h2::Error> {
    let (parts, mut body) = response.into_parts();
    let mut end = Reply {
        http_status: parts.status.as_u16(),
        ..Reply::default()
    };
    take_status(&parts.headers, &mut end);

    let mut frames = Frames::default();
    while let Some(chunk) = body.data().await {
        let chunk = chunk?;
        body.flow_control().release_capacity(chunk.len())?;
        frames.push(&chunk);
        while let Some(message) = frames.take() {
            inbox.push(message);
        }
    }

    if let Some(trailers) = body.trailers().await? {
        take_status(&trailers, &mut end);
    }
    inbox.end(end);
    Ok(())
}

fn text_of(headers: &HeaderMap, name: &str) -> Option<String> {
    let value = headers.get(name)?;
    Some(String::from_utf8_lossy(value.as_bytes()).into_owned())
}

fn take_status(headers: &HeaderMap, reply: &mut Reply) {
    if let Some(code) = text_of(headers, "grpc-status") {
        reply.code = code.parse().ok();
    }
    if let Some(text) = headers.get("grpc-message") {
        reply.text = percent_decoded(text.as_bytes());
    }
}

fn percent_decoded(text: &[u8]) -> String {
    let mut decoded = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((&byte, after)) = rest.split_first() {
        let hex = after.get(..2).filter(|_| byte == b'%');
        let value = hex
            .and_then(|hex| std::str::from_utf8(hex).ok())
            .and_then(|hex| u8::from_str_radix(hex, 16).ok());
        decoded.push(value.unwrap_or(byte));
        rest = if value.is_some() { &after[2..] } else { after };
    }

    String::from_utf8_lossy(&decoded).into_owned()
}

/// Splits a body into messages.
#[derive(Default)]
struct Frames(BytesMut);

impl Frames {
    fn push(&mut self, chunk: &[u8]) {
        self.0.extend_from_slice(chunk);
    }

    fn take(&mut self) -> Option<Bytes> {
        let mut prefix = self.0.get(1..PREFIX_BYTES)?;
        let end = PREFIX_BYTES + prefix.get_u32() as usize;
        if self.0.len() < end {
            return None;
        }
        let message = self.0.split_to(end).freeze();
        Some(message.slice(PREFIX_BYTES..))
    }
}

/// Messages received on a stream.
#[derive(Default)]
pub(crate) struct Inbox {
    state: Mutex<(Vec<Bytes>, Option<Reply>)>,
    changed: Notify,
}

impl Inbox {
    fn push(&self, message: Bytes) {
        self.state.lock().0.push(message);
        self.changed.notify_one();
    }

    fn end(&self, reply: Reply) {
        self.state.lock().1 = Some(reply);
        self.changed.notify_one();
    }

    /// Takes the received messages, and the final status if the stream has ended.
    pub(crate) fn take(&self) -> (Vec<Bytes>, Option<Reply>) {
        let mut state = self.state.lock();
        (std::mem::take(&mut state.0), state.1.clone())
    }

    /// Waits for a new message or the end of the stream. May wake spuriously.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }
}

/// A bidirectional stream.
pub(crate) struct Duplex {
    sender: SendStream<Bytes>,
    pub(crate) inbox: Arc<Inbox>,
}

impl Duplex {
    /// Sends one message. It is dropped if the server has ended the stream.
    pub(crate) fn send(&mut self, message: &[u8]) {
        let _ = self.sender.send_data(framed(message), false);
    }

    pub(crate) fn half_close(&mut self) {
        let _ = self.sender.send_data(Bytes::new(), true);
    }
}

impl Drop for Duplex {
    fn drop(&mut self) {
        self.sender.send_reset(h2::Reason::CANCEL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reassembles_messages_from_any_chunk_size() {
        let wire = [framed(b"one"), framed(b""), framed(b"three")].concat();
        for size in 1..=wire.len() {
            let mut frames = Frames::default();
            let mut seen = Vec::new();
            for chunk in wire.chunks(size) {
                frames.push(chunk);
                seen.extend(std::iter::from_fn(|| frames.take()));
            }
            assert_eq!(seen, [&b"one"[..], b"", b"three"]);
        }
    }

    #[test]
    fn decodes_percent_encoding() {
        assert_eq!(percent_decoded(b"50%25 of%0A%zz%"), "50% of\n%zz%");
    }
}
