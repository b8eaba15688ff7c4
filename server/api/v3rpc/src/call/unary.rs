//! Unary calls, from the request message to the encoded response.

use std::{
    cell::Cell,
    future::poll_fn,
    pin::{Pin, pin},
    sync::Arc,
    task::Poll,
    time::{Duration, Instant},
};

use bytes::Bytes;
use http::HeaderMap;
use kvorum_core::Error;
use kvorum_member::{CallerIdentity, MemoryClient, MemoryReservation, REPLY_FREE_BYTES};
use kvorum_proto::REJECT_DISCARDED_PASSWORD;
use tokio::{sync::SemaphorePermit, time::Sleep};

use crate::access::credentials::Credentials;
use crate::access::rule::AccessRule;
use crate::call::outcome::IdentifiedCall;
use crate::call::slow_request::{self, CompletedCall};
use crate::call::{learner, server_streaming, trace, traffic};
use crate::connection::info::ConnectionInfo;
use crate::context::IoContext;
use crate::error::{Code, Status};
use crate::grpc::compression::Encoding;
use crate::grpc::message_stream::{MessageStream, RequestBody};
use crate::grpc::response_writer::EncodedResponse;
use crate::limits::client::{ClientLimiter, OpenStreamGuard};
use crate::limits::receive::MESSAGE_COPIES;
use crate::limits::small_calls::CALL_BYTES;
use crate::limits::txn::list_bytes;
use crate::metrics::CallRecord;
use crate::route::{Route, Unary};
use crate::services::caller::Caller;
use crate::services::kv::TxnFacts;
use crate::services::{audit, kv};

/// Memory of a lock or a campaign that waits, with its watcher, in bytes.
const BLOCKING_CALL_BYTES: usize = 16 * 1024;

/// Handles one call and records its metrics.
pub(crate) async fn handle(
    cx: &IoContext,
    info: &ConnectionInfo,
    route: &Route,
    rpc: Unary,
    headers: &HeaderMap,
    body: RequestBody,
) -> Result<EncodedResponse, Status> {
    let mut record = CallRecord::new(&route.metrics);
    let ready = cx.check_ready(route, info.identity.is_local()).await;
    // The wait for a starting member does not make a request slow.
    let started_at = Instant::now();
    let call_head = match ready.and_then(|()| check_head(cx, info, rpc, headers)) {
        Ok(call_head) => call_head,
        Err(status) => {
            record.code = status.code;
            return Err(status);
        }
    };

    // Pinned here, because passing it by value would double its size in every call's future.
    let response = pin!(handle_call(cx, route, rpc, &call_head, body));
    let outcome = with_deadline(call_head.timeout, response).await;

    // The duration of blocking calls depends on other clients.
    if !rpc.is_blocking() {
        let completed = call_head.completed.get().unwrap_or_else(Instant::now);
        warn_if_slow(cx, route, completed.duration_since(started_at));
    }

    record.is_probe = call_head.is_probe.get();
    match &outcome {
        Err(status) => record.code = status.code,
        Ok(response) => {
            record.code = Code::Ok;
            route.metrics.sent.increment(1);
            cx.bytes.count_sent(response.message_bytes());
        }
    }

    outcome
}

/// Checks the headers of a call.
fn check_head<'a>(
    cx: &IoContext,
    connection: &'a ConnectionInfo,
    rpc: Unary,
    headers: &'a HeaderMap,
) -> Result<CallHead<'a>, Status> {
    // A blocking call counts as an open stream, as it may take arbitrarily long.
    let guard = rpc.is_blocking().then(|| connection.limiter.open_stream());
    let stream_guard = Cell::new(guard.transpose()?);
    let metadata = cx.check_call(headers, false)?;

    Ok(CallHead {
        connection,
        headers,
        encoding: metadata.encoding,
        timeout: metadata.timeout,
        stream_guard,
        completed: Cell::new(None),
        is_probe: Cell::new(false),
    })
}

