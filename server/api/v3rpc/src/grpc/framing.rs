//! gRPC framing: the five-byte prefix of each message and the trailers of a call.

use std::{any::Any, rc::Rc};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use http::{HeaderMap, HeaderName, HeaderValue, Response, header::CONTENT_TYPE};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use prost::Message;

use crate::connection::calls::OpenCall;
use crate::error::{Code, Status};
use crate::grpc::compression::Encoding;
use crate::limits::backlog::BacklogItem;
use crate::limits::unread_responses::UnreadCharge;

/// One flag byte and a big-endian length.
pub(crate) const PREFIX_BYTES: usize = 5;

/// Maximum message size that etcd's server sends and its clients accept.
const SEND_BYTES_MAX: usize = i32::MAX as usize;

/// Creates a buffer for a message of `message_bytes`, with the prefix already in it.
pub(crate) fn new_message_buffer(message_bytes: usize) -> Result<BytesMut, Status> {
    let mut buffer = BytesMut::with_capacity(PREFIX_BYTES + message_bytes);
    put_prefix(&mut buffer, message_bytes)?;
    Ok(buffer)
}

/// Appends the prefix of an uncompressed message.
pub(crate) fn put_prefix(buffer: &mut BytesMut, message_bytes: usize) -> Result<(), Status> {
    match u32::try_from(message_bytes) {
        Ok(length) if message_bytes <= SEND_BYTES_MAX => {
            buffer.put_u8(0);
            buffer.put_u32(length);
            Ok(())
        }
        _ => Err(Status::new(
            Code::ResourceExhausted,
            format!(
                "grpc: trying to send message larger than max ({message_bytes} vs. {SEND_BYTES_MAX})"
            ),
        )),
    }
}

/// Adds the prefix to an encoded message.
pub(crate) fn with_prefix(message: &[u8]) -> Result<Bytes, Status> {
    let mut buffer = new_message_buffer(message.len())?;
    buffer.extend_from_slice(message);
    Ok(buffer.freeze())
}

/// Encodes one message with its prefix.
pub(crate) fn encode_message(message: &impl Message) -> Result<Bytes, Status> {
    let mut buffer = new_message_buffer(message.encoded_len())?;
    message
        .encode(&mut buffer)
        .map_err(|error| Status::internal(format!("grpc: error while marshaling: {error}")))?;
    Ok(buffer.freeze())
}

/// Buffer for h2: one `Bytes`, or two of which the second may be shared by several streams.
#[derive(Debug)]
pub(crate) enum FrameBuf {
    /// One buffer.
    One(Bytes),
    /// Responses of a stream in two buffers, sent as if they were one.
    Two {
        /// Bytes that only this stream has.
        head: Bytes,
        /// Bytes that carry their own charge; may be empty.
        body: Bytes,
        /// Released together with the head.
        _unsent: BacklogItem,
    },
    /// Response that counts as unread by its client, and its call as open, until it has been sent.
    Charged {
        /// Bytes to send.
        message: Bytes,
        /// Released together with the message.
        _charge: UnreadCharge,
        /// Released together with the message.
        _open: OpenCall,
    },
    /// Part of a response that keeps a guard alive until it has been sent.
    Holding {
        /// Bytes to send.
        message: Bytes,
        /// Released together with the message.
        _held: Rc<dyn Any>,
    },
}

impl Buf for FrameBuf {
    fn remaining(&self) -> usize {
        match self {
            Self::One(bytes)
            | Self::Charged { message: bytes, .. }
            | Self::Holding { message: bytes, .. } => bytes.len(),
            Self::Two { head, body, .. } => head.len() + body.len(),
        }
    }

    fn chunk(&self) -> &[u8] {
        match self {
            Self::One(bytes)
            | Self::Charged { message: bytes, .. }
            | Self::Holding { message: bytes, .. } => bytes,
            Self::Two { head, body, .. } if head.is_empty() => body,
            Self::Two { head, .. } => head,
        }
    }

    fn advance(&mut self, count: usize) {
        match self {
            Self::One(bytes)
            | Self::Charged { message: bytes, .. }
            | Self::Holding { message: bytes, .. } => {
                bytes.advance(count);
            }
            Self::Two { head, body, .. } => {
                let from_head = count.min(head.len());
                head.advance(from_head);
                body.advance(count - from_head);
            }
        }
    }
}

