//! One HTTP/2 connection, served by hyper: gRPC calls, the JSON gateway and the HTTP endpoints.
//!
//! The calls run in the connection's task, and each pass over the connection ends in one write ([`CoalescingIo`]),
//! which keeps small calls cheap.

use std::{
    cell::Cell,
    convert::Infallible,
    io,
    pin::{Pin, pin},
    rc::Rc,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http::{Request, Response};
use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    task::coop::unconstrained,
    time::{Instant, Sleep, sleep, timeout_at},
};

use crate::access::client_identity::ClientIdentity;
use crate::call::{server_streaming, unary};
use crate::connection::calls::{OpenCall, OpenCalls};
use crate::connection::info::ConnectionInfo;
use crate::context::IoContext;
use crate::error::Status;
use crate::gateway;
use crate::grpc::framing::FrameBuf;
use crate::grpc::message_stream::RequestBody;
use crate::grpc::response_writer::EncodedResponse;
use crate::grpc::{framing, headers};
use crate::limits::receive::stream_window_bytes;
use crate::listener::call_body::CallBody;
use crate::listener::coalescing_io::CoalescingIo;
use crate::listener::grown_buffers::GrownBuffers;
use crate::listener::io_pause::IoPause;
use crate::listener::read_check::ReadCheck;
use crate::options::{ListenerScope, ServerOptions};
use crate::route::{Rpc, Stream};
use crate::services::reflection;
use crate::shutdown::ShutdownSignal;

/// Receive window of the connection. h2 allows half of it for buffered small messages, at 256 bytes each, and a client
/// may renew thousands of leases at once on one stream.
const WINDOW_BYTES: u32 = 16 * 1024 * 1024;
/// Maximum header size of one request; large enough for tokens.
const HEADER_BYTES_MAX: u32 = 64 * 1024;
/// Maximum number of streams that the client resets before they are accepted. Must allow for canceling a batch of
/// calls.
const RESET_STREAMS_MAX: usize = 256;
/// Maximum number of bytes that a stream buffers while its client does not read. (grpc-go: defaultWriteQuota)
const SEND_BUFFER_BYTES: usize = 64 * 1024;
/// Hard limit of open calls per connection, regardless of the setting: even an idle call uses memory.
const CALLS_MAX: u32 = 64 * 1024;
/// Maximum number of calls handled in one pass before yielding to the thread's other connections.
const PASS_CALLS_MAX: usize = 256;
/// Maximum number of bytes read before the calls in them are started. h2 closes a connection that has several thousand
/// unconsumed small messages.
const PASS_READ_BYTES: usize = 64 * 1024;
/// Bytes written in one pass from which the thread's other connections go first.
const PASS_WRITE_BYTES: usize = 32 * 1024;
/// What h2 keeps of a call that has ended, in bytes: the slots of its stream and of its response's frames.
const ENDED_CALL_BYTES: usize = 1024;
/// What h2 keeps for each byte of the largest header block, which it collects and decompresses.
const BYTES_PER_HEADER_BYTE: usize = 3;
/// Most that h2 has decoded from the first frames of a header block, in bytes. One byte can stand for a whole header.
const DECODED_HEADERS_BYTES: usize = 192 * 1024;

/// Time that running calls may take after the certificate of their client has been revoked.
pub(super) const REVOKED_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Minimum time that a connection may take to send the reason before it closes.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum amount of data that is read and discarded during that time, in bytes.
const DISCARD_BYTES_MAX: usize = 256 * 1024;

/// Serves a connection until it closes, or until the listener stops and its calls have completed.
pub(crate) async fn serve<S>(
    cx: Rc<IoContext>,
    info: ConnectionInfo,
    socket: S,
    read_ahead: Bytes,
    stop: ShutdownSignal,
) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin + 'static,
{
    let socket = CoalescingIo::new(socket, read_ahead, info.limiter.memory.stream_buffers());

    // h2's buffers are freed before the wait for the client.
    let (outcome, drain_deadline) = serve_calls(cx, info, socket.clone(), stop).await;
    let is_closed_by_client = outcome.is_ok() && drain_deadline.is_none();
    let earliest = Instant::now() + CLOSE_TIMEOUT;
    let deadline = drain_deadline.map_or(earliest, |deadline| deadline.max(earliest));
    let _ = timeout_at(deadline, close(socket, !is_closed_by_client)).await;
    outcome
}

