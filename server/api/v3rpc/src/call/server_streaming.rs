//! Streaming calls: access checks, flow-controlled responses, and the events that terminate a stream.

use std::cell::{Cell, RefCell};
use std::future::{pending, poll_fn};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use kvorum_core::Error;
use kvorum_telemetry::ClientOrigin;

use crate::access::client_identity::ClientIdentity;
use crate::access::credentials::Credentials;
use crate::access::rule::AccessRule;
use crate::call::learner;
use crate::connection::calls::OpenCall;
use crate::connection::calls::Watchdog;
use crate::connection::info::ConnectionInfo;
use crate::connection::instance::Attempt;
use crate::context::IoContext;
use crate::error::{Code, Status};
use crate::grpc::framing::FrameBuf;
use crate::grpc::message_stream::{MessageStream, RequestBody};
use crate::grpc::metadata::Metadata;
use crate::grpc::read_ahead;
use crate::grpc::response_stream::{ResponseStream, UNSENT_FREE_BYTES};
use crate::grpc::stream_traffic::StreamTraffic;
use crate::limits::backlog::SharedBacklog;
use crate::limits::client::{ClientLimiter, OpenStreamGuard};
use crate::metrics::CallRecord;
use crate::route::{Route, Stream};
use crate::services::internal_client::InternalClient;
use crate::services::{health, lease, lock, range_stream, snapshot, watch};

/// Number of consecutive checks without a leader, one per election timeout, after which a stream that requires one
/// ends.
const LEADERLESS_CHECKS: u32 = 3;
/// Time that a stream has to finish after its deadline, the revocation of its user or the loss of the leader. After
/// that it is reset, because its client is not reading.
const END_GRACE: Duration = Duration::from_secs(1);

/// Memory of an open stream, without its watchers and its buffered responses, in bytes.
const STREAM_BYTES: usize = 8 * 1024;

/// Running call.
type Handler = Pin<Box<dyn Future<Output = Result<(), Status>>>>;

/// Responses of one call, produced on demand.
pub(crate) struct ResponseEvents {
    /// `None` once the call has ended.
    handler: Option<Handler>,
    next: Rc<RefCell<Option<FrameBuf>>>,
    error: Option<Status>,
}

impl ResponseEvents {
    /// Returns the next payload, which may have several messages, or `None` at the end.
    pub(crate) fn poll_next(&mut self, task: &mut Context<'_>) -> Poll<Option<FrameBuf>> {
        if let Some(handler) = &mut self.handler
            && let Poll::Ready(outcome) = handler.as_mut().poll(task)
        {
            self.handler = None;
            self.error = outcome.err();
        }
        match self.next.take() {
            Some(payload) => Poll::Ready(Some(payload)),
            None if self.handler.is_none() => Poll::Ready(None),
            None => Poll::Pending,
        }
    }

    /// Returns the error that has ended the call, if there was one.
    pub(crate) fn take_error(&mut self) -> Option<Status> {
        self.error.take()
    }
}

