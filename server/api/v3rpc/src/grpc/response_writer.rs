//! Responses of any size: encoding, memory reservations, and sending to clients that may be slow.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_core::Error;
use kvorum_member::{EncodedRange, MemoryReservation, REPLY_FREE_BYTES};
use kvorum_proto::etcdserverpb::ResponseHeader;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};

use crate::connection::calls::{OpenCall, Watchdog};
use crate::connection::info::ConnectionInfo;
use crate::error::Status;
use crate::grpc::chunks::Chunks;
use crate::grpc::framing::{FrameBuf, PREFIX_BYTES, put_prefix};
use crate::grpc::range_response::RangeResponseParts;
use crate::limits::unread_responses::{UnreadCharge, UnreadResponses};

/// Time without read progress after which a response is abandoned. Large responses are abandoned only if other calls
/// are waiting for their memory.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Stall timeout on a connection that recently had a response abandoned.
const REPEATED_STALL_TIMEOUT: Duration = Duration::from_millis(200);

/// Encoded response with its prefix, in one or more chunks, and its memory reservation.
pub(crate) struct EncodedResponse {
    first: Bytes,
    rest: Vec<Bytes>,
    reservation: Option<MemoryReservation>,
}

impl From<Bytes> for EncodedResponse {
    fn from(message: Bytes) -> Self {
        Self {
            first: message,
            rest: Vec::new(),
            reservation: None,
        }
    }
}

impl EncodedResponse {
    /// Creates a contiguous response and shrinks the reservation to its size.
    pub(crate) fn with_reservation(message: Bytes, reservation: MemoryReservation) -> Self {
        Self::from(message).holding(reservation)
    }

    /// Creates the response of a service that has reserved nothing for it. Only lists are large, so nothing was changed
    /// if this fails.
    pub(crate) fn reserving(
        message: Bytes,
        mut reservation: MemoryReservation,
    ) -> Result<Self, Status> {
        let missing = message.len().saturating_sub(reservation.bytes());
        if !reservation.try_grow(missing) {
            return Err(Error::MemoryLimit.into());
        }
        Ok(Self::with_reservation(message, reservation))
    }

    /// Attaches the reservation, shrunk to the size of the response.
    pub(crate) fn holding(mut self, mut reservation: MemoryReservation) -> Self {
        let bytes = self.message_bytes() + PREFIX_BYTES;
        reservation.shrink_to(bytes * reservation.response_copies());
        self.reservation = Some(reservation);
        self
    }

    /// Returns the size of the message without its prefix.
    pub(crate) fn message_bytes(&self) -> usize {
        let bytes = self.first.len() + self.rest.iter().map(Bytes::len).sum::<usize>();
        bytes.saturating_sub(PREFIX_BYTES)
    }

    /// Returns the response if it is small enough to be passed to hyper in a single buffer.
    pub(crate) fn into_small(self) -> Result<Bytes, Self> {
        if self.rest.is_empty() && self.message_bytes() <= REPLY_FREE_BYTES {
            Ok(self.first)
        } else {
            Err(self)
        }
    }

    /// Prepares a large response for sending. The current call's stream is reset if its client stops reading while
    /// other calls are waiting for the memory.
    pub(crate) fn into_large(self, info: &Rc<ConnectionInfo>, call: LargeCall) -> LargeMessage {
        let memory = Rc::new(SendMemory {
            reservation: RefCell::new(self.reservation),
            sent_chunks: Cell::new(0),
        });
        let connection = Arc::clone(&info.unread_responses);
        let stalled = wait_stalled(Rc::downgrade(&memory), connection);
        info.calls.reset_after(Watchdog::Message, stalled);

        LargeMessage {
            chunks: Chunks::new(self.first, self.rest),
            memory,
            info: Rc::clone(info),
            call,
        }
    }

    /// Takes the reservation, for a conversion of the response.
    pub(crate) const fn take_reservation(&mut self) -> Option<MemoryReservation> {
        self.reservation.take()
    }

    /// Returns the message without its prefix, as a contiguous buffer.
    pub(crate) fn into_message(self) -> Bytes {
        if self.rest.is_empty() {
            return self.first.slice(PREFIX_BYTES..);
        }
        let mut message = BytesMut::with_capacity(self.message_bytes());
        message.put(self.first.slice(PREFIX_BYTES..));
        self.rest.into_iter().for_each(|chunk| message.put(chunk));
        message.freeze()
    }
}

/// Guard that a large message holds until its last chunk has been sent.
pub(crate) enum LargeCall {
    Unary(OpenCall),
    Stream(Rc<dyn Any>),
}

/// Large message that is being sent. Its memory reservation shrinks as the client reads.
pub(crate) struct LargeMessage {
    chunks: Chunks,
    memory: Rc<SendMemory>,
    info: Rc<ConnectionInfo>,
    call: LargeCall,
}

struct SendMemory {
    reservation: RefCell<Option<MemoryReservation>>,
    sent_chunks: Cell<u64>,
}

impl LargeMessage {
    /// Returns the next chunk, or `None` after the last one.
    ///
    /// Each chunk of a unary response counts as unread until it has been sent, and waits while the client is over its
    /// limit. Chunks of streams do not, because a client may pause one stream while it reads another.
    pub(crate) async fn next(&mut self) -> Option<FrameBuf> {
        let bytes = self.chunks.next_bytes();
        if bytes == 0 {
            return None;
        }

        let _held: Rc<dyn Any> = match &self.call {
            LargeCall::Unary(open) => {
                let charge = self.wait_charge(bytes);
                Rc::new((charge.await, open.clone()))
            }
            LargeCall::Stream(held) => Rc::clone(held),
        };

        let (message, freed_bytes) = self.chunks.take();
        let sent_chunks = &self.memory.sent_chunks;
        sent_chunks.set(sent_chunks.get() + 1);

        if let Some(reservation) = &mut *self.memory.reservation.borrow_mut() {
            reservation.shrink(freed_bytes);
        }

        Some(FrameBuf::Holding { message, _held })
    }

