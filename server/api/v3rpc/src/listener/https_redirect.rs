//! Response to plain HTTP on the port of an HTTPS console.

use axum::Router;
use axum::response::{IntoResponse as _, Redirect, Response};
use http::uri::{Authority, PathAndQuery};
use http::{HeaderMap, Method, StatusCode, Uri, header};

/// Returns a router that sends browsers to the same URL with `https://`.
pub(crate) fn router() -> Router {
    Router::new().fallback(redirect)
}

async fn redirect(method: Method, uri: Uri, headers: HeaderMap) -> Response {
    let host = headers
        .get(header::HOST)
        .and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let path = uri
        .path_and_query()
        .map(PathAndQuery::as_str)
        .filter(|path| path.starts_with('/'))
        .unwrap_or("/");

    let response = match host {
        // Temporary, because browsers would remember a permanent one after TLS is turned off. Other methods get an
        // error, so that a script that sends passwords in the clear is noticed.
        Some(host) if method.is_safe() => {
            Redirect::temporary(&format!("https://{host}{path}")).into_response()
        }
        _ => (
            StatusCode::BAD_REQUEST,
            "this port requires TLS: use https://\n",
        )
            .into_response(),
    };

    // An idle connection would occupy one of the console's few permits.
    ([(header::CONNECTION, "close")], response).into_response()
}