/// Checks a streaming call and starts it. Keeps `open` until its last response has been sent.
pub(crate) async fn start(
    cx: &Rc<IoContext>,
    info: &Rc<ConnectionInfo>,
    route: &Rc<Route>,
    rpc: Stream,
    headers: HeaderMap,
    body: RequestBody,
    open: Option<OpenCall>,
) -> Result<ResponseEvents, Status> {
    let mut record = CallRecord::new(&route.metrics);
    let credentials = Credentials::read(&cx.options, &info.identity, &info.client, &headers);
    // The stream keeps some of them, such as its token.
    let header_bytes: usize = headers.values().map(|value| value.len()).sum();
    let checked = async {
        let guard = info.limiter.open_stream()?;
        cx.cert_connections.check(&info.identity)?;
        let metadata = check_access(cx, route, rpc, &headers, &credentials, info).await?;
        let memory = cx.hold_memory(info, STREAM_BYTES + header_bytes).await?;
        Ok::<_, Status>((guard, metadata, memory))
    };
    let (guard, metadata, memory) = match checked.await {
        Ok(checked) => checked,
        Err(status) => {
            record.code = status.code;
            return Err(status);
        }
    };

    let termination = Termination {
        identity: info.identity.clone(),
        credentials: credentials.clone(),
        timeout: metadata.timeout,
        require_leader: metadata.require_leader,
    };
    let terminated = terminated(cx, info, termination);
    let next = Rc::default();
    let watchers = Rc::default();

    let origin = info.origin(&headers);
    let traffic = StreamTraffic {
        recorder: cx.traffic.clone(),
        client: origin.clone(),
        method: route.name,
        key: None,
    };

    let body = match rpc {
        Stream::Watch | Stream::LeaseKeepAlive => read_ahead::charged(body, info),
        _ => body,
    };

    let call = StreamCall {
        guard: guard.into_owned(&info.limiter),
        origin,
        messages: MessageStream::new(
            body,
            cx.options.message_bytes_max(),
            info,
            metadata.encoding,
        ),
        out: ResponseStream {
            next: Rc::clone(&next),
            unsent: SharedBacklog::new(info.limiter.memory.stream_buffers(), UNSENT_FREE_BYTES),
            route: Rc::clone(route),
            bytes: Rc::clone(&cx.bytes),
            info: Rc::clone(info),
            traffic,
            watchers: Rc::clone(&watchers),
            open,
        },
        credentials,
    };

    let cx = Rc::clone(cx);
    let handler = async move {
        // Move the entire record into the future: it counts the end of the call when dropped.
        let mut record = record;
        let _memory = memory;
        let outcome = tokio::select! {
            biased;
            status = terminated => Err(status),
            outcome = call.handle(&cx, rpc) => outcome,
        };
        record.code = outcome
            .as_ref()
            .map_or_else(|status| status.code, |()| Code::Ok);
        record_stream_failure(&cx, rpc, record.code);

        // The client causes these two errors itself.
        let is_chosen = matches!(record.code, Code::Cancelled | Code::DeadlineExceeded);
        if let (Some(watchers), Err(status), false) = (watchers.take(), &outcome, is_chosen) {
            watchers.end_all(&status.message);
        }
        outcome
    };

    Ok(ResponseEvents {
        handler: Some(Box::pin(handler)),
        next,
        error: None,
    })
}

/// Returns a future that resolves when the current call must terminate. Its stream is reset if the call does not finish
/// within the grace period.
fn terminated(
    cx: &Rc<IoContext>,
    info: &ConnectionInfo,
    termination: Termination,
) -> Pin<Box<dyn Future<Output = Status>>> {
    let cx = Rc::clone(cx);
    if !info.calls.has_watchdogs() {
        return Box::pin(async move { termination.wait(&cx).await });
    }

    // Only the watchdog polls the termination events, because a call is polled several times for each response.
    let reason = Rc::new(Cell::new(None));
    let watchdog_reason = Rc::clone(&reason);
    info.calls.reset_after(Watchdog::Call, async move {
        watchdog_reason.set(Some(termination.wait(&cx).await));
        // Wakes the call, which takes the reason.
        tokio::task::yield_now().await;
        tokio::time::sleep(END_GRACE).await;
    });
    Box::pin(poll_fn(move |_| {
        reason.take().map_or(Poll::Pending, Poll::Ready)
    }))
}

/// Counts a stream that has ended because of an invalid message. Only then does the server end it with these codes.
fn record_stream_failure(cx: &IoContext, rpc: Stream, code: Code) {
    let name = match rpc {
        Stream::Watch => "watch",
        Stream::LeaseKeepAlive => "lease-keepalive",
        _ => return,
    };
    if matches!(code, Code::Internal | Code::ResourceExhausted) {
        cx.metrics.record_stream_failure(name);
    }
}

