//! Decoding of protobuf requests with grpc-go's error texts, and the codec of the tonic services.

use std::marker::PhantomData;

use bytes::{Buf as _, Bytes};
use prost::Message;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

use crate::error::Status;

/// Decodes the message of a unary call.
pub(crate) fn decode<M: Message + Default>(message: Bytes) -> Result<M, Status> {
    M::decode(message).map_err(|error| {
        Status::internal(format!(
            "grpc: error unmarshalling request: {}",
            describe_decode_error(&error)
        ))
    })
}

/// Decodes a message of a stream. grpc-go's error text differs from the one for unary calls.
pub(crate) fn decode_streamed<M: Message + Default>(message: Bytes) -> Result<M, Status> {
    M::decode(message).map_err(|error| {
        Status::internal(format!(
            "grpc: failed to unmarshal the received message: {}",
            describe_decode_error(&error)
        ))
    })
}

/// Describes a decoding error, with Go's text where that does not depend on the message. prost's errors can be
/// distinguished only by their text.
fn describe_decode_error(error: &prost::DecodeError) -> String {
    let text = error.to_string();
    if text.ends_with("buffer underflow") || text.ends_with("invalid varint") {
        return "unexpected EOF".to_owned();
    }
    let text = text.strip_prefix("failed to decode Protobuf message: ");
    format!("proto: {}", text.unwrap_or("invalid message"))
}

/// Codec that sends messages of type `E` and receives those of type `D`.
pub(crate) struct MessageCodec<E, D>(PhantomData<(E, D)>);

impl<E, D> Default for MessageCodec<E, D> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<E: Message + 'static, D: Message + Default + 'static> Codec for MessageCodec<E, D> {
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

impl<E: Message, D> Encoder for MessageCodec<E, D> {
    type Item = E;
    type Error = tonic::Status;

    fn encode(&mut self, message: E, buffer: &mut EncodeBuf<'_>) -> Result<(), tonic::Status> {
        let encoded = message.encode(buffer);
        encoded.map_err(|error| tonic::Status::internal(error.to_string()))
    }
}

impl<E, D: Message + Default> Decoder for MessageCodec<E, D> {
    type Item = D;
    type Error = tonic::Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<D>, tonic::Status> {
        let message = buffer.copy_to_bytes(buffer.remaining());
        Ok(Some(decode(message)?))
    }
}
