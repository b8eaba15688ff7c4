//! The JSON gateway: etcd's RPCs for whoever speaks HTTP and JSON.
//!
//! A request is turned into a message and passed to the same functions as a gRPC call, so that it passes the same checks
//! and counters. All calls of one client through the gateway count as one connection against `max-concurrent-streams`,
//! and each against its client's limits, like any other.

mod access;
mod call;
mod incoming;
mod reply;
mod responses;
pub mod transcode;
mod unary;
mod websocket;

use std::{future::ready, net::Ipv4Addr, rc::Rc, time::Duration};

use axum::response::{IntoResponse as _, Redirect};
use bytes::Bytes;
use futures_util::StreamExt as _;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use tokio::time::timeout;

pub(crate) use incoming::HttpBody;
pub(crate) use reply::ReplyBody;

use crate::access::client_identity::ClientIdentity;
use crate::context::IoContext;
use crate::http as endpoints;
use crate::limits::client::{ClientKey, QueuedMessage};
use crate::listener::connection_info::ConnectionInfo;
use crate::options::ListenerScope;

/// The path that a name and a password are sent to.
const AUTHENTICATE: &str = "/v3/auth/authenticate";

const CROWDED: &str =
    "kvorum: too many requests from this address wait for this page already: ask less often";

/// Maximum number of bytes read from a rejected request.
const DRAINED_BYTES_MAX: usize = 1024 * 1024;
const DRAIN_TIME: Duration = Duration::from_secs(1);

/// Answers any HTTP request that is not gRPC: checks where it comes from, then the gateway or the plain endpoints.
pub(crate) async fn respond(
    cx: &Rc<IoContext>,
    info: &ConnectionInfo,
    request: Request<()>,
    body: HttpBody,
) -> Response<ReplyBody> {
    if info.scope == ListenerScope::Metrics {
        return plain(cx, info, &request).await;
    }
    if let Err(refused) = cx.cert_connections.check(&info.identity) {
        return reply::error(&refused);
    }

    let access = &cx.options.access;
    if let (false, Some(refusal)) = (info.is_tls, access.refuse_host(&request)) {
        return refusal;
    }

    let path = gateway_path(request.uri().path()).filter(|_| access.gateway);
    if path
        .as_ref()
        .is_some_and(|path| is_mistaken(cx, info, &request, path))
    {
        drain(body).await;
        return access::refuse_common_name();
    }

    let cors = access.cors(request.headers());
    let mut response = match path {
        _ if request.method() == Method::OPTIONS => Response::new(ReplyBody::whole(Bytes::new())),
        None if access.gateway && request.uri().path() == "/v3" => Redirect::temporary("/v3/")
            .into_response()
            .map(|_| ReplyBody::whole(Bytes::new())),
        None => plain(cx, info, &request).await,
        Some(path) => {
            let info = Rc::new(ConnectionInfo {
                identity: info.identity.through_gateway(),
                ..info.clone()
            });
            if websocket::is_wanted(request.headers()) {
                websocket::upgrade(cx, &info, path, request).await
            } else {
                let method = request.method();
                let headers = request.headers();
                let answer = call::answer(cx, &info, method, &path, headers, body).await;
                answer.unwrap_or_else(|status| reply::error(&status))
            }
        }
    };
    response.headers_mut().extend(cors.into_iter().flatten());
    response
}

/// A client whose certificate names a user may think that it is known by that here. (etcd: accessController in
/// server/embed/serve.go) Whoever shows a token, or is about to say a password, does not: the certificate only opens the
/// connection then, as certificates of the cluster's own all name somebody.
fn is_mistaken(cx: &IoContext, info: &ConnectionInfo, request: &Request<()>, path: &str) -> bool {
    cx.options.certificate_users
        && info.identity.user().is_some()
        && !request.headers().contains_key(header::AUTHORIZATION)
        && path != AUTHENTICATE
        && cx.handle.is_auth_enabled()
}

/// Reads what belongs to a request that is refused: over HTTP/2 a caller who still sends it may otherwise hear of a broken
/// stream, and not why.
async fn drain(body: HttpBody) {
    let pieces = Limited::new(body, DRAINED_BYTES_MAX).into_data_stream();
    let reading = pieces.take_while(|piece| ready(piece.is_ok()));
    // Who goes on for longer has heard enough.
    let _ = timeout(DRAIN_TIME, reading.for_each(|_| ready(()))).await;
}

/// Answers what is no call, each address in its turn: what these pages cost is not nothing, and who looks at them is not
/// known.
async fn plain(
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
    let without_message = QueuedMessage {
        budget: &cx.message_limits.budget,
        bytes: 0,
        reservation: None,
    };
    match limiter.acquire_detached(without_message).await {
        Ok(permit) => {
            let answer = endpoints::respond(cx, info, request, permit).await;
            answer.map(ReplyBody::whole)
        }
        Err(_) => reply::text(StatusCode::TOO_MANY_REQUESTS, CROWDED),
    }
}

/// Returns the path of a call by its present name.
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
    async fn a_body_that_is_not_wanted_is_read_for_a_while_only() {
        use http_body_util::{Full, StreamBody};
        use hyper::body::Frame;

        let whole = Full::new(Bytes::from_static(b"{}"));
        drain(Box::pin(whole.map_err(|never| match never {}))).await;
        let piece = || Ok(Frame::data(Bytes::from_static(&[b' '; 4096])));
        let endless = futures_util::stream::repeat_with(piece);
        drain(Box::pin(StreamBody::new(endless))).await;

        let silent = futures_util::stream::pending();
        let begin = tokio::time::Instant::now();
        drain(Box::pin(StreamBody::new(silent))).await;
        assert!(begin.elapsed() >= DRAIN_TIME);
    }

    #[test]
    fn the_old_name_of_a_path_still_leads_there() {
        for (path, present) in [
            ("/v3/kv/range", Some("/v3/kv/range")),
            ("/v3beta/kv/range", Some("/v3/kv/range")),
            ("/v3/kv/lease/revoke", Some("/v3/lease/revoke")),
            ("/v3/kv/lease/grant", Some("/v3/kv/lease/grant")),
            ("/v3/", Some("/v3/")),
            ("/v3", None),
            ("/v3alpha/kv/range", None),
            ("/health", None),
        ] {
            assert_eq!(gateway_path(path).as_deref(), present, "{path}");
        }
    }
}
