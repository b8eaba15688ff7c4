//! Reads JSON values from a request body, within a size limit.

use std::{pin::Pin, sync::Arc};

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Body;
use kvorum_member::{MemoryClient, MemoryReservation, Transfer};

use super::transcode::{JsonSplitter, TranscodeError};
use crate::error::{Code, Status};
use crate::limits::client::ClientLimiter;
use crate::limits::receive::{MESSAGE_COPIES, RECEIVE_FREE_BYTES};

pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// HTTP/1 or HTTP/2 request body.
pub(crate) type HttpBody = Pin<Box<dyn Body<Data = Bytes, Error = BoxError>>>;

/// Error while reading the next value.
#[derive(Debug)]
pub(super) enum BodyError {
    /// The body is not valid JSON.
    Malformed(TranscodeError),
    /// A limit was reached.
    Limit(Status),
    /// The client disconnected before the end of the body, or violated the HTTP protocol.
    Transport,
}

impl From<TranscodeError> for BodyError {
    fn from(error: TranscodeError) -> Self {
        Self::Malformed(error)
    }
}

impl From<BodyError> for Status {
    fn from(error: BodyError) -> Self {
        match error {
            BodyError::Malformed(error) => error.into(),
            BodyError::Limit(status) => status,
            BodyError::Transport => Self::new(Code::InvalidArgument, "unexpected EOF"),
        }
    }
}

/// A JSON value, and the memory that is reserved for it unless it is small.
type Value = (Bytes, Option<MemoryReservation>);

/// Request body as a sequence of JSON values.
pub(super) struct JsonBody {
    body: HttpBody,
    values: JsonSplitter,
    has_ended: bool,
    message_bytes_max: usize,
    memory: Arc<MemoryClient>,
    /// Bounds the values that wait for memory, if they would fill a window that the connection's other calls need.
    shared_window: Option<Arc<ClientLimiter>>,
    /// Memory for the incomplete value, unless it is small.
    reservation: Option<MemoryReservation>,
    /// Set while the incomplete value waits for the client.
    transfer: Option<Transfer>,
}

impl JsonBody {
    pub(super) fn new(
        body: HttpBody,
        message_bytes_max: usize,
        memory: &Arc<MemoryClient>,
        shared_window: Option<Arc<ClientLimiter>>,
    ) -> Self {
        Self {
            body,
            values: JsonSplitter::default(),
            has_ended: false,
            message_bytes_max,
            memory: Arc::clone(memory),
            shared_window,
            reservation: None,
            transfer: None,
        }
    }

    /// Returns the first value of the body with its reservation, and ignores the rest. An empty body counts as `{}`.
    pub(super) async fn single(&mut self) -> Result<Value, Status> {
        self.transfer = Some(self.memory.begin_transfer());
        let value = self.next_with_memory().await?;
        Ok(value.unwrap_or((Bytes::from_static(b"{}"), None)))
    }

