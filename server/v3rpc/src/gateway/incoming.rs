//! A request body on its way in, as JSON values, within limits of size and time.

use std::{borrow::Cow, pin::Pin, sync::Arc};

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Body;
use tokio::time::{Instant, timeout_at};

use super::transcode::{Malformed, Values};
use crate::error::{Code, Status};
use crate::limits::client::ClientLimiter;
use crate::limits::receive::{MessageLimits, ReceiveReservation};

/// Error of a request body.
pub(crate) type Broken = Box<dyn std::error::Error + Send + Sync>;

/// A request body of HTTP/1 or HTTP/2.
pub(crate) type HttpBody = Pin<Box<dyn Body<Data = Bytes, Error = Broken>>>;

/// Error while reading the next value.
#[derive(Debug)]
pub(super) enum Refusal {
    /// The body is not valid JSON.
    Malformed(Malformed),
    /// A limit was reached.
    Limit(Status),
    /// The caller is gone before the end of the body, or breaks the rules of HTTP.
    Broken,
}

impl From<Malformed> for Refusal {
    fn from(malformed: Malformed) -> Self {
        Self::Malformed(malformed)
    }
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Malformed(malformed) => malformed.into(),
            Refusal::Limit(status) => status,
            Refusal::Broken => Self::new(Code::InvalidArgument, "unexpected EOF"),
        }
    }
}

/// A JSON value, and the memory that is reserved for it unless it is small.
type Value = (Bytes, Option<ReceiveReservation>);

/// The values of a body.
pub(super) struct Incoming {
    body: HttpBody,
    values: Values,
    has_ended: bool,
    limits: MessageLimits,
    limiter: Arc<ClientLimiter>,
    /// Memory for the value that is not complete, unless it is small.
    reservation: Option<ReceiveReservation>,
    /// Of that value.
    deadline: Option<Instant>,
}

impl Incoming {
    pub(super) fn new(
        body: HttpBody,
        limits: &MessageLimits,
        limiter: &Arc<ClientLimiter>,
    ) -> Self {
        Self {
            body,
            values: Values::default(),
            has_ended: false,
            limits: limits.clone(),
            limiter: Arc::clone(limiter),
            reservation: None,
            deadline: None,
        }
    }

    /// The only value of the body, with its memory; one that is empty counts as a message without fields. What follows is
    /// not read.
    pub(super) async fn only(&mut self) -> Result<Value, Status> {
        self.deadline = Some(Instant::now() + self.limits.body_timeout);
        let value = self.next_with_memory().await?;
        Ok(value.unwrap_or((Bytes::from_static(b"{}"), None)))
    }

    /// The next value, or nothing at the end of the body.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Refusal> {
        let value = self.next_with_memory().await?;
        Ok(value.map(|(json, _)| json))
    }

    async fn next_with_memory(&mut self) -> Result<Option<Value>, Refusal> {
        loop {
            let value = if self.has_ended {
                self.values.finish()?
            } else {
                self.values.next()?
            };
            if value.is_some() || self.has_ended {
                // Time runs again when the next one has begun.
                self.deadline = None;
                let reservation = self.reservation.take();
                return Ok(value.map(|json| (json, reservation)));
            }

            self.reserve().await?;
            if self.deadline.is_none() && self.values.waiting() > 0 {
                self.deadline = Some(Instant::now() + self.limits.body_timeout);
            }

            match self.deadline {
                None => self.receive().await?,
                Some(deadline) => match timeout_at(deadline, self.receive()).await {
                    Ok(received) => received?,
                    Err(_) => {
                        let text = "kvorum: the rest of the JSON message did not arrive in time";
                        return Err(limit(Code::DeadlineExceeded, text));
                    }
                },
            }
        }
    }

    /// Waits for memory for the rest of a value that is not small.
    async fn reserve(&mut self) -> Result<(), Refusal> {
        let waiting = self.values.waiting();
        let max = value_bytes_max(&self.limits);
        if waiting > max {
            let text = format!("kvorum: a JSON message is larger than max ({max} bytes)");
            return Err(limit(Code::ResourceExhausted, text));
        }

        if self.reservation.is_none() && waiting > self.limits.budget.free_bytes() {
            let rest = self.body.size_hint().upper();
            let rest = rest.and_then(|bytes| usize::try_from(bytes).ok());
            let bytes = rest.map_or(max, |rest| max.min(waiting.saturating_add(rest)));
            let reserving = self.limits.reserve(&self.limiter.receiving, bytes);
            self.reservation = Some(reserving.await.map_err(Refusal::Limit)?);
        }

        Ok(())
    }

    async fn receive(&mut self) -> Result<(), Refusal> {
        match self.body.frame().await {
            None => self.has_ended = true,
            Some(Err(_)) => return Err(Refusal::Broken),
            Some(Ok(frame)) => {
                if let Ok(piece) = frame.into_data() {
                    self.values.push(&piece);
                }
            }
        }
        Ok(())
    }
}

