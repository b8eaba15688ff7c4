//! The admin API on a Unix socket in the data directory.
//!
//! No password or certificate is required, because a process that can open the socket can also read and replace all of
//! the member's files. So the socket works without TLS, with a wrong clock, and without a quorum.

use std::io;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;

use axum::routing::post;
use axum::{Extension, Json, Router};
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use kvorum_admin_api::endpoints::StartEmpty;
use kvorum_admin_api::{Empty, Endpoint as _};
use kvorum_member::{AdminError, Administrator, ConnectionInfo, ConnectionProgress};
use kvorum_pki::local_socket::{self, ADMIN_SOCKET};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;

use crate::error;

/// Returns the router of a host that waits for its cluster. All requests but [`StartEmpty`] fail with the `reason`.
pub fn waiting_router(reason: watch::Receiver<String>, start_empty: watch::Sender<bool>) -> Router {
    let accept = move || {
        start_empty.send_replace(true);
        std::future::ready(Json(Empty {}))
    };
    let reject = move || {
        let error = AdminError::unavailable(reason.borrow().clone());
        std::future::ready(error::response(error, ""))
    };
    Router::new()
        .route(StartEmpty::ROUTE.path, post(accept))
        .fallback(reject)
}

/// Binds the socket in `data_dir`, and returns a future that serves `router` on it until it is dropped. The caller must
/// be the only process that uses the directory. `host` is the name of the member.
///
/// # Errors
/// Returns an error if the socket cannot be created.
pub fn serve(
    data_dir: &Path,
    host: &str,
    router: Router,
) -> io::Result<impl Future<Output = ()> + use<>> {
    let mut listener = UnixListener::from_std(local_socket::listen(data_dir, ADMIN_SOCKET)?)?;
    let router = router.layer(Extension(ConnectionInfo::default()));
    let host = host.to_owned();

    Ok(async move {
        loop {
            // axum's `accept` retries after errors.
            let (socket, _) = axum::serve::Listener::accept(&mut listener).await;
            if let Some(name) = local_socket::administrator(&socket, &host) {
                let administrator = Administrator::Local(name.into());
                tokio::spawn(serve_connection(socket, administrator, router.clone()));
            }
        }
    })
}

async fn serve_connection(socket: UnixStream, administrator: Administrator, router: Router) {
    let progress = ConnectionProgress::new();
    let routes = TowerToHyperService::new(router);
    let service = service_fn(|mut request: Request<Incoming>| {
        request.extensions_mut().insert(administrator.clone());
        request.extensions_mut().insert(Arc::clone(&progress));
        routes.call(request)
    });

    let socket = TokioIo::new(progress.track(socket));
    let serving = pin!(http1::Builder::new().serve_connection(socket, service));
    if let Err(reason) = progress.supervise(serving, || false).await {
        tracing::warn!(remote = "admin socket", %reason, "closed stalled connection");
    }
}
