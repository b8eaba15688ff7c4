//! Responses of any size: encoding, memory reservations, and sending to clients that may be slow.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_core::Error;
use kvorum_member::{EncodedRange, MemoryReservation, REPLY_FREE_BYTES, Transfer};
use kvorum_proto::etcdserverpb::{RangeResponse, ResponseHeader};
use prost::Message;

use crate::connection::calls::OpenCall;
use crate::connection::info::ConnectionInfo;
use crate::error::Status;
use crate::grpc::chunks::Chunks;
use crate::grpc::framing::{FrameBuf, PREFIX_BYTES, new_message_buffer, put_prefix};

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

    /// Creates a response from the parts of its message. Only those of a small one are copied.
    pub(crate) fn from_parts(parts: Vec<Bytes>) -> Result<Self, Status> {
        let message_bytes: usize = parts.iter().map(Bytes::len).sum();
        if message_bytes <= REPLY_FREE_BYTES {
            let mut message = new_message_buffer(message_bytes)?;
            parts.into_iter().for_each(|part| message.put(part));
            return Ok(message.freeze().into());
        }

        let mut prefix = BytesMut::with_capacity(PREFIX_BYTES);
        put_prefix(&mut prefix, message_bytes)?;
        Ok(Self {
            first: prefix.freeze(),
            rest: parts,
            reservation: None,
        })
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

    /// Prepares a large response for sending. Its call stays `open` until the last chunk has been sent.
    pub(crate) fn into_large(self, info: &ConnectionInfo, open: Option<OpenCall>) -> LargeMessage {
        LargeMessage {
            chunks: Chunks::new(self.first, self.rest),
            holdings: Rc::new(Holdings {
                reservation: RefCell::new(self.reservation),
                transfer: info.memory.begin_transfer(),
                _open: open,
            }),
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

/// Large message that is being sent. Its memory reservation shrinks as the client reads.
pub(crate) struct LargeMessage {
    chunks: Chunks,
    holdings: Rc<Holdings>,
}

/// What a large message holds until its last chunk has been sent.
struct Holdings {
    reservation: RefCell<Option<MemoryReservation>>,
    transfer: Transfer,
    _open: Option<OpenCall>,
}

/// Releases the memory of a chunk once the connection has dropped it.
struct ChunkGuard {
    holdings: Rc<Holdings>,
    freed_bytes: usize,
}

impl Drop for ChunkGuard {
    fn drop(&mut self) {
        self.holdings.transfer.advance();
        if let Some(reservation) = &mut *self.holdings.reservation.borrow_mut() {
            reservation.shrink(self.freed_bytes);
        }
    }
}

impl Iterator for LargeMessage {
    type Item = FrameBuf;

    fn next(&mut self) -> Option<FrameBuf> {
        let (message, freed_bytes) = self.chunks.take();
        if message.is_empty() {
            return None;
        }

        let _held = Rc::new(ChunkGuard {
            holdings: Rc::clone(&self.holdings),
            freed_bytes,
        });
        Some(FrameBuf::Holding { message, _held })
    }
}

/// Creates a `RangeResponse` from key-value pairs that are already encoded.
pub(crate) fn encode_large_range(
    header: &ResponseHeader,
    range: EncodedRange,
) -> Result<EncodedResponse, Status> {
    let parts = range_parts(Some(*header), range.chunks, range.more, range.count);
    EncodedResponse::from_parts(parts)
}

/// Returns the parts of an encoded `RangeResponse`. `fields` has its key-value pairs.
pub(crate) fn range_parts(
    header: Option<ResponseHeader>,
    mut fields: Vec<Bytes>,
    more: bool,
    count: i64,
) -> Vec<Bytes> {
    let encode = |header, more, count| {
        let without_pairs = RangeResponse {
            header,
            kvs: Vec::new(),
            more,
            count,
        };
        Bytes::from(without_pairs.encode_to_vec())
    };

    fields.insert(0, encode(header, false, 0));
    fields.push(encode(None, more, count));
    fields
}

#[cfg(test)]
mod tests {
    use kvorum_proto::mvccpb::KeyValue;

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
