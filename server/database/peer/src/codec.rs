//! gRPC codec for peer traffic: protobuf with a checksum, which detects corruption that TCP misses on plaintext
//! connections.
//!
//! A CRC-32C follows each message. It also covers the message's sequence number on the stream, so it detects lost,
//! duplicated and reordered messages.

use std::marker::PhantomData;

use bytes::{Buf, BufMut};
use prost::Message;
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

/// Maximum message size: the largest configurable request size plus overhead.
pub(crate) const MESSAGE_BYTES_MAX: usize = 72 << 20;
const CHECKSUM_BYTES: usize = 4;
/// Queued messages are coalesced into one write up to this size.
const WRITE_BYTES: usize = 1 << 20;

/// Codec that encodes `E` and decodes `D`. Also serves as the encoder or decoder of one direction.
#[derive(Debug)]
pub(crate) struct ChecksumCodec<E, D> {
    /// Sequence number of the next message.
    next: u64,
    messages: PhantomData<(E, D)>,
}

impl<E, D> Default for ChecksumCodec<E, D> {
    fn default() -> Self {
        let messages = PhantomData;
        Self { next: 0, messages }
    }
}

impl<E, D> ChecksumCodec<E, D> {
    /// Returns the checksum of the next message.
    fn checksum(&mut self, message: &[u8]) -> u32 {
        let number = crc32c::crc32c(&self.next.to_be_bytes());
        self.next += 1;
        crc32c::crc32c_append(number, message)
    }
}

impl<E: Message + 'static, D: Message + Default + 'static> Codec for ChecksumCodec<E, D> {
    type Encode = E;
    type Decode = D;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self::default()
    }

    fn decoder(&mut self) -> Self {
        Self::default()
    }
}

impl<E: Message, D> Encoder for ChecksumCodec<E, D> {
    type Item = E;
    type Error = Status;

    fn encode(&mut self, message: E, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        let message = message.encode_to_vec();
        into.reserve(message.len() + CHECKSUM_BYTES);
        into.put_slice(&message);
        into.put_u32(self.checksum(&message));
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(8 << 10, WRITE_BYTES)
    }
}

impl<E, D: Message + Default> Decoder for ChecksumCodec<E, D> {
    type Item = D;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<D>, Status> {
        let mut message = from.copy_to_bytes(from.remaining());
        let end = message.len().checked_sub(CHECKSUM_BYTES);
        let checksum = end.map(|end| message.split_off(end).get_u32());
        if checksum != Some(self.checksum(&message)) {
            return Err(Status::data_loss("message checksum mismatch"));
        }
        let invalid = |error: prost::DecodeError| Status::data_loss(error.to_string());
        D::decode(message).map(Some).map_err(invalid)
    }
}