/// Identifies the caller by its token or certificate.
async fn identify(
    cx: &IoContext,
    rule: AccessRule,
    rpc: Unary,
    call_head: &CallHead<'_>,
) -> Result<Caller, Error> {
    let ConnectionInfo {
        identity,
        from,
        client,
        ..
    } = call_head.connection;
    let is_kv = rpc.is_kv();
    let mut caller = Caller {
        identity: CallerIdentity::ANONYMOUS,
        credentials: None,
        from: *from,
        cert_user: identity.user().filter(|_| !is_kv).cloned(),
        key: if is_kv { None } else { identity.key() },
        connection: Arc::clone(client),
        rejects_discarded_password: !is_kv
            && call_head.headers.contains_key(REJECT_DISCARDED_PASSWORD),
        stream_guard: None,
    };

    // Public RPCs ignore the token: a client with an expired one must be able to get a new one.
    let authenticates =
        rule != AccessRule::Public && (identity.is_native() || cx.handle.auth().is_enabled());

    // Authentication may be enabled while a blocking call waits.
    if authenticates || rpc.is_blocking() {
        let credentials = Credentials::read(&cx.options, identity, client, call_head.headers);
        if authenticates {
            caller.identity = credentials.identify(&cx.handle).await?;
        }
        caller.credentials = (!is_kv).then(|| Box::new(credentials));
    }

    Ok(caller)
}

/// Headers and client of a call.
struct CallHead<'a> {
    connection: &'a ConnectionInfo,
    headers: &'a HeaderMap,
    encoding: Encoding,
    timeout: Option<Duration>,
    stream_guard: Cell<Option<OpenStreamGuard<&'a ClientLimiter>>>,
    /// Completion time, cached so that the clock is read only once.
    completed: Cell<Option<Instant>>,
    is_probe: Cell<bool>,
}

/// Receives the message, checks access and handles the call.
async fn handle_call(
    cx: &IoContext,
    route: &Route,
    rpc: Unary,
    call_head: &CallHead<'_>,
    body: RequestBody,
) -> Result<EncodedResponse, Status> {
    let limiter = &call_head.connection.limiter;
    let copies = body.response_copies();
    let (message, mut reservation) = receive(cx, route, rpc, call_head, body).await?;
    reservation.set_response_copies(copies);

    let arrived = Instant::now();
    route.metrics.count_received();
    cx.bytes.count_received(message.len());
    if learner::is_restricted(&cx.handle, route) && !learner::allows_unary(rpc, &message)? {
        return Err(Error::NotForLearner.into());
    }

    // Acquired after the whole message has arrived, so that slow messages do not block other calls of the client.
    let uncharged_bytes = if reservation.is_large() {
        0
    } else {
        message.len()
    };
    let permit = admit(call_head.connection, uncharged_bytes).await?;
    let _message_memory = (call_head.connection.small_calls).hold(uncharged_bytes * MESSAGE_COPIES);

    // Blocking calls acquire a permit for each step instead.
    let permit = (!rpc.is_blocking()).then_some(permit);

    // The client may have been revoked while the message arrived.
    cx.cert_connections.check(&call_head.connection.identity)?;
    let mut caller = identify(cx, route.rule, rpc, call_head)
        .await
        .map_err(|error| route.error_status(error))?;
    let has_cluster_ca = cx.cert_connections.has_cluster_ca();
    let txn = TxnFacts::default();
    let identified = IdentifiedCall {
        route,
        rpc,
        connection: call_head.connection,
        auth_info: caller.auth_info(),
        message: &message,
        txn: &txn,
        is_probe: &call_head.is_probe,
    };
    let allowed = route
        .rule
        .check(&cx.handle, has_cluster_ca, &caller.identity, &message);
    allowed.inspect_err(|status| identified.fail(cx, status))?;

    if rpc.is_blocking() {
        let open = call_head.stream_guard.take();
        caller.stream_guard = open.map(|open| Arc::new(open.into_owned(limiter)));
        let connection = call_head.connection;
        return Box::pin(handle_blocking(cx, connection, caller, route, &message)).await;
    }

    let connection = call_head.connection;
    let attempt = |reservation| {
        let request = (message.clone(), reservation);
        call(cx, connection, &caller, route, rpc, &txn, request)
    };
    let mut result = attempt(reservation).await;
    drop(permit);

    // A thousand reads can complete at once. One whose response does not fit is repeated when it does. A response that is
    // smaller than its call only takes the call's place.
    let response_bytes = result.as_ref().map_or(0, EncodedResponse::message_bytes);
    let is_read = rpc == Unary::Range || txn.is_read_only.get();
    let lacks_room = (CALL_BYTES..=REPLY_FREE_BYTES).contains(&response_bytes)
        && !connection.unread_responses.fits(response_bytes);
    if lacks_room && !is_read && rpc.is_kv() && !fits_pool(cx, &connection.memory, response_bytes) {
        result = Err(Error::ResponseOmitted.into());
    } else if lacks_room && is_read {
        drop(result);
        result = Box::pin(async {
            // Waits without a permit, which the client's other connections may need.
            let _room = connection.unread_responses.wait_for(response_bytes).await;
            let _permit = limiter.acquire_step().await;
            cx.cert_connections.check(&connection.identity)?;

            let mut reservation = connection.memory.reserve();
            reservation.set_response_copies(copies);
            attempt(reservation).await
        })
        .await;
    }

    let now = Instant::now();
    match &result {
        Ok(_) => identified.succeed(now),
        Err(status) => identified.fail(cx, status),
    }

    let (is_read_only_txn, elapsed) = (txn.is_read_only.get(), now.duration_since(arrived));
    observe_duration(route, rpc, is_read_only_txn, result.is_ok(), elapsed);

    call_head.completed.set(Some(now));
    let completed = CompletedCall {
        rpc,
        connection: call_head.connection,
        headers: call_head.headers,
        auth_info: caller.auth_info(),
        message,
        arrived,
        completed: now,
        error: result.as_ref().err(),
    };
    if cx.options.sends_traces {
        trace::record(route, &completed);
    }

    let sent_bytes = result.as_ref().map_or(0, EncodedResponse::message_bytes);
    traffic::record_call(cx, route, &completed, sent_bytes);
    slow_request::record(cx, route, completed, sent_bytes, is_read_only_txn);
    result
}

