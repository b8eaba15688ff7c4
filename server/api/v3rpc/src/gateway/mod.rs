//! JSON gateway: etcd's RPCs over HTTP and JSON. Start reading at `respond`.
//!
//! A request is converted to a protobuf message and handled by the same functions as a gRPC call, so the same checks,
//! metrics and client limits apply. All gateway calls of one client count as one connection against
//! `max-concurrent-streams`.

mod access;
mod admin;
mod call;
mod json_body;
mod reply;
pub mod transcode;
mod websocket;

use std::{future::ready, net::Ipv4Addr, rc::Rc, time::Duration};

use axum::response::{IntoResponse as _, Redirect};
use bytes::Bytes;
use futures_util::StreamExt as _;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use tokio::time::timeout;

pub(crate) use admin::is_admin_path;
use json_body::HttpBody;
pub(crate) use reply::{ReplyBody, error as error_response};

use crate::access::client_identity::ClientIdentity;
use crate::connection::info::ConnectionInfo;
use crate::context::IoContext;
use crate::http as endpoints;
use crate::limits::client::ClientKey;
use crate::options::ListenerScope;
pub use crate::route::json_path;

/// Path of the `Authenticate` RPC.
const AUTHENTICATE: &str = "/v3/auth/authenticate";

const CROSS_SITE_TEXT: &str =
    "kvorum: a client certificate does not authorize cross-site requests: add the origin to --cors";
const TOO_MANY_REQUESTS_TEXT: &str =
    "kvorum: too many pending requests from this address: reduce the request rate";

/// Maximum number of bytes read from a rejected request.
const DRAINED_BYTES_MAX: usize = 1024 * 1024;
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Handles a non-gRPC HTTP request: checks its origin, then dispatches it to the gateway, the admin API or the
/// HTTP endpoints.
pub(crate) async fn respond(
    cx: &Rc<IoContext>,
    info: &ConnectionInfo,
    request: Request<Incoming>,
) -> Response<ReplyBody> {
    if info.scope == ListenerScope::Metrics {
        return serve_endpoint(cx, info, &request.map(drop)).await;
    }
    if let Err(error) = cx.cert_connections.check(&info.identity) {
        return reply::error(&error);
    }

    let access = &cx.options.access;
    if !info.is_tls
        && let Some(rejection) = access
            .reject_host(&request)
            .or_else(|| access.reject_foreign_page(&request))
    {
        return rejection;
    }

    if let Some(api) = &cx.options.admin_api
        && is_admin_path(request.uri().path())
    {
        return admin::respond(cx, info, api, request).await;
    }

    let (head, body) = request.into_parts();
    let request = Request::from_parts(head, ());
    let body: HttpBody = Box::pin(body.map_err(Into::into));

    let path = gateway_path(request.uri().path()).filter(|_| access.gateway);
    let is_cross_site = access::is_cross_site(info.is_tls, request.uri(), request.headers());
    if path.is_some()
        && is_cross_site
        && info.identity.is_native()
        && !access.lists_origin(request.headers())
    {
        // Even without its user, the certificate would admit the page to this port. CORS would only hide the response.
        drain(body).await;
        return reply::text(StatusCode::FORBIDDEN, CROSS_SITE_TEXT);
    }
    if path
        .as_ref()
        .is_some_and(|path| relies_on_common_name(cx, info, &request, path))
    {
        drain(body).await;
        return access::reject_common_name();
    }

    let cors = access.cors(request.headers());
    let mut response = match path {
        _ if request.method() == Method::OPTIONS => Response::new(ReplyBody::full(Bytes::new())),
        None if access.gateway && request.uri().path() == "/v3" => Redirect::temporary("/v3/")
            .into_response()
            .map(|_| ReplyBody::full(Bytes::new())),
        None => serve_endpoint(cx, info, &request).await,
        Some(path) => {
            let info = Rc::new(ConnectionInfo {
                identity: info.identity.through_gateway(is_cross_site),
                ..info.clone()
            });
            if websocket::is_upgrade_request(request.headers()) {
                websocket::upgrade(cx, &info, path, request)
            } else {
                let method = request.method();
                let headers = request.headers();
                let result = call::handle(cx, &info, method, &path, headers, body).await;
                result.unwrap_or_else(|status| reply::error(&status))
            }
        }
    };
    response.headers_mut().extend(cors.into_iter().flatten());
    response
}

