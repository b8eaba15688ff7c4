//! Responses of any size: encoding, memory reservations, and sending to clients that may be slow.

use std::{
    any::Any,
    cell::{Cell, RefCell},
    rc::{Rc, Weak},
    sync::Arc,
    time::Duration,
};

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_core::Error;
use kvorum_member::{
    AuthInfo, EncodedRange, MemberHandle, MemoryReservation, REPLY_FREE_BYTES, RangeOutput,
};
use kvorum_proto::etcdserverpb::ResponseHeader;
use prost::{
    Message,
    encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len},
};

use crate::error::Status;
use crate::grpc::framing::{FrameBuf, PREFIX_BYTES, decode, encode_message, put_prefix};
use crate::limits::client::ClientLimiter;
use crate::limits::txn::has_too_many_ops;
use crate::limits::unread_responses::{UnreadCharge, UnreadResponses};
use crate::listener::calls::{OpenCall, Watchdog};
use crate::listener::connection_info::ConnectionInfo;
use crate::services::kv::{RangeResponseParts, range_frame};

/// Time after which a response is given up if the client reads nothing. Large ones only if others wait for the memory.
pub(crate) const STALL: Duration = Duration::from_secs(5);
/// The same on a connection on which a response was given up lately.
const STUCK: Duration = Duration::from_millis(200);
/// Maximum size of the pieces in which hyper gets a large response. It holds several of them per stream while the client
/// does not read.
const PIECE_BYTES: usize = 64 * 1024;

/// Encoded response with its prefix, in one or more pieces, and its memory reservation.
pub(crate) struct EncodedResponse {
    first: Bytes,
    rest: Vec<Bytes>,
    reservation: Option<MemoryReservation>,
}

impl From<Bytes> for EncodedResponse {
    fn from(whole: Bytes) -> Self {
        Self {
            first: whole,
            rest: Vec::new(),
            reservation: None,
        }
    }
}

impl EncodedResponse {
    /// Creates a response of one piece and shrinks the reservation to its size.
    pub(crate) fn with_reservation(whole: Bytes, mut reservation: MemoryReservation) -> Self {
        reservation.shrink(reservation.bytes().saturating_sub(whole.len()));
        Self {
            reservation: Some(reservation),
            ..Self::from(whole)
        }
    }

    /// Returns the size of the message without its prefix.
    pub(crate) fn message_bytes(&self) -> usize {
        let bytes = self.first.len() + self.rest.iter().map(Bytes::len).sum::<usize>();
        bytes.saturating_sub(PREFIX_BYTES)
    }

    /// Returns the whole response if it is small enough to be passed to hyper at once.
    pub(crate) fn into_small(self) -> Result<Bytes, Self> {
        if self.rest.is_empty() && self.message_bytes() <= REPLY_FREE_BYTES {
            Ok(self.first)
        } else {
            Err(self)
        }
    }

    /// Prepares a large response for sending. The stream of the call that is being polled is reset if its client does
    /// not read while others wait for the memory.
    pub(crate) fn into_large(self, info: &Rc<ConnectionInfo>, call: LargeCall) -> LargeMessage {
        let memory = Rc::new(SendMemory {
            reservation: RefCell::new(self.reservation),
            sent_pieces: Cell::new(0),
        });
        let connection = Arc::clone(&info.unread_responses);
        let stalled = wait_stalled(Rc::downgrade(&memory), connection);
        info.calls.reset_after(Watchdog::Message, stalled);

        LargeMessage {
            part: self.first,
            sent: 0,
            rest: self.rest.into_iter(),
            memory,
            info: Rc::clone(info),
            call,
        }
    }

    /// Returns `true` if others wait for the memory of this response.
    pub(crate) fn blocks_others(&self) -> bool {
        let reservation = self.reservation.as_ref();
        reservation.is_some_and(MemoryReservation::blocks_others)
    }