    async fn wait_charge(&self, bytes: usize) -> UnreadCharge {
        let client = self.info.limiter.unread_responses();
        loop {
            let charge = client.wait_charge(&self.info.unread_responses, bytes, STALL_TIMEOUT);
            // A client may pause. If other calls are waiting for the memory, the watchdog ends the call.
            if let Some(charge) = charge.await {
                return charge;
            }
        }
    }
}

/// Resolves when the client has stopped reading while other calls are waiting for the memory. After one response on a
/// connection has been abandoned, a shorter timeout applies to the following ones.
async fn wait_stalled(memory: Weak<SendMemory>, connection: Arc<UnreadResponses>) {
    let mut sent_before = 0;
    loop {
        let limit = if connection.is_stuck() {
            REPEATED_STALL_TIMEOUT
        } else {
            STALL_TIMEOUT
        };
        tokio::time::sleep(limit).await;
        let Some(memory) = memory.upgrade() else {
            return std::future::pending().await;
        };

        let sent = memory.sent_chunks.get();
        let reservation = memory.reservation.borrow();
        let must_give_way = |held: &MemoryReservation| held.must_give_way(sent == sent_before);
        if reservation.as_ref().is_some_and(must_give_way) {
            tracing::debug!("client is not reading; abandoning large response");
            connection.record_abandoned();
            return;
        }

        sent_before = sent;
    }
}

/// Counts a small response as unread, and its call as open, until it has been sent. Returns both unchanged if the
/// client is over its limit.
pub(crate) fn charge(
    info: &ConnectionInfo,
    message: Bytes,
    open: OpenCall,
) -> Result<FrameBuf, (Bytes, OpenCall)> {
    let client = info.limiter.unread_responses();
    match client.charge(&info.unread_responses, message.len()) {
        Some(charge) => Ok(FrameBuf::Charged {
            message,
            _charge: charge,
            _open: open,
        }),
        None => Err((message, open)),
    }
}

/// Waits until the client has read earlier responses. Returns `None` if it reads nothing for too long.
pub(crate) async fn wait_charge(
    info: Rc<ConnectionInfo>,
    message: Bytes,
    open: OpenCall,
) -> Option<FrameBuf> {
    let client = info.limiter.unread_responses();
    let charge = client.wait_charge(&info.unread_responses, message.len(), STALL_TIMEOUT);
    Some(FrameBuf::Charged {
        _charge: charge.await?,
        message,
        _open: open,
    })
}

/// Creates a `RangeResponse` from key-value pairs that are already encoded.
pub(crate) fn encode_large_range(
    header: &ResponseHeader,
    range: EncodedRange,
) -> Result<EncodedResponse, Status> {
    let mut tail = BytesMut::new();
    let last_fields = RangeResponseParts {
        header: None,
        kvs: &[],
        more: range.more,
        count: range.count,
    };
    last_fields.encode(&mut tail);

    let header_bytes = header.encoded_len();
    let pairs_bytes: usize = range.chunks.iter().map(Bytes::len).sum();
    let message_bytes = key_len(1)
        + encoded_len_varint(header_bytes as u64)
        + header_bytes
        + pairs_bytes
        + tail.len();
    let is_small = message_bytes <= REPLY_FREE_BYTES;
    let mut head = BytesMut::with_capacity(if is_small {
        message_bytes + PREFIX_BYTES
    } else {
        128
    });
    put_prefix(&mut head, message_bytes)?;
    encode_key(1, WireType::LengthDelimited, &mut head);
    encode_varint(header_bytes as u64, &mut head);
    header.encode_raw(&mut head);

    let mut pieces = range.chunks;
    if is_small {
        pieces.drain(..).for_each(|chunk| head.put_slice(&chunk));
        head.put_slice(&tail);
        return Ok(head.freeze().into());
    }

    pieces.push(tail.freeze());
    Ok(EncodedResponse {
        first: head.freeze(),
        rest: pieces,
        reservation: None,
    })
}

#[cfg(test)]
mod tests {
    use kvorum_proto::{etcdserverpb::RangeResponse, mvccpb::KeyValue};

    use super::*;

    fn header() -> ResponseHeader {
        ResponseHeader {
            cluster_id: u64::MAX,
            member_id: 1,
            revision: 9,
            raft_term: 2,
        }
    }

    #[test]
    fn large_range_encoding_matches_prost() {
        for (value_bytes, more, count) in [(10, false, 0), (200_000, true, 1 << 40)] {
            let pair = KeyValue {
                key: Bytes::from_static(b"key"),
                value: Bytes::from(vec![7; value_bytes]),
                ..KeyValue::default()
            };
            let pairs = RangeResponse {
                kvs: vec![pair.clone(), pair],
                ..RangeResponse::default()
            };
            let encoded = Bytes::from(pairs.encode_to_vec());

            let range = EncodedRange {
                revision: 9,
                more,
                count,
                chunks: vec![encoded.slice(..7), encoded.slice(7..)],
            };

            let expected = RangeResponse {
                header: Some(header()),
                more,
                count,
                ..pairs
            };

            let reply = encode_large_range(&header(), range).expect("below the limit");
            assert_eq!(reply.message_bytes(), expected.encoded_len());
            assert_eq!(reply.into_message(), expected.encode_to_vec());
        }
    }
}