/// Splits received bytes into messages. A message that arrived in a single chunk is not copied.
pub(crate) struct MessageDecoder {
    chunk: Bytes,
    /// Buffer for a message that is spread over several chunks.
    buffer: BytesMut,
    message_bytes_max: usize,
    encoding: Encoding,
}

impl MessageDecoder {
    pub(crate) fn new(message_bytes_max: usize, encoding: Encoding) -> Self {
        Self {
            chunk: Bytes::new(),
            buffer: BytesMut::new(),
            message_bytes_max,
            encoding,
        }
    }

    /// Returns `true` if no message is incomplete. Like grpc-go, ignores an incomplete prefix.
    pub(crate) fn is_between_messages(&self) -> bool {
        self.chunk.len() + self.buffer.len() < PREFIX_BYTES
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of buffered bytes.
    pub(crate) fn len(&self) -> usize {
        self.chunk.len() + self.buffer.len()
    }

    /// Returns the length of the incomplete message, or `None` if it is unknown or `take` would reject the message.
    pub(crate) fn incomplete_bytes(&self) -> Option<usize> {
        let (_, message_bytes) = parse_prefix(self.buffered(), self.message_bytes_max).ok()??;
        Some(message_bytes)
    }

    fn buffered(&self) -> &[u8] {
        if self.buffer.is_empty() {
            &self.chunk
        } else {
            &self.buffer
        }
    }

    pub(crate) fn push(&mut self, chunk: Bytes) {
        if self.is_empty() {
            self.chunk = chunk;
            return;
        }

        if self.buffer.is_empty() {
            let frame_bytes = self
                .incomplete_bytes()
                .map_or(0, |bytes| PREFIX_BYTES + bytes);
            let received_bytes = self.chunk.len() + chunk.len();
            self.buffer.reserve(frame_bytes.max(received_bytes));
            self.buffer
                .extend_from_slice(&std::mem::take(&mut self.chunk));
        }

        self.buffer.extend_from_slice(&chunk);
    }

    pub(crate) fn take(&mut self) -> Result<Option<Bytes>, Status> {
        let buffered = self.buffered();
        let Some((compressed, message_bytes)) = parse_prefix(buffered, self.message_bytes_max)?
        else {
            return Ok(None);
        };

        let end = PREFIX_BYTES + message_bytes;
        if buffered.len() < end {
            return Ok(None);
        }

        let mut message = if self.buffer.is_empty() {
            self.chunk.split_to(end)
        } else {
            let message = self.buffer.split_to(end).freeze();
            if message.len() > self.buffer.len() {
                // The rest shares its allocation with the message, and would keep it for as long as a stream stays open.
                self.buffer = BytesMut::from(&self.buffer[..]);
            }
            message
        };
        message.advance(PREFIX_BYTES);
        if compressed {
            message = self.encoding.decompress(&message, self.message_bytes_max)?;
        }

        Ok(Some(message))
    }
}

/// Parses the prefix: the compressed flag and the length. Returns `None` if it is incomplete.
fn parse_prefix(
    buffered: &[u8],
    message_bytes_max: usize,
) -> Result<Option<(bool, usize)>, Status> {
    let Some((mut prefix, _)) = buffered.split_at_checked(PREFIX_BYTES) else {
        return Ok(None);
    };

    let flag = prefix.get_u8();
    let length = prefix.get_u32() as usize;
    if length > message_bytes_max {
        return Err(Status::new(
            Code::ResourceExhausted,
            format!("grpc: received message larger than max ({length} vs. {message_bytes_max})"),
        ));
    }
    if flag > 1 {
        return Err(Status::internal(format!(
            "grpc: received unexpected payload format {flag}"
        )));
    }

    Ok(Some((flag == 1, length)))
}

const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
/// ASCII characters that are percent-encoded in an error text. Non-ASCII characters always are.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// Headers of a response with messages.
pub(crate) fn response_head() -> Response<()> {
    let mut response = Response::new(());
    // An empty map would grow to six headers, 600 bytes.
    response.headers_mut().reserve(1);
    response.headers_mut().insert(CONTENT_TYPE, GRPC);
    response
}

/// Trailers of a successful call.
pub(crate) fn ok_trailers() -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(GRPC_STATUS, HeaderValue::from_static("0"));
    trailers
}

/// Trailers of a failed call.
pub(crate) fn error_trailers(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(2);
    put_status(&mut trailers, status);
    trailers
}