/// Waits until the connection has room for more responses, and for a permit. `message_bytes` are charged meanwhile.
async fn admit(
    connection: &ConnectionInfo,
    message_bytes: usize,
) -> Result<SemaphorePermit<'_>, Status> {
    if connection.unread_responses.fits(0)
        && let Some(permit) = connection.limiter.try_acquire_call()
    {
        return Ok(permit);
    }

    let _message_memory = connection.small_calls.try_hold(message_bytes)?;
    // Boxed, as calls rarely wait.
    let waiting = Box::pin(async {
        loop {
            let _room = connection.unread_responses.wait_for(0).await;
            let permit = connection.limiter.acquire_step().await;
            // The calls that had the permits may have filled the room meanwhile.
            if !connection.unread_responses.is_full() {
                return permit;
            }
        }
    });
    Ok(waiting.await)
}

/// Receives the message of a call, with its reservation.
async fn receive(
    cx: &IoContext,
    route: &Route,
    rpc: Unary,
    call_head: &CallHead<'_>,
    body: RequestBody,
) -> Result<(Bytes, MemoryReservation), Status> {
    let bytes_max = cx.options.message_bytes_max();
    let mut messages =
        MessageStream::unary(body, bytes_max, call_head.connection, call_head.encoding);

    let received = messages.recv_unary().await;
    if let Err(status) = &received {
        Box::pin(record_unreadable(cx, route, rpc, call_head, status)).await;
    }
    received
}

/// Returns `true` if the pool has unused memory for a response. That of a write cannot wait, so it may exceed its client's share.
fn fits_pool(cx: &IoContext, memory: &Arc<MemoryClient>, bytes: usize) -> bool {
    // Requests are granted some memory even in a full pool, so the reservation alone does not tell.
    let reservation = Arc::clone(memory).try_reserve_exact(bytes);
    reservation.is_some() && cx.handle.memory().unused_bytes() > 0
}

/// Records how long a call has taken since its message arrived.
fn observe_duration(
    route: &Route,
    rpc: Unary,
    is_read_only_txn: bool,
    is_ok: bool,
    elapsed: Duration,
) {
    let histogram = if is_read_only_txn {
        Some(&route.metrics.read_only_duration)
    } else {
        route.metrics.duration.as_ref()
    };
    if let Some(histogram) = histogram {
        histogram.observe(is_ok, elapsed);
    }

    if is_ok && (rpc == Unary::Range || is_read_only_txn) {
        route.metrics.history.record_read(elapsed);
    }
}