/// Returns the outcome of the connection and, if it has been drained, the deadline for that.
async fn serve_calls<S>(
    cx: Rc<IoContext>,
    mut info: ConnectionInfo,
    socket: CoalescingIo<S>,
    mut stop: ShutdownSignal,
) -> (io::Result<()>, Option<Instant>)
where
    S: AsyncRead + AsyncWrite + Unpin + 'static,
{
    let calls = OpenCalls::default();
    info.calls = calls.executor().clone();
    info.is_multiplexed = true;
    let (scope, identity) = (info.scope, info.identity.clone());
    let info = Rc::new(info);
    let grown_buffers = GrownBuffers::new(&cx, &info);
    let read_check = ReadCheck::new(Arc::clone(&info.read_receipt));
    let finite_calls = Rc::new(Cell::new(0));
    let service = {
        let cx = Rc::clone(&cx);
        let finite_calls = Rc::clone(&finite_calls);
        service_fn(move |request| respond(&cx, &info, &finite_calls, request))
    };

    let options = &cx.options;
    let mut connection = Box::pin(
        http2::Builder::new(calls.executor().clone())
            .auto_date_header(false)
            .initial_stream_window_size(stream_window_bytes(cx.handle.memory().capacity_bytes()))
            .initial_connection_window_size(WINDOW_BYTES)
            .max_concurrent_streams(options.max_concurrent_streams.min(CALLS_MAX))
            .max_header_list_size(HEADER_BYTES_MAX)
            .max_pending_accept_reset_streams(RESET_STREAMS_MAX)
            .max_send_buf_size(SEND_BUFFER_BYTES)
            .serve_connection(TokioIo::new(socket.clone()), service),
    );
    let mut driver = Driver {
        connection: connection.as_mut(),
        socket,
        calls,
        peak_calls: 0,
        grown_buffers,
        is_too_large: false,
        keepalive: Keepalive::new(options),
        read_check,
        io_pause: None,
    };

    // A connection that has outgrown its client's share ends as at a shutdown, and the client opens a small one.
    let served = std::future::poll_fn(|task| match driver.poll(task) {
        Poll::Pending if driver.is_too_large => Poll::Ready(None),
        polled => polled.map(Some),
    });

    let outcome = tokio::select! {
        biased;
        // Checked first, so that no request is processed after a revocation.
        () = std::future::poll_fn(|_| poll_revoked(&cx, &identity)) => None,
        outcome = served => outcome,
        () = stop.wait() => None,
        () = cx.turned_away(scope, &identity) => None,
        _ = identity.wait_revoked() => None,
    };
    if let Some(outcome) = outcome {
        return (outcome, None);
    }

    let drain_timeout = match identity.revocation_error() {
        Some(_) => REVOKED_DRAIN_TIMEOUT,
        None => options.drain_timeout,
    };
    let deadline = Instant::now() + drain_timeout;
    let drained = timeout_at(deadline, drain(&mut driver, &finite_calls)).await;
    (drained.unwrap_or(Ok(())), Some(deadline))
}

/// Flushes the final frames, such as a GOAWAY with its reason.
async fn close<S>(socket: CoalescingIo<S>, should_linger: bool) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    socket.allow_reading(usize::MAX);
    std::future::poll_fn(|task| socket.poll_flush_buffer(task)).await?;
    if should_linger {
        lingering_close(socket).await?;
    }
    Ok(())
}

/// Ready if the client is no longer accepted. Other branches of the select wake the task.
fn poll_revoked(cx: &IoContext, identity: &ClientIdentity) -> Poll<()> {
    match cx.cert_connections.check(identity) {
        Ok(()) => Poll::Pending,
        Err(_) => Poll::Ready(()),
    }
}

