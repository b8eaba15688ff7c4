//! Send queue of a message stream. Bounded in bytes; drops all messages while there is no connection.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use futures_util::Stream;
use kvorum_proto::kvorumpb::PeerMessage;
use parking_lot::Mutex;
use prometheus::IntCounter;
use prost::Message;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::codec::MESSAGE_BYTES_MAX;

/// Queue of one peer and channel.
pub(crate) struct SendQueue {
    input: Mutex<Option<QueueInput>>,
    free_bytes: Arc<Semaphore>,
    bytes_max: usize,
    is_dropping: AtomicBool,
    sent_bytes: IntCounter,
}

/// Message with permits for its bytes, which are returned once the stream takes it or is dropped.
type Queued = (Option<OwnedSemaphorePermit>, PeerMessage);
pub(crate) type QueueInput = UnboundedSender<Queued>;

/// Message stream for the next connection. Clones share the receiver, so that a call can be retried.
#[derive(Clone)]
pub(crate) struct QueuedMessages {
    queued: Arc<Mutex<UnboundedReceiver<Queued>>>,
    sent_bytes: IntCounter,
}

impl SendQueue {
    pub(crate) fn new(bytes_max: usize, sent_bytes: IntCounter) -> Self {
        Self {
            input: Mutex::default(),
            free_bytes: Arc::new(Semaphore::new(bytes_max)),
            bytes_max,
            is_dropping: AtomicBool::default(),
            sent_bytes,
        }
    }

    /// Queues a message. Returns `false` if it was dropped because the queue is closed or full. An empty queue accepts
    /// a message that exceeds the limit.
    pub(crate) fn push(&self, message: PeerMessage) -> bool {
        let len = message.encoded_len();
        let bytes = u32::try_from(len.min(self.bytes_max)).unwrap_or(u32::MAX);
        let input = self.input.lock();
        let permits = self.free_bytes.clone().try_acquire_many_owned(bytes);
        let is_queued = match (&*input, permits) {
            (Some(input), Ok(permits)) if len < MESSAGE_BYTES_MAX => {
                input.send((Some(permits), message)).is_ok()
            }
            _ => false,
        };
        if is_queued {
            self.is_dropping.store(false, Ordering::Relaxed);
        }

        is_queued
    }

    /// Returns `true` for the first dropped message since the last queued one.
    pub(crate) fn is_first_loss(&self) -> bool {
        !self.is_dropping.swap(true, Ordering::Relaxed)
    }

    /// Sends a message without a body.
    pub(crate) fn ping(&self) {
        if let Some(input) = &*self.input.lock() {
            // Fails if the stream is closed, in which case no ping is needed.
            let _ = input.send((None, PeerMessage::default()));
        }
    }

    /// Returns a new stream with its input.
    pub(crate) fn stream(&self) -> (QueueInput, QueuedMessages) {
        let (input, queued) = unbounded_channel();
        let queued = Arc::new(Mutex::new(queued));
        let sent_bytes = self.sent_bytes.clone();
        (input, QueuedMessages { queued, sent_bytes })
    }

    /// Replaces the input, and returns `true` if there was one. The previous stream ends after its last message. `None`
    /// closes the queue.
    pub(crate) fn set_input(&self, input: Option<QueueInput>) -> bool {
        std::mem::replace(&mut *self.input.lock(), input).is_some()
    }

    /// Returns the size of the waiting messages, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes_max - self.free_bytes.available_permits()
    }
}

impl Stream for QueuedMessages {
    type Item = PeerMessage;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<PeerMessage>> {
        let next = ready!(self.queued.lock().poll_recv(context));
        Poll::Ready(next.map(|(permits, message)| {
            let bytes = permits.map_or(0, |permits| permits.num_permits());
            self.sent_bytes.inc_by(bytes as u64);
            message
        }))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, StreamExt as _};

    use super::super::tests::{message, number_of};
    use super::*;

    /// Returns the numbers of the messages that are ready.
    fn take(messages: &mut (impl Stream<Item = PeerMessage> + Unpin)) -> Vec<u64> {
        let next = || messages.next().now_or_never().flatten();
        std::iter::from_fn(next).map(|m| number_of(&m)).collect()
    }

    fn queue(bytes_max: usize) -> SendQueue {
        SendQueue::new(bytes_max, IntCounter::new("bytes", "sent").expect("valid"))
    }

    #[test]
    fn drops_messages_without_connection() {
        let queue = queue(1000);
        assert!(!queue.push(message(1, 0)) && queue.is_first_loss());
        assert!(!queue.push(message(2, 0)) && !queue.is_first_loss());

        let (input, mut messages) = queue.stream();
        queue.set_input(Some(input));
        assert!(queue.push(message(3, 0)));
        assert_eq!(take(&mut messages), [3]);
        assert!(queue.push(message(4, 0)) && queue.bytes() > 0);

        drop(messages);
        assert_eq!(queue.bytes(), 0, "lost with the connection");
        assert!(!queue.push(message(5, 0)) && queue.is_first_loss());
    }

    #[test]
    fn full_queue_drops_new_messages() {
        let queue = queue(250);
        let (input, mut messages) = queue.stream();
        queue.set_input(Some(input));
        let results: Vec<_> = (1..=4).map(|n| queue.push(message(n, 100))).collect();
        assert_eq!(results, [true, true, false, false]);
        assert_eq!(take(&mut messages), [1, 2]);
        assert!(queue.push(message(5, 1000)), "it is empty");
        assert!(!queue.push(message(6, 1)), "full with one");
    }

    #[test]
    fn replaced_stream_drains_before_ending() {
        let queue = queue(1000);
        let (input, mut old) = queue.stream();
        let (next_input, mut next) = queue.stream();
        queue.set_input(Some(input));
        assert!(queue.push(message(1, 0)));

        queue.set_input(Some(next_input));
        assert!(queue.push(message(2, 0)));
        assert_eq!(take(&mut old), [1]);
        assert!(matches!(old.next().now_or_never(), Some(None)));
        assert_eq!(take(&mut next), [2]);
    }
}
