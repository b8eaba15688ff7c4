//! Reads JSON values from a request body, within size and time limits.

use std::{borrow::Cow, pin::Pin, sync::Arc};

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Body;
use kvorum_core::Error;
use kvorum_member::{MemoryClient, MemoryReservation};
use tokio::time::{Instant, timeout, timeout_at};

use super::transcode::{JsonSplitter, TranscodeError};
use crate::error::{Code, Status};
use crate::limits::receive::{
    MESSAGE_COPIES, MessageLimits, RECEIVE_FREE_BYTES, RECEIVE_STALL_TIMEOUT,
};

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
    limits: MessageLimits,
    memory: Arc<MemoryClient>,
    /// Memory for the incomplete value, unless it is small.
    reservation: Option<MemoryReservation>,
    /// Deadline for the incomplete value.
    deadline: Option<Instant>,
}

impl JsonBody {
    pub(super) fn new(body: HttpBody, limits: &MessageLimits, memory: &Arc<MemoryClient>) -> Self {
        Self {
            body,
            values: JsonSplitter::default(),
            has_ended: false,
            limits: *limits,
            memory: Arc::clone(memory),
            reservation: None,
            deadline: None,
        }
    }

    /// Returns the first value of the body with its reservation, and ignores the rest. An empty body counts as `{}`.
    pub(super) async fn single(&mut self) -> Result<Value, Status> {
        self.deadline = Some(Instant::now() + self.limits.body_timeout);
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
                // The timer restarts with the first byte of the next value.
                self.deadline = None;
                let reservation = self.reservation.take();
                return Ok(value.map(|json| (json, reservation)));
            }

            self.reserve().await?;
            if self.deadline.is_none() && self.values.buffered_bytes() > 0 {
                self.deadline = Some(Instant::now() + self.limits.body_timeout);
            }

            match self.deadline {
                None => self.receive().await?,
                Some(deadline) => match timeout_at(deadline, self.receive()).await {
                    Ok(received) => received?,
                    Err(_) => {
                        let text = "kvorum: timed out receiving the JSON message";
                        return Err(limit(Code::DeadlineExceeded, text));
                    }
                },
            }
        }
    }

    /// Reserves memory for the rest of a large value, waiting if necessary.
    async fn reserve(&mut self) -> Result<(), BodyError> {
        let buffered_bytes = self.values.buffered_bytes();
        let max = value_bytes_max(&self.limits);
        if buffered_bytes > max {
            let text = format!("kvorum: a JSON message is larger than max ({max} bytes)");
            return Err(limit(Code::ResourceExhausted, text));
        }

        if self.reservation.is_none() && buffered_bytes > RECEIVE_FREE_BYTES {
            let rest = self
                .body
                .size_hint()
                .upper()
                .and_then(|bytes| usize::try_from(bytes).ok());
            let bytes = rest.map_or(max, |rest| max.min(buffered_bytes.saturating_add(rest)));
            // The call keeps this reservation, so that it need not wait again. Base64 has three bytes in four characters.
            let bytes = bytes.min(self.limits.message_bytes_max) * MESSAGE_COPIES / 4 * 3;
            let reserved = Arc::clone(&self.memory).reserve_exact(bytes).await;
            self.reservation = Some(reserved.map_err(|error| BodyError::Limit(error.into()))?);
        }

        Ok(())
    }

    /// Receives more of the body. Fails if the client stops sending while other requests wait for the reserved memory.
    async fn receive(&mut self) -> Result<(), BodyError> {
        let frame = loop {
            let Some(reservation) = &self.reservation else {
                break self.body.frame().await;
            };
            if let Ok(frame) = timeout(RECEIVE_STALL_TIMEOUT, self.body.frame()).await {
                break frame;
            }
            if reservation.must_give_way(true) {
                return Err(BodyError::Limit(Error::MemoryLimit.into()));
            }
        };

        match frame {
            None => self.has_ended = true,
            Some(Err(_)) => return Err(BodyError::Transport),
            Some(Ok(frame)) => {
                if let Ok(chunk) = frame.into_data() {
                    self.values.push(&chunk);
                }
            }
        }
        Ok(())
    }
}

fn limit(code: Code, text: impl Into<Cow<'static, str>>) -> BodyError {
    BodyError::Limit(Status::new(code, text))
}

/// Returns the maximum size of a JSON message: base64 adds a third, and the rest is for field names and whitespace.
const fn value_bytes_max(limits: &MessageLimits) -> usize {
    limits.message_bytes_max.saturating_mul(2)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::stream::{self, StreamExt as _};
    use http_body_util::StreamBody;
    use hyper::body::Frame;
    use kvorum_member::MemoryPool;

    use super::*;

    const LONG: Duration = Duration::from_secs(3600);

    /// Returns a body that yields these chunks and then stalls.
    fn json_body(chunks: &[&'static str], body_timeout: Duration) -> JsonBody {
        let chunks = chunks.iter().map(|chunk| Ok(chunk.as_bytes())).collect();
        with_end(chunks, stream::pending().boxed(), body_timeout)
    }

    fn with_end(
        chunks: Vec<Result<&'static [u8], BoxError>>,
        end: stream::BoxStream<'static, Result<Frame<Bytes>, BoxError>>,
        body_timeout: Duration,
    ) -> JsonBody {
        let frame = |chunk| Frame::data(Bytes::from_static(chunk));
        let frames = stream::iter(chunks.into_iter().map(move |chunk| chunk.map(frame)));
        let limits = MessageLimits {
            message_bytes_max: 5,
            body_timeout,
        };
        let body = Box::pin(StreamBody::new(frames.chain(end)));
        JsonBody::new(
            body,
            &limits,
            &MemoryPool::new(1 << 20, 0, LONG, drop).client(),
        )
    }

    async fn next(json_body: &mut JsonBody) -> Result<Option<Bytes>, Status> {
        json_body.next().await.map_err(Status::from)
    }

    #[tokio::test]
    async fn yields_messages_before_body_ends() {
        let mut json_body = json_body(&["{\"a\" ", ":1}{", "}"], LONG);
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
            let mut json_body = with_end(chunks, stream::empty().boxed(), LONG);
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
        let mut json_body = json_body(&["{\"a\":\"", "01234567"], LONG);
        let status = next(&mut json_body).await.expect_err("too large");
        let text = "kvorum: a JSON message is larger than max (10 bytes)";
        assert_eq!(status, Status::new(Code::ResourceExhausted, text));
    }

    #[tokio::test]
    async fn stalled_message_times_out() {
        let mut slow = json_body(&["{"], Duration::ZERO);
        let status = next(&mut slow).await.expect_err("too slow");
        assert_eq!(status.code, Code::DeadlineExceeded);
        // For a single message, the timeout also covers the first byte.
        let mut empty = json_body(&[], Duration::ZERO);
        let status = empty.single().await.expect_err("too slow");
        assert_eq!(status.code, Code::DeadlineExceeded);
    }

    #[tokio::test]
    async fn incomplete_message_holds_reservation() {
        let mut partial = json_body(
            &["\"", "1".repeat(RECEIVE_FREE_BYTES).leak()],
            Duration::ZERO,
        );
        partial.limits.message_bytes_max = 2 * RECEIVE_FREE_BYTES;
        assert!(next(&mut partial).await.is_err(), "incomplete");
        assert!(partial.reservation.is_some());
    }
}