/// Response without messages for a failed call.
pub(crate) fn error_response(status: &Status) -> Response<()> {
    let mut response = response_head();
    put_status(response.headers_mut(), status);
    response
}

fn put_status(headers: &mut HeaderMap, status: &Status) {
    headers.insert(GRPC_STATUS, HeaderValue::from(status.code as i32));
    let message = utf8_percent_encode(&status.message, ESCAPED).to_string();
    if let Ok(message) = HeaderValue::from_str(&message) {
        headers.insert("grpc-message", message);
    }
}

#[cfg(test)]
mod tests {
    use kvorum_core::buffers::BufferAccount;

    use super::*;
    use crate::limits::backlog::SharedBacklog;

    fn framed(payload: &[u8]) -> Bytes {
        let mut buffer = new_message_buffer(payload.len()).expect("small");
        buffer.extend_from_slice(payload);
        buffer.freeze()
    }

    #[test]
    fn contiguous_message_is_not_copied() {
        let sent = framed(b"hello");
        let mut frames = MessageDecoder::new(10, Encoding::Identity);
        frames.push(sent.clone());
        let message = frames.take().expect("valid").expect("complete");
        assert_eq!(&message[..], b"hello");
        assert_eq!(message.as_ptr(), sent[PREFIX_BYTES..].as_ptr());
        assert!(frames.is_empty());
    }

    #[test]
    fn reassembles_split_messages() {
        let mut wire = framed(b"one").to_vec();
        wire.extend_from_slice(&framed(b""));
        wire.extend_from_slice(&framed(b"three"));
        for size in 1..=wire.len() {
            let mut frames = MessageDecoder::new(10, Encoding::Identity);
            let mut seen = Vec::new();
            for chunk in wire.chunks(size) {
                frames.push(Bytes::copy_from_slice(chunk));
                while let Some(message) = frames.take().expect("valid") {
                    seen.push(message);
                }
            }

            assert_eq!(seen, [&b"one"[..], b"", b"three"], "chunks of {size}");
            assert!(frames.is_empty());
        }
    }

    #[test]
    fn rejects_oversized_message_by_prefix() {
        let mut frames = MessageDecoder::new(4, Encoding::Identity);
        frames.push(Bytes::from_static(b"\0\0\0\0\x05"));
        let status = frames.take().expect_err("too large");
        assert_eq!(status.code, Code::ResourceExhausted);
        assert_eq!(
            status.message,
            "grpc: received message larger than max (5 vs. 4)"
        );
    }

    #[test]
    fn compressed_messages_need_an_encoding() {
        let mut frames = MessageDecoder::new(4, Encoding::Identity);
        frames.push(Bytes::from_static(b"\x01\0\0\0\0"));
        assert_eq!(
            frames.take().expect_err("compressed").message,
            "grpc: compressed flag set with identity or empty encoding"
        );

        let mut frames = MessageDecoder::new(4, Encoding::Identity);
        frames.push(Bytes::from_static(b"\x07\0\0\0\0"));
        assert_eq!(
            frames.take().expect_err("no such flag").code,
            Code::Internal
        );
    }

    #[test]
    fn messages_are_percent_encoded() {
        let encoded = |text: &'static str| {
            let trailers = error_trailers(&Status::internal(text));
            trailers["grpc-message"].clone()
        };
        let plain = "etcdserver: no leader";
        assert_eq!(encoded(plain), plain);
        assert_eq!(encoded("50%\n\u{e9}"), "50%25%0A%C3%A9");
    }

    #[test]
    fn two_buffers_read_as_one() {
        let mut payload = FrameBuf::Two {
            head: Bytes::from_static(b"ab"),
            body: Bytes::from_static(b"cde"),
            _unsent: SharedBacklog::new(&BufferAccount::unlimited(), 0).hold(2),
        };
        assert_eq!(payload.remaining(), 5);
        payload.advance(1);
        assert_eq!(payload.chunk(), b"b");
        payload.advance(2);
        assert_eq!(payload.chunk(), b"de");
        assert_eq!(payload.copy_to_bytes(2), "de");
        assert_eq!(payload.remaining(), 0);
    }

    #[test]
    fn error_response_has_code_and_message() {
        let response = error_response(&Status::new(Code::NotFound, "no\tsuch thing"));
        assert_eq!(response.headers()["grpc-status"], "5");
        assert_eq!(response.headers()["grpc-message"], "no%09such thing");
        assert_eq!(response.headers()["content-type"], "application/grpc");
    }
}
