//! Websockets on the paths of the gateway: each message is one JSON message, in both directions, and the method is
//! taken for POST.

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
use super::{call, incoming};
use crate::context::IoContext;
use crate::listener::connection_info::ConnectionInfo;

/// Entry before the token in `Sec-WebSocket-Protocol`, the only header that scripts in a browser can set.
const BEARER: &str = "Bearer";

/// The caller wants to change to the websocket protocol.
pub(super) fn is_wanted(headers: &HeaderMap) -> bool {
    let protocol = headers.get(header::UPGRADE).map(HeaderValue::as_bytes);
    protocol.is_some_and(|protocol| protocol.eq_ignore_ascii_case(b"websocket"))
}

/// Agrees to it, or says why not.
pub(super) async fn upgrade(
    cx: &Rc<IoContext>,
    info: &Rc<ConnectionInfo>,
    path: String,
    request: Request<()>,
) -> Response<ReplyBody> {
    let (mut head, ()) = request.into_parts();
    let upgrade = match WebSocketUpgrade::from_request_parts(&mut head, &()).await {
        Ok(upgrade) => upgrade,
        Err(refusal) => {
            let status = refusal.into_response().status();
            let text = status.canonical_reason().unwrap_or_default();
            let mut response = reply::text(status, text);
            let version = HeaderValue::from_static("13");
            let headers = response.headers_mut();
            headers.insert(header::SEC_WEBSOCKET_VERSION, version);
            return response;
        }
    };

    let message_bytes_max = incoming::value_bytes_max(&cx.message_limits);
    // The call runs with the connection, not in the task that axum starts.
    let (sender, socket) = oneshot::channel();
    let response = upgrade
        .protocols([BEARER])
        .max_message_size(message_bytes_max)
        .max_frame_size(message_bytes_max)
        .on_upgrade(async move |socket| {
            // The connection may be gone already.
            let _ = sender.send(socket);
        });

    let cx = Rc::clone(cx);
    let info = Rc::clone(info);
    let token = token(&head.headers).map(|token| (header::AUTHORIZATION, token));
    response.map(|_| {
        ReplyBody::upgrade(async move {
            if let Ok(socket) = socket.await {
                converse(&cx, &info, &path, token.into_iter().collect(), socket).await;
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

/// Runs the call for as long as both sides like.
async fn converse(
    cx: &Rc<IoContext>,
    info: &Rc<ConnectionInfo>,
    path: &str,
    headers: HeaderMap,
    socket: WebSocket,
) {
    let (mut sink, mut source) = socket.split();
    let (said, mut hear) = mpsc::channel(1);
    let hearing = async {
        while let Some(Ok(message)) = source.next().await {
            let text = match message {
                Message::Close(_) => break,
                Message::Ping(_) | Message::Pong(_) => continue,
                text => text.into_data(),
            };
            for piece in [text, Bytes::from_static(b"\n")] {
                // Once the call takes nothing more, what is said goes nowhere; that it ends is still of interest.
                let _ = said.send(Ok(Frame::data(piece))).await;
            }
        }
    };

    let answering = async {
        let pieces = stream::poll_fn(move |task| hear.poll_recv(task));
        let body = Box::pin(StreamBody::new(pieces));
        let answer = call::answer(cx, info, &Method::POST, path, &headers, body).await;
        let answer = answer.unwrap_or_else(|status| reply::error(&status));
        let mut pieces = answer.into_body().into_data_stream();
        while let Some(Ok(piece)) = pieces.next().await {
            // Each piece is whole lines, in UTF-8.
            for line in piece.split(|byte| *byte == b'\n') {
                let Ok(text) = Utf8Bytes::try_from(piece.slice_ref(line)) else {
                    return;
                };
                if !line.is_empty() && sink.send(Message::Text(text)).await.is_err() {
                    return;
                }
            }
        }
    };
    tokio::select! {
        () = hearing => {}
        () = answering => {}
    }

    // The caller may be gone already.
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
    fn a_token_comes_in_a_cookie_or_as_a_protocol() {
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