/// Shuts down the write side and reads until the client closes. Closing a socket with unread data would reset it, and
/// the client could lose the GOAWAY frame.
async fn lingering_close<S>(mut socket: CoalescingIo<S>) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    socket.shutdown().await?;
    // Bounded, in case the client keeps sending.
    let mut unread = [0; 1024];
    let mut discarded = 0;
    while discarded < DISCARD_BYTES_MAX {
        // Each read is a pass of its own, or the budget for frames would stop it.
        let read = std::future::poll_fn(|task| {
            socket.allow_reading(usize::MAX);
            pin!(socket.read(&mut unread)).poll(task)
        });
        match read.await? {
            0 => break,
            count => discarded += count,
        }
    }
    Ok(())
}

/// The subset of hyper's connection API that is used here.
trait Connection: Future<Output = hyper::Result<()>> {
    /// Sends GOAWAY.
    fn graceful_shutdown(self: Pin<&mut Self>);
}

impl<I, S, B, E> Connection for http2::Connection<I, S, E>
where
    Self: Future<Output = hyper::Result<()>>,
    S: hyper::service::HttpService<Incoming, ResBody = B>,
    S::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    I: hyper::rt::Read + hyper::rt::Write + Unpin,
    B: hyper::body::Body + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    E: hyper::rt::bounds::Http2ServerConnExec<S::Future, B>,
{
    fn graceful_shutdown(self: Pin<&mut Self>) {
        Self::graceful_shutdown(self);
    }
}

/// The connection and its calls, polled together.
struct Driver<'a, S, C> {
    connection: Pin<&'a mut C>,
    socket: CoalescingIo<S>,
    calls: OpenCalls,
    /// Most calls that were open at once.
    peak_calls: usize,
    grown_buffers: GrownBuffers,
    /// True once the client has had no room for what h2 keeps.
    is_too_large: bool,
    keepalive: Keepalive,
    read_check: ReadCheck,
    /// Pause after a long pass.
    io_pause: Option<Arc<IoPause>>,
}

/// Polls a socket even if the connection's calls have used up the task's cooperative budget.
fn poll_unconstrained<T>(
    poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
    task: &mut Context<'_>,
) -> Poll<T> {
    pin!(unconstrained(std::future::poll_fn(poll))).poll(task)
}

/// Detects dead clients on idle connections. hyper has its own keepalive, but it reads the clock for each frame.
struct Keepalive {
    timer: Pin<Box<Sleep>>,
    awaiting_pong: bool,
    /// True if the client has sent something since the timer was set.
    has_received: bool,
    interval: Duration,
    timeout: Duration,
}

impl Keepalive {
    fn new(options: &ServerOptions) -> Self {
        Self {
            timer: Box::pin(sleep(options.keepalive_interval)),
            awaiting_pong: false,
            has_received: false,
            interval: options.keepalive_interval,
            timeout: options.keepalive_timeout,
        }
    }

    /// Ready if the client has not responded to a ping in time.
    fn poll<S>(&mut self, socket: &CoalescingIo<S>, task: &mut Context<'_>) -> Poll<()>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        while self.timer.as_mut().poll(task).is_ready() {
            let has_received = std::mem::take(&mut self.has_received);
            if self.awaiting_pong && !has_received {
                return Poll::Ready(());
            }

            self.awaiting_pong = !self.awaiting_pong;
            let pause = if self.awaiting_pong {
                socket.ping();
                self.timeout
            } else {
                self.interval
            };
            self.timer.as_mut().reset(Instant::now() + pause);
        }
        Poll::Pending
    }
}