fn limit(code: Code, text: impl Into<Cow<'static, str>>) -> Refusal {
    Refusal::Limit(Status::new(code, text))
}

/// Largest JSON message: base64 takes a third more than what it stands for; the rest is names and blanks.
pub(super) const fn value_bytes_max(limits: &MessageLimits) -> usize {
    limits.message_bytes_max.saturating_mul(2)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::stream::{self, StreamExt as _};
    use http_body_util::StreamBody;
    use hyper::body::Frame;
    use kvorum_member::MemoryBudget;

    use super::*;

    const LONG: Duration = Duration::from_secs(3600);

    /// A body of these pieces, after which nothing comes, not even its end.
    fn incoming(pieces: &[&'static str], body_timeout: Duration) -> Incoming {
        let pieces = pieces.iter().map(|piece| Ok(piece.as_bytes())).collect();
        with_end(pieces, stream::pending().boxed(), body_timeout)
    }

    fn with_end(
        pieces: Vec<Result<&'static [u8], Broken>>,
        end: stream::BoxStream<'static, Result<Frame<Bytes>, Broken>>,
        body_timeout: Duration,
    ) -> Incoming {
        let frame = |piece| Frame::data(Bytes::from_static(piece));
        let frames = stream::iter(pieces.into_iter().map(move |piece| piece.map(frame)));
        let limits = MessageLimits {
            message_bytes_max: 5,
            body_timeout,
            budget: MemoryBudget::new(1 << 20, 4, LONG),
        };
        let body = Box::pin(StreamBody::new(frames.chain(end)));
        Incoming::new(body, &limits, &ClientLimiter::unlimited())
    }

    async fn next(incoming: &mut Incoming) -> Result<Option<Bytes>, Status> {
        incoming.next().await.map_err(Status::from)
    }

    #[tokio::test]
    async fn a_message_is_there_before_the_body_ends() {
        let mut incoming = incoming(&["{\"a\" ", ":1}{", "}"], LONG);
        for expected in ["{\"a\" :1}", "{}"] {
            let json = next(&mut incoming).await.expect("valid").expect("complete");
            assert_eq!(json, expected.as_bytes());
        }
        assert_eq!(incoming.limits.budget.usage().held_bytes, 0);
    }

    #[tokio::test]
    async fn a_body_that_breaks_off_is_no_empty_message() {
        for begun in ["", "{", "{} "] {
            let pieces = vec![Ok(begun.as_bytes()), Err("the caller is gone".into())];
            let mut incoming = with_end(pieces, stream::empty().boxed(), LONG);
            if begun.starts_with("{}") {
                next(&mut incoming).await.expect("valid").expect("complete");
            }

            let status = incoming.only().await.expect_err("broken");
            assert_eq!(
                status,
                Status::new(Code::InvalidArgument, "unexpected EOF"),
                "{begun:?}"
            );
        }
    }

    #[tokio::test]
    async fn a_message_that_grows_too_large_is_refused() {
        let mut incoming = incoming(&["{\"a\":\"", "01234567"], LONG);
        let status = next(&mut incoming).await.expect_err("too large");
        let text = "kvorum: a JSON message is larger than max (10 bytes)";
        assert_eq!(status, Status::new(Code::ResourceExhausted, text));
    }

    #[tokio::test]
    async fn a_message_that_stops_arriving_is_refused() {
        let mut slow = incoming(&["{"], Duration::ZERO);
        let status = next(&mut slow).await.expect_err("too slow");
        assert_eq!(status.code, Code::DeadlineExceeded);
        // Who awaits the only message of a body does not wait for its first byte for ever either.
        let mut silent = incoming(&[], Duration::ZERO);
        let status = silent.only().await.expect_err("too slow");
        assert_eq!(status.code, Code::DeadlineExceeded);
    }

    #[tokio::test]
    async fn an_unfinished_message_holds_memory() {
        let mut begun = incoming(&["[1234"], Duration::ZERO);
        assert!(next(&mut begun).await.is_err(), "it is not complete");
        assert_ne!(begun.limits.budget.usage().held_bytes, 0);
    }
}
