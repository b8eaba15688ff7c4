//! HTTP endpoints for health, version, metrics and debug variables, in etcd's formats. Start reading at [`respond`].

mod health;
mod scrape;
mod vars;

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use kvorum_core::etcd_version::{CLUSTER_VERSION, SERVER_VERSION, STORAGE_VERSION};

use crate::connection::info::ConnectionInfo;
use crate::context::IoContext;
use crate::limits::client::DetachedPermit;
use crate::options::ListenerScope;

const PLAIN_TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const JSON: HeaderValue = HeaderValue::from_static("application/json");
const NO_SNIFF: HeaderValue = HeaderValue::from_static("nosniff");

/// Handles one request, ignoring its body. Holds `permit` until the work is done.
///
/// All endpoints are public, except for `/debug/vars`. There are deliberately no profiling endpoints: a heap profile
/// would expose passwords.
pub(crate) async fn respond(
    cx: &IoContext,
    info: &ConnectionInfo,
    request: &Request<()>,
    permit: DetachedPermit,
) -> Response<Bytes> {
    let path = request.uri().path();
    let query = request.uri().query().unwrap_or_default();
    let probe = health::select(path, query);
    let is_metrics_listener = info.scope == ListenerScope::Metrics;
    let exists = match path {
        "/metrics" | "/health" => true,
        "/version" => !is_metrics_listener,
        "/debug/vars" => !is_metrics_listener || info.is_loopback,
        _ => probe.is_some(),
    };
    if !exists {
        return go_error(StatusCode::NOT_FOUND, "404 page not found");
    }

    if path == "/metrics" {
        // Any method is allowed, as in the Prometheus client library.
        return scrape::scrape(cx, request.headers(), permit).await;
    }
    if request.method() != Method::GET {
        let mut response = go_error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
        let headers = response.headers_mut();
        headers.insert(header::ALLOW, HeaderValue::from_static("GET"));
        return response;
    }

    match (probe, path) {
        (Some(probe), _) => health::probe(cx, probe, query).await,
        (None, "/health") => health::health(cx, query).await,
        (None, "/version") => version(cx),
        (None, _) => vars::vars(&cx.handle, info),
    }
}

fn version(cx: &IoContext) -> Response<Bytes> {
    let (cluster, storage) = if cx.handle.is_capable() {
        (CLUSTER_VERSION, STORAGE_VERSION)
    } else {
        ("not_decided", "unknown")
    };
    let body = format!(
        r#"{{"etcdserver":"{SERVER_VERSION}","etcdcluster":"{cluster}","storage":"{storage}"}}"#
    );
    text(StatusCode::OK, JSON, body)
}

/// Returns the decoded parameters of a query string.
fn params(query: &str) -> form_urlencoded::Parse<'_> {
    form_urlencoded::parse(query.as_bytes())
}

fn text(status: StatusCode, content_type: HeaderValue, body: impl Into<Bytes>) -> Response<Bytes> {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, content_type);
    response
}

/// Creates the response that Go's `http.Error` sends: the message and a line feed.
pub(crate) fn go_error(status: StatusCode, message: &str) -> Response<Bytes> {
    let mut response = text(status, PLAIN_TEXT, format!("{message}\n"));
    let headers = response.headers_mut();
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, NO_SNIFF);
    response
}

/// Escapes JSON for embedding in HTML, as Go does.
pub(crate) fn escape_html(mut json: String) -> String {
    for c in ['<', '>', '&', '\u{2028}', '\u{2029}'] {
        if json.contains(c) {
            json = json.replace(c, &format!("\\u{:04x}", u32::from(c)));
        }
    }
    json
}

/// Returns a JSON string.
fn quoted(text: &str) -> String {
    escape_html(serde_json::Value::from(text).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_strings_like_go() {
        assert_eq!(quoted("a\"b\\c\n\x01<"), r#""a\"b\\c\n\u0001\u003c""#);
        assert_eq!(
            escape_html("\"<&>\u{2028}\u{2029}\u{20ac}\"".to_owned()),
            "\"\\u003c\\u0026\\u003e\\u2028\\u2029\u{20ac}\""
        );
    }
}
