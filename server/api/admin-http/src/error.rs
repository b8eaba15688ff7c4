//! Responses for errors. No other module chooses a status code.

use axum::Json;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use kvorum_admin_api::{ErrorBody, ErrorCode};
use kvorum_member::AdminError;

/// Time after which a throttled login may be repeated, in seconds.
const RETRY_AFTER_S: u16 = 60;

/// Returns the complete response for an error.
pub(crate) fn response(AdminError { code, message }: AdminError, request_id: &str) -> Response {
    let body = ErrorBody {
        code,
        message,
        request_id: request_id.to_owned(),
    };
    let mut response = (status(code), Json(body)).into_response();

    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if code == ErrorCode::TooManyAttempts {
        headers.insert(header::RETRY_AFTER, RETRY_AFTER_S.into());
    }
    response
}

/// Returns a response that only carries the error to the request guard, which knows the request ID.
pub(crate) fn deferred(error: AdminError) -> Response {
    let mut response = status(error.code).into_response();
    response.extensions_mut().insert(error);
    response
}

fn status(code: ErrorCode) -> StatusCode {
    match code {
        ErrorCode::InvalidArgument => StatusCode::BAD_REQUEST,
        ErrorCode::Unprocessable => StatusCode::UNPROCESSABLE_ENTITY,
        ErrorCode::NotFound => StatusCode::NOT_FOUND,
        ErrorCode::MethodNotAllowed => StatusCode::METHOD_NOT_ALLOWED,
        // etcd's response for an unlisted host.
        ErrorCode::HostNotAllowed => StatusCode::MISDIRECTED_REQUEST,
        ErrorCode::Forbidden => StatusCode::FORBIDDEN,
        ErrorCode::SignInRequired | ErrorCode::InvalidCredentials => StatusCode::UNAUTHORIZED,
        ErrorCode::TooManyAttempts => StatusCode::TOO_MANY_REQUESTS,
        ErrorCode::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        ErrorCode::Conflict => StatusCode::CONFLICT,
        ErrorCode::UnsupportedMediaType => StatusCode::UNSUPPORTED_MEDIA_TYPE,
        ErrorCode::Compacted | ErrorCode::InvalidSetupLink => StatusCode::GONE,
        ErrorCode::FutureRevision => StatusCode::RANGE_NOT_SATISFIABLE,
        ErrorCode::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        ErrorCode::Internal => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