    /// Returns the message without its prefix, in one piece.
    pub(crate) fn into_message(self) -> Bytes {
        if self.rest.is_empty() {
            return self.first.slice(PREFIX_BYTES..);
        }
        let mut whole = BytesMut::with_capacity(self.message_bytes());
        whole.put(self.first.slice(PREFIX_BYTES..));
        self.rest.into_iter().for_each(|piece| whole.put(piece));
        whole.freeze()
    }
}

/// Call of a large message, with what is held until the last piece has been sent.
pub(crate) enum LargeCall {
    Unary(OpenCall),
    Stream(Rc<dyn Any>),
}

/// Large message that is being sent. Its memory reservation shrinks as the client reads.
pub(crate) struct LargeMessage {
    part: Bytes,
    /// Bytes of `part` that have been sent.
    sent: usize,
    rest: std::vec::IntoIter<Bytes>,
    memory: Rc<SendMemory>,
    info: Rc<ConnectionInfo>,
    call: LargeCall,
}

struct SendMemory {
    reservation: RefCell<Option<MemoryReservation>>,
    sent_pieces: Cell<u64>,
}

impl LargeMessage {
    /// Returns the next piece, or `None` after the last one. Pieces are copies: a slice would keep all of its part in memory
    /// for as long as the client likes.
    ///
    /// Each piece of a unary response counts as unread until it has been sent, and waits while the client has too much of
    /// that. Those of streams do not: a client may pause one while it reads another.
    pub(crate) async fn next(&mut self) -> Option<FrameBuf> {
        let rest_bytes = self.part.len() - self.sent;
        if rest_bytes == 0 {
            return None;
        }

        let _held: Rc<dyn Any> = match &self.call {
            LargeCall::Unary(open) => {
                let charge = self.wait_charge(rest_bytes.min(PIECE_BYTES));
                Rc::new((charge.await, open.clone()))
            }
            LargeCall::Stream(held) => Rc::clone(held),
        };

        let rest = self.part.get(self.sent..).unwrap_or_default();
        let message = Bytes::copy_from_slice(rest.get(..PIECE_BYTES).unwrap_or(rest));
        self.sent += message.len();
        let sent_pieces = &self.memory.sent_pieces;
        sent_pieces.set(sent_pieces.get() + 1);

        while self.sent == self.part.len() && !self.part.is_empty() {
            if let Some(reservation) = &mut *self.memory.reservation.borrow_mut() {
                reservation.shrink(self.sent);
            }
            (self.part, self.sent) = (self.rest.next().unwrap_or_default(), 0);
        }

        Some(FrameBuf::Holding { message, _held })
    }

    async fn wait_charge(&self, bytes: usize) -> UnreadCharge {
        let client = self.info.limiter.unread_responses();
        loop {
            let charge = client.wait_charge(&self.info.unread_responses, bytes, STALL);
            // A client may pause. If others wait for the memory, the watchdog ends the call.
            if let Some(charge) = charge.await {
                return charge;
            }
        }
    }
}

/// Ready once the client has read nothing for too long while others wait for the memory. Once a response was given up on a
/// connection, the next ones must not take as long.
async fn wait_stalled(memory: Weak<SendMemory>, connection: Arc<UnreadResponses>) {
    let mut sent_before = 0;
    loop {
        let limit = if connection.is_stuck() { STUCK } else { STALL };
        tokio::time::sleep(limit).await;
        let Some(memory) = memory.upgrade() else {
            return std::future::pending().await;
        };

        let sent = memory.sent_pieces.get();
        let reservation = memory.reservation.borrow();
        let blocks_others = reservation
            .as_ref()
            .is_some_and(MemoryReservation::blocks_others);
        if sent == sent_before && blocks_others {
            tracing::debug!("a large response was given up: its client does not read");
            connection.record_given_up();
            return;
        }

        sent_before = sent;
    }
}

