//! HTTP/1 connections, with the same limits for the API and the console.

use std::{
    cell::Cell,
    convert::Infallible,
    error::Error,
    io,
    pin::{Pin, pin},
    rc::Rc,
    sync::Arc,
    sync::atomic::{AtomicUsize, Ordering},
    task::{Context, Poll},
    time::Duration,
};

use axum::Router;
use http::{Method, Request, Response};
use http_body_util::BodyExt as _;
use hyper::{
    body::{Body, Incoming},
    server::conn::http1,
    service::{Service, service_fn},
};
use hyper_util::rt::TokioIo;
use kvorum_member::ConnectionProgress;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::watch,
    time::{sleep, timeout},
};
use tower::ServiceExt as _;

use crate::access::client_identity::ClientIdentity;
use crate::connection::info::ConnectionInfo;
use crate::context::IoContext;
use crate::gateway::{self};
use crate::limits::paced_reads::read_at_most;
use crate::listener::grown_buffers::GrownBuffers;
use crate::listener::http2::REVOKED_DRAIN_TIMEOUT;
use crate::options::{ListenerScope, ServerOptions};
use crate::shutdown::ShutdownSignal;

/// Maximum size of the request line and headers; one read of the socket may exceed it.
const HEAD_BYTES_MAX: usize = 64 * 1024;
/// Size of one read. hyper doubles its buffer whenever a read fills 8 KiB, and an idle connection keeps it.
const READ_BYTES_MAX: usize = 8 * 1024 - 1;
/// What hyper keeps for each byte of the largest request head.
const BYTES_PER_HEAD_BYTE: usize = 2;
/// Time after which an idle connection is closed, as its client may have disappeared. A request sent at that exact
/// moment fails, so the value avoids common polling intervals.
const IDLE_TIMEOUT: Duration = Duration::from_secs(7_477);
/// Idle timeout of the metrics and console listeners, which allow few connections.
const SHORT_IDLE_TIMEOUT: Duration = Duration::from_secs(137);

/// Time that a connection may take to send the head of a request, and to begin the next one.
#[derive(Clone, Copy)]
struct Timeouts {
    head: Duration,
    idle: Duration,
}

impl Timeouts {
    /// A link may pause anywhere in a request, and the client is charged for what it has sent.
    const AUTHENTICATED: Self = Self {
        head: IDLE_TIMEOUT,
        idle: IDLE_TIMEOUT,
    };

    const fn before_authentication(options: &ServerOptions) -> Self {
        Self {
            head: options.header_timeout,
            idle: SHORT_IDLE_TIMEOUT,
        }
    }
}

/// Serves the HTTP endpoints and the JSON gateway.
pub(crate) async fn serve_gateway(
    cx: Rc<IoContext>,
    info: ConnectionInfo,
    socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    stop: ShutdownSignal,
) -> io::Result<()> {
    let options = Arc::clone(&cx.options);
    let (scope, identity) = (info.scope, info.identity.clone());
    let timeouts = match scope {
        ListenerScope::Metrics => Timeouts::before_authentication(&options),
        _ => Timeouts::AUTHENTICATED,
    };
    let info = Rc::new(info);
    let grown_buffers = GrownBuffers::new(&cx, &info);
    let upgrade = Rc::new(Cell::new(None));
    let service_upgrade = Rc::clone(&upgrade);

    // An administrator who revokes their own certificate must still get the response. No later request is served.
    let is_change = Rc::new(Cell::new(false));
    let service_is_change = Rc::clone(&is_change);
    let context = Rc::clone(&cx);
    let revoked = async {
        tokio::select! {
            _ = identity.wait_revoked() => {}
            () = context.turned_away(scope, &identity) => {}
        }
        if is_change.get() {
            sleep(REVOKED_DRAIN_TIMEOUT).await;
        }
    };

    let service = service_fn(move |request: Request<Incoming>| {
        let is_change = Rc::clone(&service_is_change);
        let cx = Rc::clone(&cx);
        let upgrade = Rc::clone(&service_upgrade);
        let info = Rc::clone(&info);
        async move {
            is_change.set(
                request.method() == Method::POST && gateway::is_admin_path(request.uri().path()),
            );
            let mut response = gateway::respond(&cx, &info, request).await;
            upgrade.set(response.body_mut().take_upgrade());
            Ok::<_, Infallible>(response)
        }
    });
    let socket = (socket, Some(grown_buffers));
    serve(socket, service, &options, revoked, timeouts, stop).await?;

    if let Some(after_http) = upgrade.take() {
        tokio::select! {
            biased;
            _ = identity.wait_revoked() => {}
            () = context.turned_away(scope, &identity) => {}
            () = after_http => {}
        }
    }

    Ok(())
}

/// Serves requests with `router`, adding `client`, `slot` and `progress` to the extensions of each.
pub(crate) async fn serve_router(
    router: Router,
    (client, slot, progress): (
        kvorum_member::ConnectionInfo,
        Option<kvorum_net::ConnectionSlot>,
        Arc<ConnectionProgress>,
    ),
    socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    options: &ServerOptions,
    identity: &ClientIdentity,
    stop: ShutdownSignal,
) -> io::Result<()> {
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(client.clone());
        request.extensions_mut().insert(Arc::clone(&progress));
        if let Some(slot) = slot.clone() {
            request.extensions_mut().insert(slot);
        }
        router.clone().oneshot(request)
    });
    // These listeners allow only a few connections.
    serve(
        (socket, None),
        service,
        options,
        identity.wait_revoked(),
        Timeouts::before_authentication(options),
        stop,
    )
    .await
}

