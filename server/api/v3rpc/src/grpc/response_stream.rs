//! Responses of a streaming call, sent as fast as the client reads.

use std::{cell::RefCell, future::poll_fn, rc::Rc, task::Poll};

use bytes::Bytes;
use kvorum_core::Error;
use kvorum_core::buffers::Need;
use kvorum_telemetry::clients::instances::WatcherCount;
use prost::Message;

use crate::connection::calls::OpenCall;
use crate::connection::info::ConnectionInfo;
use crate::error::Status;
use crate::grpc::framing::{FrameBuf, PREFIX_BYTES, encode_message};
use crate::grpc::message_stream::MessageStream;
use crate::grpc::response_writer::EncodedResponse;
use crate::grpc::stream_traffic::StreamTraffic;
use crate::limits::backlog::SharedBacklog;
use crate::message_codec::decode_streamed;
use crate::metrics::ByteMetrics;
use crate::route::Route;

/// Memory that h2 needs for a payload besides its bytes.
const PAYLOAD_BYTES: usize = 512;
/// Unsent payloads that a stream is charged for anyway, in bytes.
pub(crate) const UNSENT_FREE_BYTES: usize = 1024;
/// Size of a message that is sent even if its client has no room, in bytes.
const SMALL_MESSAGE_BYTES: usize = 4096;

/// Sink for the responses of a call. The next payload is taken once the client's flow-control window has capacity.
pub(crate) struct ResponseStream {
    pub(crate) next: Rc<RefCell<Option<FrameBuf>>>,
    /// Payloads that have not been written to the connection yet.
    pub(crate) unsent: SharedBacklog,
    pub(crate) route: Rc<Route>,
    pub(crate) bytes: Rc<ByteMetrics>,
    pub(crate) info: Rc<ConnectionInfo>,
    pub(crate) traffic: StreamTraffic,
    /// Set once the call has had a watcher. It outlives the call, so that an error can be recorded for the watchers.
    pub(crate) watchers: Rc<RefCell<Option<WatcherCount>>>,
    /// Makes a stopping listener wait for this call, if its response is finite.
    pub(crate) open: Option<OpenCall>,
}

impl ResponseStream {
    /// Sends `head` and then `body`, in which `messages` messages begin. `body` must carry its own charge.
    pub(crate) async fn send(&mut self, head: Bytes, body: Bytes, messages: usize) {
        let content_bytes = (head.len() + body.len()).saturating_sub(messages * PREFIX_BYTES);
        let _unsent = self.unsent.hold(PAYLOAD_BYTES + head.len());
        let _transfer = self.info.progress.begin_stream_transfer();

        self.wait_for_capacity().await;
        self.count_sent(messages, content_bytes);
        self.next.replace(Some(FrameBuf::Two {
            head,
            body,
            _unsent,
        }));

        // Return only when the client can take more, so that the call holds no resources while it waits.
        self.wait_for_capacity().await;
        poll_fn(|task| self.unsent.poll_room(task)).await;
    }

    /// Sends one message as fast as the client reads it, releasing its memory reservation incrementally.
    pub(crate) async fn send_response(&mut self, response: EncodedResponse) {
        self.count_sent(1, response.message_bytes());
        for chunk in response.into_large(&self.info, self.open.clone()) {
            self.wait_for_capacity().await;
            self.next.replace(Some(chunk));
        }
    }

    /// Waits until the previous payload has been taken.
    pub(crate) async fn wait_for_capacity(&self) {
        // No waker is needed: the consumer that takes the payload polls the call again.
        poll_fn(|_| {
            if self.next.borrow().is_none() {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }

    fn count_sent(&self, messages: usize, content_bytes: usize) {
        self.route.metrics.sent.increment(messages as u64);
        self.bytes.count_sent(content_bytes);
        self.traffic.record(0, 0, content_bytes);
    }

    /// Receives the only request of the call.
    pub(crate) async fn receive_single<M: Message + Default>(
        &self,
        messages: &mut MessageStream,
    ) -> Result<M, Status> {
        let message = messages.recv_single().await?;
        self.count_received(message.len());
        decode_streamed(message)
    }

    /// Sends one message. Fails if it is large, and its client may not have it.
    pub(crate) async fn send_message(&mut self, message: impl Message) -> Result<(), Status> {
        let (bytes, buffers) = (message.encoded_len(), self.info.memory.stream_buffers());
        if bytes > SMALL_MESSAGE_BYTES && bytes > buffers.room_bytes(Need::Next) {
            return Err(Error::MemoryLimit.into());
        }

        let encoded = encode_message(&message)?;
        drop(message);
        self.send(encoded, Bytes::new(), 1).await;
        Ok(())
    }

    /// Counts a received message.
    pub(crate) fn count_received(&self, message_bytes: usize) {
        self.route.metrics.count_received();
        self.bytes.count_received(message_bytes);
        self.traffic.record(1, message_bytes, 0);
    }
}
