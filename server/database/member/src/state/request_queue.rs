//! Queue for the requests of peers that a component above the member serves.

use parking_lot::Mutex;
use tokio::sync::mpsc;

/// Maximum number of queued requests.
const CAPACITY: usize = 64;

/// Sending end of the queue, which exists before its receiver does.
#[derive(Debug)]
pub(crate) struct RequestQueue<T>(Mutex<Option<mpsc::Sender<T>>>);

impl<T> Default for RequestQueue<T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T> RequestQueue<T> {
    /// Returns the receiver, replacing any earlier one.
    pub(crate) fn subscribe(&self) -> mpsc::Receiver<T> {
        let (sender, receiver) = mpsc::channel(CAPACITY);
        *self.0.lock() = Some(sender);
        receiver
    }

    /// Queues a request without blocking. Returns it if there is no receiver, or the queue is full.
    pub(crate) fn push(&self, request: T) -> Option<T> {
        match &*self.0.lock() {
            Some(sender) => sender
                .try_send(request)
                .err()
                .map(|error| error.into_inner()),
            None => Some(request),
        }
    }

    /// Ends the receiver once it has taken the queued requests.
    pub(crate) fn close(&self) {
        self.0.lock().take();
    }
}
