//! WebSockets on the gateway's paths. Each WebSocket message carries one JSON message, and the method is treated as
//! POST.

mod frames;

use std::io;
use std::rc::Rc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures_util::stream;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Body as _, Frame};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use sha1::{Digest as _, Sha1};
use tokio::io::{ReadHalf, WriteHalf};
use tokio::sync::{Mutex, mpsc};
use tokio::time::timeout;

use self::frames::{FrameReader, FrameWriter, Received};
use super::call;
use super::reply::{self, ReplyBody};
use crate::connection::info::ConnectionInfo;
use crate::context::IoContext;

/// Entry before the token in `Sec-WebSocket-Protocol`, the only header that scripts in a browser can set.
const BEARER: &str = "Bearer";
const VERSION: &str = "13";
/// Constant that RFC 6455 appends to the client's key.
const KEY_SUFFIX: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// Time for which the closing frame waits for a client that does not read.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

type Reader = FrameReader<ReadHalf<TokioIo<Upgraded>>>;
/// Shared by the responses and the pongs.
type Writer = Mutex<FrameWriter<WriteHalf<TokioIo<Upgraded>>>>;

/// Returns `true` if the request asks for a WebSocket upgrade.
pub(super) fn is_upgrade_request(headers: &HeaderMap) -> bool {
    let protocol = headers.get(header::UPGRADE).map(HeaderValue::as_bytes);
    protocol.is_some_and(|protocol| protocol.eq_ignore_ascii_case(b"websocket"))
}

/// Accepts the upgrade, or returns an error response.
pub(super) fn upgrade(
    cx: &Rc<IoContext>,
    info: &Rc<ConnectionInfo>,
    path: String,
    mut request: Request<()>,
) -> Response<ReplyBody> {
    let (headers, upgrade) = match accept(&mut request) {
        Ok(accepted) => accepted,
        Err(status) => {
            let text = status.canonical_reason().unwrap_or_default();
            let mut response = reply::text(status, text);
            let version = HeaderValue::from_static(VERSION);
            let headers = response.headers_mut();
            headers.insert(header::SEC_WEBSOCKET_VERSION, version);
            return response;
        }
    };

    let cx = Rc::clone(cx);
    let info = Rc::clone(info);
    let token = token(request.headers()).map(|token| (header::AUTHORIZATION, token));
    let mut response = Response::new(ReplyBody::upgrade(async move {
        // The connection may already be closed.
        if let Ok(socket) = upgrade.await {
            serve_socket(&cx, &info, &path, token.into_iter().collect(), socket).await;
        }
    }));

    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    *response.headers_mut() = headers;
    response
}

/// Checks a handshake. Returns the headers of the response, and the socket that follows it.
fn accept(request: &mut Request<()>) -> Result<(HeaderMap, OnUpgrade), StatusCode> {
    if request.method() != Method::GET {
        return Err(StatusCode::METHOD_NOT_ALLOWED);
    }

    let lists = |name, wanted: &str| {
        let values = request.headers().get_all(name).into_iter();
        let mut entries = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
        entries.any(|entry| entry.trim_ascii().eq_ignore_ascii_case(wanted.as_bytes()))
    };
    let is_complete =
        lists(header::CONNECTION, "upgrade") && lists(header::SEC_WEBSOCKET_VERSION, VERSION);
    let key = request.headers().get(header::SEC_WEBSOCKET_KEY);
    let key = key.filter(|_| is_complete).ok_or(StatusCode::BAD_REQUEST)?;

    let digest = Sha1::digest([key.as_bytes(), KEY_SUFFIX.as_bytes()].concat());
    let proof = HeaderValue::try_from(BASE64_STANDARD.encode(digest)).expect("base64 is ASCII");
    let mut headers = HeaderMap::from_iter([
        (header::CONNECTION, HeaderValue::from_static("upgrade")),
        (header::UPGRADE, HeaderValue::from_static("websocket")),
        (header::SEC_WEBSOCKET_ACCEPT, proof),
    ]);
    if lists(header::SEC_WEBSOCKET_PROTOCOL, BEARER) {
        let protocol = HeaderValue::from_static(BEARER);
        headers.insert(header::SEC_WEBSOCKET_PROTOCOL, protocol);
    }

    let upgrade = request.extensions_mut().remove::<OnUpgrade>();
    Ok((headers, upgrade.ok_or(StatusCode::UPGRADE_REQUIRED)?))
}