/// Counts a small response as unread, and its call as open, until it has been sent. Returns both unchanged if the client
/// has too many.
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
    (message, open): (Bytes, OpenCall),
) -> Option<FrameBuf> {
    let client = info.limiter.unread_responses();
    let charge = client.wait_charge(&info.unread_responses, message.len(), STALL);
    Some(FrameBuf::Charged {
        _charge: charge.await?,
        message,
        _open: open,
    })
}

/// Reads a range, which may be larger than what is encoded in one piece.
pub(crate) async fn range(
    handle: &MemberHandle,
    auth_info: &AuthInfo,
    limiter: &ClientLimiter,
    message: Bytes,
) -> Result<EncodedResponse, Status> {
    match handle
        .range_any_size(auth_info, decode(message)?, &limiter.responding)
        .await?
    {
        RangeOutput::Small(reply) => {
            range_frame(&handle.header(reply.revision), &reply).map(EncodedResponse::from)
        }
        RangeOutput::Large(range) => encode_large_range(&handle.header(range.revision), range),
    }
}

/// Deletes a range. With `prev_kv` the response is as large as everything that was deleted.
pub(crate) async fn delete_range(
    handle: &MemberHandle,
    auth_info: &AuthInfo,
    limiter: &ClientLimiter,
    message: Bytes,
) -> Result<EncodedResponse, Status> {
    let response = handle.delete_range(auth_info, decode(message)?).await?;
    let reservation = handle
        .hold_applied(response.encoded_len(), Some(&limiter.responding))
        .await?;
    encode_with_reservation(response, reservation)
}

/// Executes a transaction. The headers of the nested responses stay as the state machine created them.
pub(crate) async fn txn(
    handle: &MemberHandle,
    auth_info: &AuthInfo,
    limiter: &ClientLimiter,
    message: Bytes,
    is_read_only: &std::cell::Cell<bool>,
) -> Result<EncodedResponse, Status> {
    if has_too_many_ops(&message, handle.txn_ops_max()) {
        return Err(Error::TooManyOps.into());
    }
    let request = decode(message)?;
    is_read_only.set(kvorum_core::mvcc::txn::is_read_only(&request));
    let (response, reservation) = handle
        .txn_answer(auth_info, request, Some(&limiter.responding))
        .await?;
    encode_with_reservation(response, reservation)
}

/// Encodes a response and drops it, so that only the encoding takes memory.
fn encode_with_reservation(
    response: impl Message,
    reservation: MemoryReservation,
) -> Result<EncodedResponse, Status> {
    let whole = encode_message(&response)?;
    drop(response);
    Ok(EncodedResponse::with_reservation(whole, reservation))
}

/// Creates a `RangeResponse` from key-value pairs that are already encoded.
fn encode_large_range(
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
    let pairs_bytes: usize = range.pieces.iter().map(Bytes::len).sum();
    let message_bytes = key_len(1)
        + encoded_len_varint(header_bytes as u64)
        + header_bytes
        + pairs_bytes
        + tail.len();
    let small = message_bytes <= REPLY_FREE_BYTES;
    let mut head = BytesMut::with_capacity(if small {
        message_bytes + PREFIX_BYTES
    } else {
        128
    });
    put_prefix(&mut head, message_bytes)?;
    encode_key(1, WireType::LengthDelimited, &mut head);
    encode_varint(header_bytes as u64, &mut head);
    header.encode_raw(&mut head);

    let mut pieces = range.pieces;
    if small {
        pieces.drain(..).for_each(|piece| head.put_slice(&piece));
        head.put_slice(&tail);
        return Ok(head.freeze().into());
    }

    pieces.push(tail.freeze());
    Ok(EncodedResponse {
        first: head.freeze(),
        rest: pieces,
        reservation: Some(range.hold),
    })
}

#[cfg(test)]
mod tests {
    use kvorum_member::MemoryBudget;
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
    fn a_reply_in_pieces_is_the_message_prost_would_write() {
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
                pieces: vec![encoded.slice(..7), encoded.slice(7..)],
                hold: MemoryBudget::new(1 << 20, 0, Duration::ZERO).reserve(),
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