/// Serves a connection until it closes or `revoked` completes. When the listener stops, the request in flight may
/// complete within the drain timeout.
async fn serve<S, B>(
    (socket, mut grown_buffers): (
        impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        Option<GrownBuffers>,
    ),
    service: S,
    options: &ServerOptions,
    revoked: impl Future,
    timeouts: Timeouts,
    mut stop: ShutdownSignal,
) -> io::Result<()>
where
    S: Service<Request<Incoming>, Response = Response<B>>,
    S::Error: Into<Box<dyn Error + Send + Sync>>,
    B: Body + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let phase = PhaseTracker::new();
    let (reader, writer) = tokio::io::split(socket);
    let reader = TrackedReads {
        reader,
        phase: phase.clone(),
    };
    let socket = tokio::io::join(reader, writer);

    let tracker = phase.clone();
    let service = service_fn(move |request| {
        let busy = tracker.begin_request();
        let response = service.call(request);
        async move {
            // The body carries the guard, as a request lasts until its response is sent.
            let keep_busy = move |error| {
                let _busy = &busy;
                error
            };
            let response = response.await;
            response.map(|response| response.map(|body| body.map_err(keep_busy)))
        }
    });

    let connection = http1::Builder::new()
        // Matches etcd: scripts search the output of `curl -i` for `Content-Type`.
        .title_case_headers(true)
        // hyper's timeout would also run between requests.
        .header_read_timeout(None)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(socket), service)
        .with_upgrades();
    let mut connection = pin!(connection);

    let out_of_memory = std::future::poll_fn(|_| {
        let bytes = phase.peak_head_bytes() * BYTES_PER_HEAD_BYTE;
        match grown_buffers.as_mut().map(|buffers| buffers.cover(bytes)) {
            Some(Err(error)) => Poll::Ready(error),
            Some(Ok(())) | None => Poll::Pending,
        }
    });

    let served = tokio::select! {
        biased;
        // HTTP/1 has no message for closing the connection.
        _ = revoked => return Ok(()),
        served = connection.as_mut() => served,
        error = out_of_memory => return Err(error),
        () = phase.timed_out(timeouts) => return Err(io::ErrorKind::TimedOut.into()),
        () = stop.wait() => {
            connection.as_mut().graceful_shutdown();
            let drained = timeout(options.drain_timeout, connection).await;
            drained.unwrap_or(Ok(()))
        }
    };
    served.map_err(io::Error::other)
}

/// Reads in small steps, and reports them to the phase.
struct TrackedReads<R> {
    reader: R,
    phase: PhaseTracker,
}

impl<R: AsyncRead + Unpin> AsyncRead for TrackedReads<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let reader = Pin::new(&mut self.reader);
        let polled = read_at_most(READ_BYTES_MAX, buffer, |part| reader.poll_read(task, part));
        self.phase.on_read(buffer.filled().len() - before);
        polled
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Idle,
    /// This many bytes of a request head have arrived.
    Head(usize),
    Busy,
}

/// Phase of a connection, which determines its timeout.
#[derive(Clone)]
struct PhaseTracker {
    phase: watch::Sender<Phase>,
    peak_head_bytes: Arc<AtomicUsize>,
}

/// Keeps a connection in the phase `Busy`.
struct BusyGuard(PhaseTracker);

impl PhaseTracker {
    fn new() -> Self {
        Self {
            phase: watch::Sender::new(Phase::Idle),
            peak_head_bytes: Arc::default(),
        }
    }

    fn on_read(&self, bytes: usize) {
        // Only the first bytes notify, because the timeout starts again with each notification.
        self.phase.send_if_modified(|phase| match phase {
            Phase::Idle if bytes > 0 => {
                *phase = Phase::Head(bytes);
                true
            }
            Phase::Head(received) => {
                *received += bytes;
                self.peak_head_bytes.fetch_max(*received, Ordering::Relaxed);
                false
            }
            Phase::Idle | Phase::Busy => false,
        });
    }

    /// Returns the size of the largest request head that took several reads, in bytes.
    fn peak_head_bytes(&self) -> usize {
        self.peak_head_bytes.load(Ordering::Relaxed)
    }

    fn begin_request(&self) -> BusyGuard {
        self.phase.send_replace(Phase::Busy);
        BusyGuard(self.clone())
    }

    /// Returns once a phase has lasted too long.
    async fn timed_out(&self, timeouts: Timeouts) {
        let mut phases = self.phase.subscribe();
        loop {
            let limit = match *phases.borrow_and_update() {
                Phase::Idle => timeouts.idle,
                Phase::Head(_) => timeouts.head,
                Phase::Busy => Duration::MAX,
            };
            if timeout(limit, phases.changed()).await.is_err() {
                return;
            }
        }
    }
}

impl Drop for BusyGuard {
    fn drop(&mut self) {
        self.0.phase.send_replace(Phase::Idle);
    }
}

#[cfg(test)]
mod tests {
    use std::{net::Ipv4Addr, time::Duration};

    use axum::routing::get;
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[tokio::test]
    async fn drain_timeout_bounds_shutdown() {
        let router = Router::new().route("/", get(std::future::pending::<()>));
        let client = kvorum_member::ConnectionInfo {
            address: Ipv4Addr::LOCALHOST.into(),
            local_address: None,
            admin: None,
            key: None,
        };

        let options = ServerOptions {
            drain_timeout: Duration::from_millis(1),
            ..ServerOptions::default()
        };
        let (mut browser, socket) = tokio::io::duplex(1024);
        let request = b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n";
        browser.write_all(request).await.expect("open");

        let (stopping, stop) = ShutdownSignal::new();
        stopping.send_replace(true);
        let identity = ClientIdentity::Anonymous;
        let served = serve_router(
            router,
            (client, None, ConnectionProgress::new()),
            socket,
            &options,
            &identity,
            stop,
        )
        .await;
        served.expect("ends without an error");
    }
}
