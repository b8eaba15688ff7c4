//! WebSockets on the gateway's paths. Each WebSocket message carries one JSON message, and the method is treated as
//! POST.

use std::rc::Rc;

use axum::{
    extract::{
        FromRequestParts as _,
        ws::{Message, Utf8Bytes, WebSocket, WebSocketUpgrade},
    },
    response::IntoResponse as _,
};
use bytes::Bytes;
use futures_util::{
    sink::SinkExt as _,
    stream::{self, StreamExt as _},
};
use http::{HeaderMap, HeaderValue, Method, Request, Response, header};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use tokio::sync::{mpsc, oneshot};

use super::reply::{self, ReplyBody};
use super::{call, json_body};
use crate::connection::info::ConnectionInfo;
use crate::context::IoContext;

/// Entry before the token in `Sec-WebSocket-Protocol`, the only header that scripts in a browser can set.
const BEARER: &str = "Bearer";

/// Returns `true` if the request asks for a WebSocket upgrade.
pub(super) fn is_upgrade_request(headers: &HeaderMap) -> bool {
    let protocol = headers.get(header::UPGRADE).map(HeaderValue::as_bytes);
    protocol.is_some_and(|protocol| protocol.eq_ignore_ascii_case(b"websocket"))
}

/// Accepts the upgrade, or returns an error response.
pub(super) async fn upgrade(
    cx: &Rc<IoContext>,
    info: &Rc<ConnectionInfo>,
    path: String,
    request: Request<()>,
) -> Response<ReplyBody> {
    let (mut head, ()) = request.into_parts();
    let upgrade = match WebSocketUpgrade::from_request_parts(&mut head, &()).await {
        Ok(upgrade) => upgrade,
        Err(rejection) => {
            let status = rejection.into_response().status();
            let text = status.canonical_reason().unwrap_or_default();
            let mut response = reply::text(status, text);
            let version = HeaderValue::from_static("13");
            let headers = response.headers_mut();
            headers.insert(header::SEC_WEBSOCKET_VERSION, version);
            return response;
        }
    };

    let message_bytes_max = json_body::value_bytes_max(&cx.message_limits);
    // The call runs with the connection, not in the task that axum starts.
    let (sender, socket) = oneshot::channel();
    let response = upgrade
        .protocols([BEARER])
        .max_message_size(message_bytes_max)
        .max_frame_size(message_bytes_max)
        .on_upgrade(async move |socket| {
            // The connection may already be closed.
            let _ = sender.send(socket);
        });

    let cx = Rc::clone(cx);
    let info = Rc::clone(info);
    let token = token(&head.headers).map(|token| (header::AUTHORIZATION, token));
    response.map(|_| {
        ReplyBody::upgrade(async move {
            if let Ok(socket) = socket.await {
                serve_socket(&cx, &info, &path, token.into_iter().collect(), socket).await;
            }
        })
    })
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
    socket: WebSocket,
) {
    let (mut sink, mut source) = socket.split();
    let (body_sender, mut body_receiver) = mpsc::channel(1);
    let receiving = async {
        while let Some(Ok(message)) = source.next().await {
            let text = match message {
                Message::Close(_) => break,
                Message::Ping(_) | Message::Pong(_) => continue,
                text => text.into_data(),
            };
            for chunk in [text, Bytes::from_static(b"\n")] {
                // If the call no longer reads, discard the input but keep reading to detect the close.
                let _ = body_sender.send(Ok(Frame::data(chunk))).await;
            }
        }
    };

    let responding = async {
        let chunks = stream::poll_fn(move |task| body_receiver.poll_recv(task));
        let body = Box::pin(StreamBody::new(chunks));
        let result = call::handle(cx, info, &Method::POST, path, &headers, body).await;
        let response = result.unwrap_or_else(|status| reply::error(&status));
        let mut chunks = response.into_body().into_data_stream();
        while let Some(Ok(chunk)) = chunks.next().await {
            // Each chunk consists of complete UTF-8 lines.
            for line in chunk.split(|byte| *byte == b'\n') {
                let Ok(text) = Utf8Bytes::try_from(chunk.slice_ref(line)) else {
                    return;
                };
                if !line.is_empty() && sink.send(Message::Text(text)).await.is_err() {
                    return;
                }
            }
        }
    };
    tokio::select! {
        () = receiving => {}
        () = responding => {}
    }

    // The client may already have disconnected.
    let _ = sink.close().await;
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
