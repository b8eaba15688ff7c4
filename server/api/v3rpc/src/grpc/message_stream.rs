//! Request messages of a call, received with memory from the pool.
//!
//! The length of a message arrives before its content. If the message is not complete, the call reserves memory for
//! that length before the client may send the rest, so the memory for incomplete messages of all clients is bounded.
//! A message has no deadline. It is a transfer of its connection, which gives way if it stalls while others wait.

use std::{
    future::poll_fn,
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures_util::{future::LocalBoxFuture, stream, stream::LocalBoxStream};
use hyper::body::{Body as _, Incoming};
use kvorum_core::Error;
use kvorum_member::{MemoryClient, MemoryReservation, Transfer};

use crate::connection::info::ConnectionInfo;
use crate::error::{Code, Status};
use crate::grpc::compression::Encoding;
use crate::grpc::framing::MessageDecoder;
use crate::limits::client::ClientLimiter;
use crate::limits::receive::{MESSAGE_COPIES, RECEIVE_FREE_BYTES};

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
    limiter: Arc<ClientLimiter>,
    memory: Arc<MemoryClient>,
    reservation: ReservationState,
    /// Memory reservation of the last message, until the next one is polled.
    last_reservation: Option<MemoryReservation>,
    may_be_compressed: bool,
    /// Set while the current message waits for the client.
    transfer: Option<Transfer>,
    /// True if a message must arrive, even if none of it has been received.
    is_required: bool,
    /// Status code for a truncated message. As in grpc-go it differs between streams and unary calls.
    truncated_code: Code,
}

impl MessageStream {
    /// Creates the message stream of a streaming call.
    pub(crate) fn new(
        mut body: RequestBody,
        message_bytes_max: usize,
        info: &ConnectionInfo,
        encoding: Encoding,
    ) -> Self {
        let reserved = match &mut body {
            RequestBody::Http2(_) => None,
            RequestBody::Gateway(_, reserved) => reserved.take(),
        };

        Self {
            body,
            frames: MessageDecoder::new(message_bytes_max, encoding),
            limiter: Arc::clone(&info.limiter),
            memory: Arc::clone(&info.memory),
            reservation: reserved.map_or(ReservationState::NotRequested, ReservationState::Held),
            last_reservation: None,
            may_be_compressed: encoding != Encoding::Identity,
            transfer: None,
            is_required: false,
            truncated_code: Code::Internal,
        }
    }

    /// Creates the message stream of a unary call.
    pub(crate) fn unary(
        body: RequestBody,
        message_bytes_max: usize,
        info: &ConnectionInfo,
        encoding: Encoding,
    ) -> Self {
        Self {
            is_required: true,
            truncated_code: Code::Unknown,
            ..Self::new(body, message_bytes_max, info, encoding)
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
        let mut reservation = reserved.unwrap_or_else(|| self.memory.reserve());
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
                self.transfer = None;
                self.is_required = false;
                if self.may_be_compressed {
                    self.charge_decompressed(message.len())?;
                }
                return Poll::Ready(Ok(Some(message)));
            }

            ready!(self.poll_reservation(task))?;
            match self.body.poll_data(task) {
                Poll::Pending => {
                    if self.transfer.is_none() && (self.is_required || !self.frames.is_empty()) {
                        self.transfer = Some(self.memory.begin_transfer());
                    }
                    return Poll::Pending;
                }
                Poll::Ready(None) if self.frames.is_between_messages() => {
                    return Poll::Ready(Ok(None));
                }
                Poll::Ready(None) => {
                    return Poll::Ready(Err(Status::new(self.truncated_code, "unexpected EOF")));
                }
                Poll::Ready(Some(Err(status))) => return Poll::Ready(Err(status)),
                Poll::Ready(Some(Ok(chunk))) => {
                    self.transfer.iter().for_each(Transfer::advance);
                    self.frames.push(chunk);
                }
            }
        }
    }

    /// Charges a message that shows its size only once it is in memory. It cannot wait, because a few kilobytes from the
    /// client would hold megabytes outside the pool meanwhile.
    fn charge_decompressed(&mut self, message_bytes: usize) -> Result<(), Status> {
        let reserved = self.last_reservation.take();
        let mut reservation = reserved.unwrap_or_else(|| self.memory.reserve());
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
            // The client cannot send while the message waits for memory.
            self.transfer = None;
            let memory = Arc::clone(&self.memory);
            let reserving =
                Arc::clone(&self.limiter).reserve_message(memory, message_bytes, message_bytes);
            self.reservation = ReservationState::Waiting(Box::pin(reserving));
        }

        if let ReservationState::Waiting(reserving) = &mut self.reservation {
            let reserved = ready!(reserving.as_mut().poll(task))?;
            self.reservation = ReservationState::Held(Box::new(reserved));
        }

        Poll::Ready(Ok(()))
    }
}