/// Records a call whose message was not received, such as one that is too large.
async fn record_unreadable(
    cx: &IoContext,
    route: &Route,
    rpc: Unary,
    call_head: &CallHead<'_>,
    status: &Status,
) {
    if let Ok(caller) = identify(cx, route.rule, rpc, call_head).await {
        let identified = IdentifiedCall {
            route,
            rpc,
            connection: call_head.connection,
            auth_info: caller.auth_info(),
            message: &Bytes::new(),
            txn: &TxnFacts::default(),
            is_probe: &call_head.is_probe,
        };
        identified.fail(cx, status);
    }
}

/// Handles a blocking call, aborting it if the client is revoked.
async fn handle_blocking(
    cx: &IoContext,
    connection: &ConnectionInfo,
    caller: Caller,
    route: &Route,
    message: &[u8],
) -> Result<EncodedResponse, Status> {
    let _memory = cx.hold_memory(connection, BLOCKING_CALL_BYTES).await?;
    let identity = &connection.identity;
    let credentials = caller.credentials.as_deref().cloned().unwrap_or_default();
    tokio::select! {
        biased;
        status = server_streaming::wait_revoked(cx, identity, credentials) => Err(status),
        response = cx.services.call(&route.uri, caller, message) => response.map(Into::into),
    }
}

/// Handles one call. A large response keeps the reservation until it has been sent.
///
/// Each method's future is boxed separately, so that small calls do not pay for the size of the largest.
async fn call(
    cx: &IoContext,
    connection: &ConnectionInfo,
    caller: &Caller,
    route: &Route,
    rpc: Unary,
    txn: &TxnFacts,
    (message, mut reservation): (Bytes, MemoryReservation),
) -> Result<EncodedResponse, Status> {
    let handle = &cx.handle;
    let auth_info = caller.auth_info();
    let on_deletion = async move |deletion| {
        let cert_user = connection.identity.user().map(|user| &**user);
        let user = audit::actor(&caller.identity, cert_user);
        handle.record_deletion(user, caller.from, deletion).await;
    };

    let response = match rpc {
        Unary::Range => {
            return Box::pin(kv::range(handle, auth_info, reservation, message)).await;
        }
        Unary::DeleteRange => {
            return Box::pin(kv::delete_range(
                handle,
                auth_info,
                reservation,
                message,
                on_deletion,
            ))
            .await;
        }
        Unary::Txn => {
            return Box::pin(kv::txn(
                handle,
                auth_info,
                reservation,
                message,
                txn,
                on_deletion,
            ))
            .await;
        }
        Unary::Put => return Box::pin(kv::put(handle, auth_info, reservation, message)).await,
        Unary::Compact => Box::pin(kv::compact(&cx.services.context, caller, message)).await,
        Unary::Service | Unary::Status | Unary::Blocking => {
            let reserved = reservation.grow(list_bytes(&message)).await;
            reserved.map_err(|error| match error {
                Error::ResponseTooLarge => Error::RequestTooLarge,
                other => other,
            })?;

            let response = cx.services.call(&route.uri, caller.clone(), &message);
            Box::pin(response).await
        }
    };
    EncodedResponse::reserving(response?, reservation)
}

/// Waits for the response or the deadline.
fn with_deadline<T>(
    timeout: Option<Duration>,
    mut response: Pin<&mut impl Future<Output = Result<T, Status>>>,
) -> impl Future<Output = Result<T, Status>> {
    // Created only if the first poll is pending, as most reads need no timer.
    let mut timer: Option<Pin<Box<Sleep>>> = None;
    poll_fn(move |task| {
        if let Poll::Ready(result) = response.as_mut().poll(task) {
            return Poll::Ready(result);
        }
        let Some(timeout) = timeout else {
            return Poll::Pending;
        };
        let timer = timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(timeout)));
        let expired = timer.as_mut().poll(task);
        expired.map(|()| Err(Status::deadline_exceeded()))
    })
}

fn warn_if_slow(cx: &IoContext, route: &Route, duration: Duration) {
    if duration >= cx.options.slow_request
        && let Some(suppressed) = cx.slow_request_log.take_suppressed(Instant::now())
    {
        tracing::warn!(
            service = route.service,
            method = route.name,
            took_ms = duration.as_millis(),
            expected_ms = cx.options.slow_request.as_millis(),
            suppressed,
            "request took too long"
        );
    }
}
