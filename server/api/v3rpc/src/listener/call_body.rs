//! HTTP/2 response body. Uses `h2::Error`, because hyper derives the code of a stream reset only from that type.

use std::{
    mem,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, ready},
};

use http::HeaderMap;
use hyper::body::{Body, Frame, SizeHint};
use kvorum_member::StandingMemory;

use crate::call::server_streaming::ResponseEvents;
use crate::connection::calls::OpenCall;
use crate::gateway::ReplyBody;
use crate::grpc::framing::{self, FrameBuf};
use crate::grpc::response_writer::LargeMessage;
use crate::limits::client::{ClientLimiter, OpenStreamGuard};

/// What the stream of a tonic service holds.
type ServiceGuards = (OpenStreamGuard<Arc<ClientLimiter>>, StandingMemory);

/// Body of a response.
pub(crate) struct CallBody {
    content: Content,
}

enum Content {
    /// Nothing remains; the response may have consisted of headers only.
    Empty,
    /// Message of a successful unary call.
    Message(FrameBuf),
    Large(LargeMessage),
    /// Only the trailers of a successful call remain.
    Trailers,
    Stream(Box<ResponseEvents>),
    /// Streaming response of a tonic service.
    Service {
        body: tonic::body::Body,
        /// Counts the stream as open until the response has been sent.
        _open: Box<ServiceGuards>,
    },
    /// Response that is not gRPC.
    Http {
        body: ReplyBody,
        open: Rc<OpenCall>,
    },
}

impl CallBody {
    const fn new(content: Content) -> Self {
        Self { content }
    }

    pub(crate) const fn empty() -> Self {
        Self::new(Content::Empty)
    }

    /// Message of a successful unary call.
    pub(crate) const fn message(message: FrameBuf) -> Self {
        Self::new(Content::Message(message))
    }

    /// Large message of a successful unary call.
    pub(crate) const fn large(message: LargeMessage) -> Self {
        Self::new(Content::Large(message))
    }

    /// Responses of a streaming call.
    pub(crate) fn stream(events: ResponseEvents) -> Self {
        Self::new(Content::Stream(Box::new(events)))
    }

    /// Streaming response of a tonic service.
    pub(crate) fn service(body: tonic::body::Body, guards: ServiceGuards) -> Self {
        let _open = Box::new(guards);
        Self::new(Content::Service { body, _open })
    }

    /// Response that is not gRPC. Keeps `open` until it has been sent.
    pub(crate) fn http(body: ReplyBody, open: OpenCall) -> Self {
        let open = Rc::new(open);
        Self::new(Content::Http { body, open })
    }

    fn end(&mut self, trailers: HeaderMap) -> Poll<Option<Result<Frame<FrameBuf>, h2::Error>>> {
        self.content = Content::Empty;
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }
}

impl Body for CallBody {
    type Data = FrameBuf;
    type Error = h2::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<FrameBuf>, h2::Error>>> {
        let this = self.get_mut();
        let payload = match &mut this.content {
            Content::Empty => return Poll::Ready(None),
            Content::Trailers => None,
            Content::Message(message) => {
                let message = mem::replace(message, FrameBuf::One(bytes::Bytes::new()));
                this.content = Content::Trailers;
                Some(message)
            }
            Content::Large(chunks) => chunks.next(),
            Content::Stream(events) => match ready!(events.poll_next(task)) {
                Some(payload) => Some(payload),
                None => {
                    let trailers = events
                        .take_error()
                        .map(|status| framing::error_trailers(&status));
                    return this.end(trailers.unwrap_or_else(framing::ok_trailers));
                }
            },
            Content::Service { body, .. } => {
                let frame = ready!(Pin::new(body).poll_frame(task)).map(|frame| match frame {
                    Ok(frame) => Ok(frame.map_data(FrameBuf::One)),
                    Err(_) => Err(h2::Reason::INTERNAL_ERROR.into()),
                });
                return Poll::Ready(frame);
            }
            Content::Http { body, open } => {
                let frame = ready!(Pin::new(body).poll_frame(task));
                // The call stays open until the last byte has been written, not just polled from this body.
                let _held = Rc::clone(open);
                let hold_open = |message| FrameBuf::Holding { message, _held };
                let frame = frame.map(|frame| match frame {
                    Ok(frame) => Ok(frame.map_data(hold_open)),
                    Err(_) => Err(h2::Reason::INTERNAL_ERROR.into()),
                });
                return Poll::Ready(frame);
            }
        };

        match payload {
            Some(payload) => Poll::Ready(Some(Ok(Frame::data(payload)))),
            None => this.end(framing::ok_trailers()),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.content {
            Content::Empty => true,
            Content::Http { body, .. } => body.is_end_stream(),
            _ => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.content {
            Content::Http { body, .. } => body.size_hint(),
            _ => SizeHint::default(),
        }
    }
}