/// Checks a call before any message is read.
async fn check_access<'a>(
    cx: &IoContext,
    route: &Route,
    rpc: Stream,
    headers: &'a HeaderMap,
    credentials: &Credentials,
    info: &ConnectionInfo,
) -> Result<Metadata<'a>, Status> {
    cx.check_ready(route, false).await?;
    let metadata = cx.check_call(headers, true)?;
    if learner::is_restricted(&cx.handle, route) && !learner::allows_stream(rpc) {
        return Err(Error::NotForLearner.into());
    }

    // Rules that apply to the individual requests of a stream are checked with each request.
    if !matches!(route.rule, AccessRule::Public | AccessRule::KeyPermissions) {
        let caller = credentials.identify(&cx.handle).await?;
        let has_cluster_ca = cx.cert_connections.has_cluster_ca();
        let allowed = route
            .rule
            .check(&cx.handle, has_cluster_ca, &caller, &Bytes::new());
        if let Err(status) = &allowed {
            let attempt = Attempt {
                connection: &info.client,
                caller: &caller.auth_info,
                method: route.name,
                kind: None,
            };
            attempt.fail(&cx.handle, status, &[]);
        }
        allowed?;
    }

    Ok(metadata)
}

/// External events that terminate a call.
struct Termination {
    identity: ClientIdentity,
    credentials: Credentials,
    timeout: Option<Duration>,
    require_leader: bool,
}

impl Termination {
    /// Waits until the call must terminate, and returns the reason.
    async fn wait(&self, cx: &IoContext) -> Status {
        let timeout = async {
            match self.timeout {
                Some(timeout) => tokio::time::sleep(timeout).await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            status = wait_revoked(cx, &self.identity, self.credentials.clone()) => status,
            () = timeout => Status::deadline_exceeded(),
            () = wait_leader_lost(cx), if self.require_leader => Error::NoLeader.into(),
        }
    }
}

/// Streaming call that has passed the checks.
struct StreamCall {
    guard: OpenStreamGuard<Arc<ClientLimiter>>,
    credentials: Credentials,
    origin: ClientOrigin,
    messages: MessageStream,
    out: ResponseStream,
}

impl StreamCall {
    async fn handle(self, cx: &IoContext, rpc: Stream) -> Result<(), Status> {
        let Self {
            guard,
            credentials,
            origin,
            mut messages,
            mut out,
        } = self;

        let handle = &cx.handle;
        let limiter = guard.limiter();
        let messages = &mut messages;
        let out = &mut out;
        match rpc {
            Stream::Watch => {
                let bytes_max = cx.options.message_bytes_max();
                watch::watch(handle, bytes_max, &credentials, origin, messages, out).await
            }
            Stream::LeaseKeepAlive => {
                lease::keep_alive(handle, limiter, &credentials, origin, messages, out).await
            }
            Stream::Range => {
                let chunk_bytes = cx.options.max_request_bytes;
                range_stream::range_stream(
                    handle,
                    chunk_bytes,
                    limiter,
                    &credentials,
                    messages,
                    out,
                )
                .await
            }
            Stream::Observe => {
                let client = InternalClient {
                    handle: handle.clone(),
                    credentials,
                    from: origin.address,
                    connection: Arc::clone(&out.info.client),
                    stream_guard: Some(Arc::new(guard)),
                };
                lock::observe(&client, messages, out).await
            }
            Stream::HealthWatch => health::watch(messages, out).await,
            Stream::Snapshot => {
                snapshot::snapshot(handle, limiter, &credentials, &origin, messages, out).await
            }
        }
    }
}

/// Waits until the client's certificate or user has been revoked.
pub(crate) async fn wait_revoked(
    cx: &IoContext,
    identity: &ClientIdentity,
    credentials: Credentials,
) -> Status {
    tokio::select! {
        status = identity.wait_revoked() => status,
        status = credentials.wait_revoked(&cx.handle) => status,
    }
}

/// Waits until there has been no leader for a while.
async fn wait_leader_lost(cx: &IoContext) {
    let mut leaderless = 0;
    while leaderless < LEADERLESS_CHECKS {
        tokio::time::sleep(cx.options.election_timeout).await;
        leaderless = if cx.has_leader() { 0 } else { leaderless + 1 };
    }
}
