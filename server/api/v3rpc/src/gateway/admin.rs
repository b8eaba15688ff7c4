//! The admin API on the client port: admits administrators, and other users to the routes that their roles open.
//!
//! All other requests are rejected here, on the I/O thread, so that they cannot load the thread of the control plane.

use std::net::Ipv4Addr;
use std::sync::Arc;

use axum::body::Body;
use futures_util::{StreamExt as _, stream};
use http::{Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Incoming;
use kvorum_core::Error;
use kvorum_member::VerifiedUser;
use serde_json::json;
use tokio::sync::mpsc;
use tower::ServiceExt as _;

use super::access::is_cross_site;
use super::reply::ReplyBody;
use crate::access::credentials::Credentials;
use crate::access::rule::not_administrator;
use crate::connection::info::ConnectionInfo;
use crate::context::IoContext;
use crate::error::{Code, Status};
use crate::limits::client::DetachedPermit;
use crate::options::AdminApi;

/// Returns `true` for the paths of the admin API.
pub(crate) fn is_admin_path(path: &str) -> bool {
    path.starts_with("/admin/")
}

pub(super) async fn respond(
    cx: &IoContext,
    info: &ConnectionInfo,
    api: &AdminApi,
    request: Request<Incoming>,
) -> Response<ReplyBody> {
    let (mut head, body) = request.into_parts();
    let permit = match admit(cx, info, api, &mut head).await {
        Ok(permit) => permit,
        Err(status) => {
            super::drain(Box::pin(body.map_err(Into::into))).await;
            return error(&status);
        }
    };

    head.extensions.insert(kvorum_member::ConnectionInfo {
        address: info.from.unwrap_or(Ipv4Addr::UNSPECIFIED.into()),
        key: info.identity.key(),
        ..kvorum_member::ConnectionInfo::default()
    });
    head.extensions.insert(Arc::clone(&info.limiter.memory));
    head.extensions.insert(Arc::clone(&info.progress));
    let request = Request::from_parts(head, Body::new(body));

    match api.runtime.spawn(serve(api.clone(), request, permit)).await {
        Ok(response) => response,
        Err(_) => return error(&Status::new(Code::Unavailable, "the member is stopping")),
    }
    .map(ReplyBody::new)
}

/// Adds the caller to the extensions of a request. For a caller who is no administrator, waits for one of its call permits.
async fn admit(
    cx: &IoContext,
    info: &ConnectionInfo,
    api: &AdminApi,
    head: &mut http::request::Parts,
) -> Result<Option<DetachedPermit>, Status> {
    // A browser sends its certificate with the requests of any page. `--cors` does not apply: it is meant for etcd's API.
    if is_cross_site(info.is_tls, &head.uri, &head.headers) {
        let text = "cross-site requests are not allowed";
        return Err(Status::new(Code::PermissionDenied, text));
    }

    let credentials = Credentials::read(&cx.options, &info.identity, &info.client, &head.headers);
    let caller = credentials.identify(&cx.handle).await?;
    if let Some(administrator) = caller.administrator {
        head.extensions.insert(administrator);
        return Ok(None);
    }

    // While authentication is disabled, a caller whose roles are not enforced would pass every permission check.
    let users = cx.handle.auth().store();
    let path = head.uri.path();
    let is_admitted = |user: &&str| {
        let has_path = api.user_paths.contains(&path)
            || (api.observer_paths.contains(&path) && users.is_observer(user))
            || (api.declared_user_paths.contains(&path) && users.is_declared(user));
        has_path && users.is_checked(&caller.auth_info)
    };
    let Some(user) = caller.auth_info.user_name().filter(is_admitted) else {
        let has_cluster_ca = cx.cert_connections.has_cluster_ca();
        return Err(not_administrator(&cx.handle, has_cluster_ca, &caller));
    };
    // The user's password may have changed since this token was issued.
    if caller.auth_info.auth_revision() < users.revision() {
        return Err(Error::InvalidAuthToken.into());
    }

    head.extensions.insert(VerifiedUser(user.to_owned()));
    Ok(Some(info.limiter.acquire_detached().await))
}

/// Runs on the thread of the control plane. The body is produced there too, so that an export delays no client.
///
/// This task outlives a client that gives up, so it keeps the permit.
async fn serve(
    api: AdminApi,
    request: Request<Body>,
    _permit: Option<DetachedPermit>,
) -> Response<Body> {
    let router = api.router.wait().await.clone();
    let Ok(response) = router.oneshot(request).await;

    response.map(|mut body| {
        let (sender, mut receiver) = mpsc::channel(1);
        tokio::spawn(async move {
            // Also ends an idle event stream when its client disconnects.
            while let Some(frame) = tokio::select! {
                frame = body.frame() => frame,
                () = sender.closed() => None,
            } {
                let _ = sender.send(frame).await;
            }
        });
        Body::new(StreamBody::new(
            stream::poll_fn(move |task| receiver.poll_recv(task)).fuse(),
        ))
    })
}

/// Returns a rejection in the error format of the admin API.
fn error(status: &Status) -> Response<ReplyBody> {
    let (http_status, code) = match status.code {
        // `InvalidArgument` is etcd's code for a missing user.
        Code::PermissionDenied | Code::InvalidArgument => (StatusCode::FORBIDDEN, "forbidden"),
        Code::Unauthenticated => (StatusCode::UNAUTHORIZED, "invalid_credentials"),
        _ => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
    };
    let message = status.message.trim_start_matches("kvorum: ");
    let body = json!({ "code": code, "message": message, "request_id": "" });

    let mut response = Response::new(ReplyBody::full(body.to_string()));
    *response.status_mut() = http_status;
    let json = header::HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}