    /// Returns the next value, or `None` at the end of the body.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        let value = self.next_with_memory().await?;
        Ok(value.map(|(json, _)| json))
    }

    async fn next_with_memory(&mut self) -> Result<Option<Value>, BodyError> {
        loop {
            let value = if self.has_ended {
                self.values.finish()?
            } else {
                self.values.next()?
            };
            if value.is_some() || self.has_ended {
                self.transfer = None;
                let reservation = self.reservation.take();
                return Ok(value.map(|json| (json, reservation)));
            }

            self.reserve().await?;
            if self.transfer.is_none() && self.values.buffered_bytes() > 0 {
                self.transfer = Some(self.memory.begin_transfer());
            }
            self.receive().await?;
        }
    }

    /// Reserves memory for the rest of a large value, waiting if necessary.
    async fn reserve(&mut self) -> Result<(), BodyError> {
        let buffered_bytes = self.values.buffered_bytes();
        // Base64 adds a third, and the rest is for field names and whitespace.
        let max = self.message_bytes_max.saturating_mul(2);
        if buffered_bytes > max {
            let text = format!("kvorum: a JSON message is larger than max ({max} bytes)");
            return Err(BodyError::Limit(Status::new(Code::ResourceExhausted, text)));
        }

        if self.reservation.is_none() && buffered_bytes > RECEIVE_FREE_BYTES {
            let rest = self
                .body
                .size_hint()
                .upper()
                .and_then(|bytes| usize::try_from(bytes).ok());
            let json_bytes = rest.map_or(max, |rest| max.min(buffered_bytes.saturating_add(rest)));
            // The call keeps this reservation, so that it need not wait again. Base64 has three bytes in four characters.
            let bytes = json_bytes.min(self.message_bytes_max).div_ceil(4) * 3;

            // The client cannot send while the value waits for memory.
            self.transfer = None;
            let memory = Arc::clone(&self.memory);
            let reserved = match self.shared_window.clone() {
                Some(limiter) => limiter.reserve_message(memory, bytes, json_bytes).await,
                None => memory.reserve_exact(bytes * MESSAGE_COPIES).await,
            };
            self.reservation = Some(reserved.map_err(|error| BodyError::Limit(error.into()))?);
        }

        Ok(())
    }

    /// Receives more of the body.
    async fn receive(&mut self) -> Result<(), BodyError> {
        match self.body.frame().await {
            None => self.has_ended = true,
            Some(Err(_)) => return Err(BodyError::Transport),
            Some(Ok(frame)) => {
                if let Ok(chunk) = frame.into_data() {
                    self.values.push(&chunk);
                    self.transfer.iter().for_each(Transfer::advance);
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt as _;
    use futures_util::stream::{self, StreamExt as _};
    use http_body_util::StreamBody;
    use hyper::body::Frame;
    use kvorum_member::MemoryPool;

    use super::*;

    /// Returns a body that yields these chunks and then stalls.
    fn json_body(chunks: &[&'static str]) -> JsonBody {
        let chunks = chunks.iter().map(|chunk| Ok(chunk.as_bytes())).collect();
        with_end(chunks, stream::pending().boxed())
    }

    fn with_end(
        chunks: Vec<Result<&'static [u8], BoxError>>,
        end: stream::BoxStream<'static, Result<Frame<Bytes>, BoxError>>,
    ) -> JsonBody {
        let frame = |chunk| Frame::data(Bytes::from_static(chunk));
        let frames = stream::iter(chunks.into_iter().map(move |chunk| chunk.map(frame)));
        let body = Box::pin(StreamBody::new(frames.chain(end)));
        JsonBody::new(
            body,
            5,
            &MemoryPool::new(1 << 20, 0, Duration::ZERO, drop).client(),
            None,
        )
    }

    async fn next(json_body: &mut JsonBody) -> Result<Option<Bytes>, Status> {
        json_body.next().await.map_err(Status::from)
    }

    #[tokio::test]
    async fn yields_messages_before_body_ends() {
        let mut json_body = json_body(&["{\"a\" ", ":1}{", "}"]);
        for expected in ["{\"a\" :1}", "{}"] {
            let json = next(&mut json_body)
                .await
                .expect("valid")
                .expect("complete");
            assert_eq!(json, expected.as_bytes());
        }
        assert!(json_body.reservation.is_none());
    }

    #[tokio::test]
    async fn transport_error_is_not_empty_message() {
        for prefix in ["", "{", "{} "] {
            let chunks = vec![Ok(prefix.as_bytes()), Err("connection reset".into())];
            let mut json_body = with_end(chunks, stream::empty().boxed());
            if prefix.starts_with("{}") {
                next(&mut json_body)
                    .await
                    .expect("valid")
                    .expect("complete");
            }

            let status = json_body.single().await.expect_err("malformed");
            assert_eq!(
                status,
                Status::new(Code::InvalidArgument, "unexpected EOF"),
                "{prefix:?}"
            );
        }
    }

    #[tokio::test]
    async fn rejects_oversized_message() {
        let mut json_body = json_body(&["{\"a\":\"", "01234567"]);
        let status = next(&mut json_body).await.expect_err("too large");
        let text = "kvorum: a JSON message is larger than max (10 bytes)";
        assert_eq!(status, Status::new(Code::ResourceExhausted, text));
    }

    #[test]
    fn incomplete_message_holds_reservation() {
        let mut partial = json_body(&["\"", "1".repeat(RECEIVE_FREE_BYTES).leak()]);
        partial.message_bytes_max = 2 * RECEIVE_FREE_BYTES;
        assert!(next(&mut partial).now_or_never().is_none(), "incomplete");
        assert!(partial.reservation.is_some() && partial.transfer.is_some());
    }
}