impl<S, C> Driver<'_, S, C>
where
    S: AsyncRead + AsyncWrite + Unpin,
    C: Connection,
{
    /// Runs one pass: polls the woken calls, reads and starts new ones, then flushes all output in one write.
    fn poll(&mut self, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io_pause.take_if(|pause| pause.is_over());
        if self.io_pause.is_some() {
            return Poll::Pending;
        }

        let mut ended = 0;
        let mut has_received = false;
        loop {
            while ended < PASS_CALLS_MAX && self.calls.poll_ended(task).is_ready() {
                ended += 1;
            }

            let is_full = ended >= PASS_CALLS_MAX;
            let readable = if is_full { 0 } else { PASS_READ_BYTES };
            self.socket.allow_reading(readable);
            let connection = &mut self.connection;
            let polled = poll_unconstrained(|task| connection.as_mut().poll(task), task);
            if let Poll::Ready(closed) = polled {
                self.calls.drop_started();
                return Poll::Ready(closed.map_err(io::Error::other));
            }

            let open = self.calls.len();
            let started = self.calls.take_started(PASS_CALLS_MAX - ended, task);
            self.peak_calls = self.peak_calls.max(open + started);
            ended = PASS_CALLS_MAX.min(ended + started);

            // The first read may have brought a message for an open stream, whose response then joins this write.
            let is_first_read = !has_received && self.socket.take_received();
            has_received |= is_first_read;
            let may_respond = is_first_read && open > 0 && !self.socket.has_stopped_reading();

            // Otherwise stop if no call was started: a client can send an endless stream of other frames.
            if is_full || (started == 0 && !may_respond) {
                break;
            }
        }

        if ended >= PASS_CALLS_MAX {
            // Yield to other connections.
            task.waker().wake_by_ref();
        } else if self.socket.has_stopped_reading() {
            // The read budget was spent on frames that start no calls.
            self.io_pause = Some(IoPause::start(task));
        }

        let socket = &self.socket;
        has_received |= socket.take_received();
        self.read_check.poll(has_received, || socket.ping(), task);
        self.keepalive.has_received |= has_received;

        let is_dead = self.keepalive.poll(socket, task).is_ready();
        let flushed = poll_unconstrained(|task| socket.poll_flush_buffer(task), task);
        if let Poll::Ready(Err(error)) = flushed {
            return Poll::Ready(Err(error));
        }
        if socket.take_written() >= PASS_WRITE_BYTES {
            self.io_pause.get_or_insert_with(|| IoPause::start(task));
        }

        self.is_too_large = self.grown_buffers.cover(self.grown_bytes()).is_err();
        if is_dead {
            Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
        } else if self.is_too_large && self.socket.header_blocks().expects_continuation {
            // The client has no memory for the rest of its headers.
            Poll::Ready(Err(io::ErrorKind::OutOfMemory.into()))
        } else {
            Poll::Pending
        }
    }

    /// Returns the memory that h2 holds beyond that of a new connection and of the open calls, in bytes.
    fn grown_bytes(&self) -> usize {
        // An open call is charged for more than twice its slots. So small bursts do not end a client's many streams.
        let ended_calls = self.peak_calls.saturating_sub(2 * self.calls.len());
        let headers = self.socket.header_blocks();
        let decoded_bytes = if headers.expects_continuation {
            DECODED_HEADERS_BYTES
        } else {
            0
        };

        ended_calls * ENDED_CALL_BYTES + headers.peak_bytes * BYTES_PER_HEADER_BYTE + decoded_bytes
    }
}

