//! Request messages of a call, received within a timeout and with memory from the pool.
//!
//! The length of a message arrives before its content. If the message is not complete, the call reserves memory for
//! that length before the client may send the rest, so the memory for incomplete messages of all clients is bounded.
//! The message must arrive within a time that depends on its length, so that no client can hold the memory forever.

use std::{
    future::poll_fn,
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{future::LocalBoxFuture, stream, stream::LocalBoxStream};
use hyper::body::{Body as _, Incoming};
use kvorum_core::Error;
use kvorum_member::MemoryReservation;
use tokio::time::{Sleep, sleep};

use crate::error::{Code, Status};
use crate::grpc::compression::Encoding;
use crate::grpc::framing::{MessageDecoder, PREFIX_BYTES};
use crate::limits::client::ClientLimiter;
use crate::limits::receive::{
    MESSAGE_COPIES, MessageLimits, RECEIVE_FREE_BYTES, RECEIVE_STALL_TIMEOUT,
};

/// Minimum transfer rate of a client, after the initial timeout.
const BYTES_PER_SECOND_MIN: u64 = 16 * 1024;

/// Memory for a response in JSON, per byte of its message: the message itself, and the JSON while its buffer grows.
pub(crate) const JSON_RESPONSE_COPIES: u8 = 4;

/// Request body of a call.
pub(crate) enum RequestBody {
    Http2(Incoming),
    /// Messages with their prefixes, as from the JSON gateway, and the memory for the first one.
    Gateway(
        LocalBoxStream<'static, Result<Bytes, Status>>,
        Option<Box<MemoryReservation>>,
    ),
}

impl RequestBody {
    /// Returns the memory for each byte of the response.
    pub(crate) const fn response_copies(&self) -> u8 {
        match self {
            Self::Http2(_) => 1,
            Self::Gateway(..) => JSON_RESPONSE_COPIES,
        }
    }

    /// Returns the next bytes, or `None` at the end.
    pub(super) fn poll_data(
        &mut self,
        task: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Status>>> {
        let body = match self {
            Self::Http2(body) => body,
            Self::Gateway(messages, _) => return messages.as_mut().poll_next(task),
        };
        loop {
            match ready!(Pin::new(&mut *body).poll_frame(task)) {
                None => return Poll::Ready(None),
                Some(Err(_)) => return Poll::Ready(Some(Err(Status::canceled()))),
                // gRPC ignores request trailers.
                Some(Ok(frame)) => {
                    if let Ok(bytes) = frame.into_data() {
                        return Poll::Ready(Some(Ok(bytes)));
                    }
                }
            }
        }
    }
}

/// Memory reservation for the current message.
enum ReservationState {
    /// Not requested: the length is not known yet, or it is small.
    NotRequested,
    Waiting(LocalBoxFuture<'static, Result<MemoryReservation, Error>>),
    /// Boxed, as most messages need none.
    Held(Box<MemoryReservation>),
}

/// Messages of a request body, in order.
pub(crate) struct MessageStream {
    body: RequestBody,
    frames: MessageDecoder,
    limits: MessageLimits,
    limiter: Arc<ClientLimiter>,
    reservation: ReservationState,
    /// Memory reservation of the last message, until the next one is polled.
    last_reservation: Option<MemoryReservation>,
    may_be_compressed: bool,
    /// Started when a message with a reservation waits for more bytes, and dropped when they arrive.
    stall_timer: Option<Pin<Box<Sleep>>>,
    /// Timeout of the current message.
    timer: Option<Pin<Box<Sleep>>>,
    /// True if a message must arrive, even if none of it has been received.
    is_required: bool,
    /// Status code for a truncated message. As in grpc-go it differs between streams and unary calls.
    truncated_code: Code,
}

impl MessageStream {
    /// Creates the message stream of a streaming call.
    pub(crate) fn new(
        mut body: RequestBody,
        limits: &MessageLimits,
        limiter: &Arc<ClientLimiter>,
        encoding: Encoding,
    ) -> Self {
        let reserved = match &mut body {
            RequestBody::Http2(_) => None,
            RequestBody::Gateway(_, reserved) => reserved.take(),
        };

        Self {
            body,
            frames: MessageDecoder::new(limits.message_bytes_max, encoding),
            limits: *limits,
            limiter: Arc::clone(limiter),
            reservation: reserved.map_or(ReservationState::NotRequested, ReservationState::Held),
            last_reservation: None,
            may_be_compressed: encoding != Encoding::Identity,
            stall_timer: None,
            timer: None,
            is_required: false,
            truncated_code: Code::Internal,
        }
    }

    /// Creates the message stream of a unary call.
    pub(crate) fn unary(
        body: RequestBody,
        limits: &MessageLimits,
        limiter: &Arc<ClientLimiter>,
        encoding: Encoding,
    ) -> Self {
        Self {
            is_required: true,
            truncated_code: Code::Unknown,
            ..Self::new(body, limits, limiter, encoding)
        }
    }

    /// Receives the message of a unary call. Also returns the reservation of the call, which covers the message.
    pub(crate) async fn recv_unary(&mut self) -> Result<(Bytes, MemoryReservation), Status> {
        let message = self
            .next()
            .await?
            .ok_or_else(|| Status::new(Code::Unknown, "EOF"))?;

        // A message that arrived in one piece has no reservation yet.
        let reserved = self.last_reservation.take();
        let mut reservation = reserved.unwrap_or_else(|| self.limiter.memory.reserve());
        let bytes = message.len() * MESSAGE_COPIES;
        // For JSON, the size was an estimate.
        reservation.shrink_to(bytes);
        reservation.grow(bytes - reservation.bytes()).await?;

        // The copies for the disk and for the peers are gone once a write has been applied.
        reservation.set_reusable_bytes(message.len() * 2);
        Ok((message, reservation))
    }

    /// Returns the next message, or `None` after the last one.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        poll_fn(|task| self.poll_next(task)).await
    }

    /// Releases the memory of the last message, before the call waits for its client.
    pub(crate) fn release_last(&mut self) {
        self.last_reservation = None;
    }

    /// Receives the only message of a server-streaming call.
    pub(crate) async fn recv_single(&mut self) -> Result<Bytes, Status> {
        self.is_required = true;
        let text =
            "cardinality violation: received no request message from non-client-streaming RPC";
        let message = self.next().await?;

        // HTTP/2 would buffer whatever else the client sends, for as long as the call lasts.
        self.body = RequestBody::Gateway(Box::pin(stream::empty()), None);
        message.ok_or_else(|| Status::internal(text))
    }

    /// Polls for the next message; see `next`.
    pub(crate) fn poll_next(
        &mut self,
        task: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, Status>> {
        self.last_reservation = None;
        loop {
            if let Some(message) = self.frames.take()? {
                self.last_reservation =
                    match mem::replace(&mut self.reservation, ReservationState::NotRequested) {
                        ReservationState::Held(reservation) => Some(*reservation),
                        _ => None,
                    };
                self.timer = None;
                self.is_required = false;
                if self.may_be_compressed {
                    self.charge_decompressed(message.len())?;
                }
                return Poll::Ready(Ok(Some(message)));
            }

            ready!(self.poll_reservation(task))?;
            match self.body.poll_data(task) {
                Poll::Pending => {
                    self.check_stalled(task)?;
                    return self.poll_timeout(task);
                }
                Poll::Ready(None) if self.frames.is_between_messages() => {
                    return Poll::Ready(Ok(None));
                }
                Poll::Ready(None) => {
                    return Poll::Ready(Err(Status::new(self.truncated_code, "unexpected EOF")));
                }
                Poll::Ready(Some(Err(status))) => return Poll::Ready(Err(status)),
                Poll::Ready(Some(Ok(chunk))) => {
                    self.stall_timer = None;
                    self.frames.push(chunk);
                }
            }
        }
    }

    /// Charges a message that shows its size only once it is in memory. It cannot wait, because a few kilobytes from the
    /// client would hold megabytes outside the pool meanwhile.
    fn charge_decompressed(&mut self, message_bytes: usize) -> Result<(), Status> {
        let reserved = self.last_reservation.take();
        let mut reservation = reserved.unwrap_or_else(|| self.limiter.memory.reserve());
        let missing = (message_bytes * MESSAGE_COPIES).saturating_sub(reservation.bytes());
        if !reservation.try_grow(missing) {
            return Err(Error::MemoryLimit.into());
        }

        self.last_reservation = Some(reservation);
        Ok(())
    }

    /// Ready once memory for the current message is reserved, or none is needed.
    fn poll_reservation(&mut self, task: &mut Context<'_>) -> Poll<Result<(), Status>> {
        if matches!(self.reservation, ReservationState::NotRequested)
            && let Some(message_bytes) = self.frames.incomplete_bytes()
            && message_bytes > RECEIVE_FREE_BYTES
        {
            let reserving = Arc::clone(&self.limiter).reserve_message(message_bytes);
            self.reservation = ReservationState::Waiting(Box::pin(reserving));
        }

        if let ReservationState::Waiting(reserving) = &mut self.reservation {
            let reserved = ready!(reserving.as_mut().poll(task))?;
            self.reservation = ReservationState::Held(Box::new(reserved));
            // Restart the timeout: the client could not send while the reservation was pending.
            self.timer = None;
        }

        Poll::Ready(Ok(()))
    }

    /// Fails if the client has stopped sending while other requests wait for the memory of its message.
    fn check_stalled(&mut self, task: &mut Context<'_>) -> Result<(), Status> {
        let ReservationState::Held(reservation) = &self.reservation else {
            return Ok(());
        };

        let start = || Box::pin(sleep(RECEIVE_STALL_TIMEOUT));
        let timer = self.stall_timer.get_or_insert_with(start);
        while timer.as_mut().poll(task).is_ready() {
            if reservation.must_give_way(true) {
                return Err(Error::MemoryLimit.into());
            }
            *timer = start();
        }
        Ok(())
    }

    /// Ready with an error if a message has not arrived in time.
    fn poll_timeout(&mut self, task: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Status>> {
        if !self.is_required && self.frames.is_empty() {
            return Poll::Pending;
        }

        let message_bytes = self.frames.incomplete_bytes();
        let timer = self.timer.get_or_insert_with(|| {
            let bytes = message_bytes.unwrap_or_default() as u64;
            let transfer_time = Duration::from_secs(bytes / BYTES_PER_SECOND_MIN);
            Box::pin(sleep(self.limits.body_timeout + transfer_time))
        });
        ready!(timer.as_mut().poll(task));

        let received = self.frames.len().saturating_sub(PREFIX_BYTES);
        let expected = message_bytes.map_or(String::new(), |bytes| format!(" of {bytes}"));
        Poll::Ready(Err(Status::new(
            Code::DeadlineExceeded,
            format!(
                "kvorum: timed out receiving the request message: {received}{expected} bytes received"
            ),
        )))
    }
}
