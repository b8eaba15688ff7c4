//! HTTP responses of the gateway: bodies, status codes and JSON errors.

use std::{
    convert::Infallible,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use axum::BoxError;
use axum::response::IntoResponse as _;
use bytes::Bytes;
use futures_util::{
    StreamExt as _,
    future::LocalBoxFuture,
    stream::{self, Stream},
};
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Body, Frame, SizeHint};
use kvorum_member::{MemoryReservation, Transfer};
use serde_json::json;

use crate::{
    connection::info::ConnectionInfo,
    error::{Code, Status},
    http::{escape_html, go_error},
    limits::small_calls::CALL_BYTES,
};

/// Size of the chunks in which a large response is passed to hyper.
const CHUNK_BYTES: usize = 64 * 1024;

/// Response body. Dropping it cancels the call.
pub(crate) struct ReplyBody {
    content: Pin<Box<dyn Body<Data = Bytes, Error = BoxError>>>,
    /// Protocol upgrade: a future that runs on the connection after the HTTP response.
    upgrade: Option<LocalBoxFuture<'static, ()>>,
}

impl ReplyBody {
    /// An error of `content` aborts the response, so that the client does not take it for complete.
    pub(super) fn new(content: impl Body<Data = Bytes, Error: Into<BoxError>> + 'static) -> Self {
        Self {
            content: Box::pin(content.map_err(Into::into)),
            upgrade: None,
        }
    }

    pub(crate) fn full(bytes: impl Into<Bytes>) -> Self {
        Self::new(Full::new(bytes.into()))
    }

    pub(crate) fn streaming(chunks: impl Stream<Item = Bytes> + 'static) -> Self {
        Self::new(StreamBody::new(
            chunks.map(|chunk| Ok::<_, Infallible>(Frame::data(chunk))),
        ))
    }

    pub(crate) fn upgrade(run: impl Future<Output = ()> + 'static) -> Self {
        let mut body = Self::full(Bytes::new());
        body.upgrade = Some(Box::pin(run));
        body
    }

    /// Takes the future to run after the protocol upgrade.
    pub(crate) fn take_upgrade(&mut self) -> Option<LocalBoxFuture<'static, ()>> {
        self.upgrade.take()
    }
}

impl Body for ReplyBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        self.content.as_mut().poll_frame(task)
    }

    fn is_end_stream(&self) -> bool {
        self.content.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.content.size_hint()
    }
}

/// Returns the HTTP status for a gRPC code.
pub(super) fn http_status(code: Code) -> StatusCode {
    let number = match code {
        Code::Ok => 200,
        // "Client Closed Request"; only ever seen in logs.
        Code::Cancelled => 499,
        Code::InvalidArgument | Code::OutOfRange | Code::FailedPrecondition => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::ResourceExhausted => 429,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::DeadlineExceeded => 504,
        Code::Unknown | Code::Internal | Code::DataLoss => 500,
    };
    StatusCode::from_u16(number).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

/// Bytes that keep a guard until the connection has dropped their last slice.
struct Guarded<G>(Bytes, G);

impl<G> AsRef<[u8]> for Guarded<G> {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// Guard of one chunk of a large response.
struct ChunkGuard(Arc<(Transfer, MemoryReservation)>);

impl Drop for ChunkGuard {
    fn drop(&mut self) {
        self.0.0.advance();
    }
}

/// Returns the response of a unary call, which is charged until it has been sent. A large one keeps its reservation for that.
pub(super) fn message(
    mut json: Bytes,
    reservation: MemoryReservation,
    info: &ConnectionInfo,
) -> Response<ReplyBody> {
    if !reservation.is_large() {
        // The charge for the call has ended with its handler.
        let charge = info.unread_responses.charge(CALL_BYTES + json.len());
        let json = Bytes::from_owner(Guarded(json, charge));
        return json_response(StatusCode::OK, ReplyBody::full(json));
    }

    let holdings = Arc::new((info.memory.begin_transfer(), reservation));
    let chunks = std::iter::from_fn(move || {
        let chunk = json.split_to(json.len().min(CHUNK_BYTES));
        let guard = || ChunkGuard(Arc::clone(&holdings));
        (!chunk.is_empty()).then(|| Bytes::from_owner(Guarded(chunk, guard())))
    });
    json_response(StatusCode::OK, ReplyBody::streaming(stream::iter(chunks)))
}

/// Returns the response of a failed call.
pub(crate) fn error(status: &Status) -> Response<ReplyBody> {
    let body = ReplyBody::full(error_json(status));
    let mut response = json_response(http_status(status.code), body);
    if status.code == Code::Unauthenticated
        && let Ok(text) = HeaderValue::from_str(&status.message)
    {
        let headers = response.headers_mut();
        headers.insert(header::WWW_AUTHENTICATE, text);
    }
    response
}

/// Returns a JSON response. A successful one has the header that grpc-gateway derives from gRPC metadata.
pub(super) fn json_response(status: StatusCode, body: ReplyBody) -> Response<ReplyBody> {
    let json = [(header::CONTENT_TYPE, "application/json")];
    let grpc = [("grpc-metadata-content-type", "application/grpc")];
    let response = match status {
        StatusCode::OK => (json, grpc).into_response(),
        _ => (status, json).into_response(),
    };
    response.map(|_| body)
}

/// Returns a plain-text error, formatted like Go's `http.Error`.
pub(super) fn text(status: StatusCode, text: &str) -> Response<ReplyBody> {
    go_error(status, text).map(ReplyBody::full)
}

/// Encodes an error as JSON.
pub(super) fn error_json(status: &Status) -> String {
    let code = status.code as u8;
    let json = match &*status.message {
        "" => json!({ "code": code }),
        message => json!({ "code": code, "message": message }),
    };
    json.to_string()
}

/// Encodes one line of a stream: `{"result":…}` or `{"error":…}`.
pub(super) fn line(name: &str, json: &str) -> Bytes {
    escape_html(format!("{{\"{name}\":{json}}}\n")).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn http_statuses_match_etcd() {
        let statuses: Vec<u16> = (0..17)
            .map(|code| http_status(Code::from_i32(code)).as_u16())
            .collect();
        assert_eq!(
            statuses,
            [
                200, 499, 500, 400, 504, 404, 409, 403, 429, 400, 409, 400, 501, 500, 503, 500, 401
            ]
        );
    }

    #[test]
    fn errors_are_compact_json() {
        let status = Status::new(Code::NotFound, "no \"such\" <thing>\n");
        assert_eq!(
            error_json(&status),
            r#"{"code":5,"message":"no \"such\" <thing>\n"}"#
        );
        assert_eq!(
            error_json(&Status::new(Code::Aborted, "")),
            r#"{"code":10}"#
        );
    }

    #[test]
    fn unauthenticated_sets_www_authenticate() {
        let response = error(&Status::new(Code::Unauthenticated, "invalid token"));
        assert_eq!(response.status(), 401);
        assert_eq!(response.headers()["www-authenticate"], "invalid token");
    }
}