/// Sends GOAWAY, accepts the calls that the client has sent before it saw that, and completes those that have a finite
/// response. Other streams end with the connection, which makes clients resume them on another member.
async fn drain<S, C>(driver: &mut Driver<'_, S, C>, finite_calls: &Cell<usize>) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin,
    C: Connection,
{
    driver.connection.as_mut().graceful_shutdown();
    std::future::poll_fn(|task| {
        if let Poll::Ready(closed) = driver.poll(task) {
            return Poll::Ready(closed);
        }

        // Without calls, h2 closes the connection itself, after it has sent the responses that wait for their window.
        let has_only_streams = finite_calls.get() == 0 && driver.calls.len() > 0;
        if has_only_streams && driver.socket.has_flushed_final_goaway() {
            return Poll::Ready(Ok(()));
        }
        Poll::Pending
    })
    .await
}

/// Pending response. Boxed, because hyper moves it several times.
type ResponseFuture = Pin<Box<dyn Future<Output = Result<Response<CallBody>, Infallible>>>>;

/// Handles one request. Not an async function: its future would be as large as the largest kind of request, and
/// allocations above a kilobyte are several times slower.
fn respond(
    cx: &Rc<IoContext>,
    info: &Rc<ConnectionInfo>,
    finite_calls: &Rc<Cell<usize>>,
    request: Request<Incoming>,
) -> ResponseFuture {
    let cx = Rc::clone(cx);
    let info = Rc::clone(info);
    let route = cx.routes.find(request.uri().path()).cloned();
    let is_call = route.is_ok() || headers::is_grpc(request.headers());
    let admitted = info.small_calls.admit(request.headers());
    if info.scope != ListenerScope::Client || !is_call {
        let open = OpenCall::new(finite_calls, None);
        return Box::pin(async move {
            let response = match admitted {
                Ok(_memory) => gateway::respond(&cx, &info, request).await,
                Err(error) => gateway::error_response(&error.into()),
            };
            Ok(response.map(|body| CallBody::http(body, open)))
        });
    }

    if let Some(rejection) = headers::reject_response(&request) {
        return ready_response(rejection.map(|()| CallBody::empty()));
    }

    let route = match route {
        Ok(route) => route,
        Err(_) if reflection::is_reflection(request.uri().path()) => {
            return Box::pin(async move { Ok(reflect(&cx, &info, request).await) });
        }
        Err(status) => return ready_response(error_response(&status)),
    };

    let memory = match admitted {
        Ok(memory) => memory,
        Err(error) => return ready_response(error_response(&error.into())),
    };

    let (head, body) = request.into_parts();
    let headers = head.headers;
    let body = RequestBody::Http2(body);
    match route.rpc {
        Rpc::Unary(rpc) => {
            let open = OpenCall::new(finite_calls, Some(memory));
            Box::pin(async move {
                let result = unary::handle(&cx, &info, &route, rpc, &headers, body).await;
                Ok(match result {
                    Ok(response) => unary_response(&info, response, open),
                    Err(status) => error_response(&status),
                })
            })
        }
        Rpc::Stream(rpc) => {
            let is_finite = matches!(rpc, Stream::Range | Stream::Snapshot);
            let open = is_finite.then(|| OpenCall::new(finite_calls, None));
            Box::pin(async move {
                let _memory = memory;
                let started = server_streaming::start(&cx, &info, &route, rpc, headers, body, open);
                Ok(match started.await {
                    Ok(events) => framing::response_head().map(|()| CallBody::stream(events)),
                    Err(status) => error_response(&status),
                })
            })
        }
    }
}

fn ready_response(response: Response<CallBody>) -> ResponseFuture {
    Box::pin(std::future::ready(Ok(response)))
}

/// Returns the response to a unary call that has succeeded. `open` counts the call until the response has been sent.
fn unary_response(
    info: &ConnectionInfo,
    response: EncodedResponse,
    open: OpenCall,
) -> Response<CallBody> {
    let body = match response.into_small() {
        Ok(message) => CallBody::message(FrameBuf::Charged {
            _charge: info.unread_responses.charge(message.len()),
            _open: open,
            message,
        }),
        Err(large) => CallBody::large(large.into_large(info, Some(open))),
    };
    framing::response_head().map(|()| body)
}

/// Handles a call to the reflection service.
async fn reflect(
    cx: &IoContext,
    info: &ConnectionInfo,
    request: Request<Incoming>,
) -> Response<CallBody> {
    let open = match info.limiter.open_stream() {
        Ok(open) => open.into_owned(&info.limiter),
        Err(error) => return error_response(&error.into()),
    };
    let memory = match cx.hold_memory(info, reflection::CALL_BYTES).await {
        Ok(memory) => memory,
        Err(status) => return error_response(&status),
    };

    let response = reflection::reflect(request).await;
    response.map(|body| CallBody::service(body, (open, memory)))
}

fn error_response(status: &Status) -> Response<CallBody> {
    framing::error_response(status).map(|()| CallBody::empty())
}