/// Returns the value for `Authorization`: the cookie `token`, or else the entry after `Bearer` in the list of
/// protocols.
fn token(headers: &HeaderMap) -> Option<HeaderValue> {
    let text = |name: header::HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    let cookies = text(header::COOKIE).unwrap_or_default();
    let cookie = cookies
        .split(';')
        .find_map(|cookie| cookie.trim().strip_prefix("token="));
    let protocols = text(header::SEC_WEBSOCKET_PROTOCOL).unwrap_or_default();
    let listed = protocols
        .split_once("Bearer,")
        .map(|(_, token)| token.trim());
    HeaderValue::try_from(format!("Bearer {}", cookie.or(listed)?)).ok()
}

/// Runs the call until either side closes it.
async fn serve_socket(
    cx: &Rc<IoContext>,
    info: &Rc<ConnectionInfo>,
    path: &str,
    headers: HeaderMap,
    socket: Upgraded,
) {
    let (reader, writer) = tokio::io::split(TokioIo::new(socket));
    let writer = Mutex::new(FrameWriter::new(writer));
    let (body_sender, mut body_receiver) = mpsc::channel(1);

    let receiving = receive(FrameReader::new(reader), &writer, &body_sender);
    let responding = async {
        let chunks = stream::poll_fn(move |task| {
            let chunk = body_receiver.poll_recv(task);
            chunk.map(|chunk| chunk.map(|chunk| Ok(Frame::data(chunk))))
        });
        let body = Box::pin(StreamBody::new(chunks));
        let result = call::handle(cx, info, &Method::POST, path, &headers, body).await;
        let response = result.unwrap_or_else(|status| reply::error(&status));
        send(response.into_body(), &writer).await
    };

    // Each side closes the socket while the other is still running, so that a frame in progress is completed first.
    tokio::select! {
        () = close_after(receiving, &writer) => {}
        () = close_after(responding, &writer) => {}
    }
}

async fn close_after(transfer: impl Future<Output = io::Result<()>>, writer: &Writer) {
    if let Err(error) = transfer.await {
        tracing::debug!(%error, "WebSocket failed");
    }

    // The client may already have disconnected.
    let _ = timeout(CLOSE_TIMEOUT, async { writer.lock().await.close().await }).await;
}

/// Passes the client's messages to the call as one body, until the client closes the socket.
async fn receive(
    mut reader: Reader,
    writer: &Writer,
    body: &mpsc::Sender<Bytes>,
) -> io::Result<()> {
    loop {
        // A socket that always has input would otherwise keep this thread for many pieces, while the other clients wait.
        tokio::task::yield_now().await;

        let chunk = match reader.next().await? {
            Received::Data(piece) => piece,
            Received::EndOfMessage => Bytes::from_static(b"\n"),
            Received::Ping(ping) => {
                writer.lock().await.pong(&ping).await?;
                continue;
            }
            Received::Close => return Ok(()),
        };

        // If the call no longer reads, discard the input but keep reading to detect the close.
        let _ = body.send(chunk).await;
    }
}

/// Sends each line of a response as one message.
async fn send(mut body: ReplyBody, writer: &Writer) -> io::Result<()> {
    while let Some(frame) = body.frame().await {
        let Ok(chunk) = frame.map_err(io::Error::other)?.into_data() else {
            continue;
        };

        // A large response continues its line in the next chunk.
        let is_last_chunk = body.is_end_stream();
        for part in chunk.split_inclusive(|byte| *byte == b'\n') {
            let line = part.strip_suffix(b"\n");
            let is_last = line.is_some() || is_last_chunk;
            let mut writer = writer.lock().await;
            writer.text(line.unwrap_or(part), is_last).await?;
        }
    }

    writer.lock().await.text(&[], true).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let pairs = pairs.iter().map(|(name, value)| {
            let name = http::HeaderName::from_static(name);
            (name, HeaderValue::from_static(value))
        });
        pairs.collect()
    }

    #[test]
    fn reads_token_from_cookie_or_protocol() {
        let listed = ("sec-websocket-protocol", "Bearer, abc");
        let cookie = ("cookie", "a=b; token=xyz");
        assert_eq!(token(&headers(&[listed])).expect("listed"), "Bearer abc");
        assert_eq!(
            token(&headers(&[cookie, listed])).expect("a cookie"),
            "Bearer xyz"
        );
        assert_eq!(token(&headers(&[("sec-websocket-protocol", "chat")])), None);
    }
}