/// Returns `true` if the client appears to expect the certificate of another CA to authenticate it, which the gateway
/// does not support (etcd: `accessController` in server/embed/serve.go). Clients that send a token or request one are
/// exempt, as they may need their certificate to connect.
fn relies_on_common_name(
    cx: &IoContext,
    info: &ConnectionInfo,
    request: &Request<()>,
    path: &str,
) -> bool {
    cx.options.certificate_users
        && info.identity.user().is_some()
        && !info.identity.is_native()
        && !request.headers().contains_key(header::AUTHORIZATION)
        && path != AUTHENTICATE
        && cx.handle.auth().is_enabled()
}

/// Reads and discards the body of a rejected request. Otherwise an HTTP/2 client that is still sending could see a
/// stream reset instead of the response.
async fn drain(body: HttpBody) {
    let chunks = Limited::new(body, DRAINED_BYTES_MAX).into_data_stream();
    let reading = chunks.take_while(|chunk| ready(chunk.is_ok()));
    // Draining is best effort.
    let _ = timeout(DRAIN_TIMEOUT, reading.for_each(|_| ready(()))).await;
}

/// Serves the health, version and metrics endpoints. They are unauthenticated and not free to compute, so concurrency
/// is limited per address.
async fn serve_endpoint(
    cx: &IoContext,
    info: &ConnectionInfo,
    request: &Request<()>,
) -> Response<ReplyBody> {
    let limiters = match request.uri().path() {
        "/metrics" => &cx.limiters.scrapers,
        _ => &cx.limiters.probes,
    };
    let from = info.from.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
    let limiter = limiters.get(ClientKey::new(&ClientIdentity::Anonymous, from));
    match limiter.acquire_probe().await {
        Some(permit) => {
            let response = endpoints::respond(cx, info, request, permit).await;
            response.map(ReplyBody::full)
        }
        None => reply::text(StatusCode::TOO_MANY_REQUESTS, TOO_MANY_REQUESTS_TEXT),
    }
}

/// Returns the canonical form of a gateway path, resolving legacy aliases.
fn gateway_path(path: &str) -> Option<String> {
    let rest = path
        .strip_prefix("/v3/")
        .or_else(|| path.strip_prefix("/v3beta/"))?;
    let rest = match rest {
        "kv/lease/revoke" | "kv/lease/timetolive" | "kv/lease/leases" => &rest["kv/".len()..],
        rest => rest,
    };
    Some(format!("/v3/{rest}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn drain_is_bounded() {
        use http_body_util::{Full, StreamBody};
        use hyper::body::Frame;

        let complete = Full::new(Bytes::from_static(b"{}"));
        drain(Box::pin(complete.map_err(|never| match never {}))).await;
        let chunk = || Ok(Frame::data(Bytes::from_static(&[b' '; 4096])));
        let endless = futures_util::stream::repeat_with(chunk);
        drain(Box::pin(StreamBody::new(endless))).await;

        let stalled = futures_util::stream::pending();
        let start = tokio::time::Instant::now();
        drain(Box::pin(StreamBody::new(stalled))).await;
        assert!(start.elapsed() >= DRAIN_TIMEOUT);
    }

    #[test]
    fn resolves_legacy_paths() {
        for (path, expected) in [
            ("/v3/kv/range", Some("/v3/kv/range")),
            ("/v3beta/kv/range", Some("/v3/kv/range")),
            ("/v3/kv/lease/revoke", Some("/v3/lease/revoke")),
            ("/v3/kv/lease/grant", Some("/v3/kv/lease/grant")),
            ("/v3/", Some("/v3/")),
            ("/v3", None),
            ("/v3alpha/kv/range", None),
            ("/health", None),
        ] {
            assert_eq!(gateway_path(path).as_deref(), expected, "{path}");
        }
    }
}
