//! Limit for responses that the client does not read. HTTP/2 flow control does not bound them: a client can advertise
//! large windows and still not read. Each response therefore counts until its last byte has been sent.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::{
    pin,
    sync::Notify,
    time::{Instant, sleep_until},
};

/// Approximate memory that h2 needs for a response besides its message.
const RESPONSE_OVERHEAD_BYTES: usize = 512;

/// Unread bytes that each connection may have regardless of the client's limit, so that a process that does not read
/// cannot block others with the same user or address.
const CONNECTION_BYTES: usize = 256 * 1024;

/// Time for which a connection counts as stuck after a response was abandoned.
const STUCK_DURATION: Duration = Duration::from_secs(30);

/// Unread bytes of a connection or a client.
#[derive(Debug)]
pub(crate) struct UnreadResponses {
    bytes_max: usize,
    bytes: AtomicUsize,
    /// Number of responses sent so far.
    sent_count: AtomicUsize,
    /// Time at which a response was last abandoned.
    abandoned_at: Mutex<Option<Instant>>,
    sent: Notify,
}

/// Counts a response as unread until dropped.
#[derive(Debug)]
pub(crate) struct UnreadCharge {
    unread: Arc<UnreadResponses>,
    connection: Option<Arc<UnreadResponses>>,
    bytes: usize,
}

impl UnreadResponses {
    /// Creates the counter of a client.
    pub(crate) fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self {
            bytes_max,
            bytes: AtomicUsize::new(0),
            sent_count: AtomicUsize::new(0),
            abandoned_at: Mutex::new(None),
            sent: Notify::new(),
        })
    }

    /// Creates the counter of a connection.
    pub(crate) fn for_connection() -> Arc<Self> {
        Self::new(CONNECTION_BYTES)
    }

    /// Returns the limit in bytes.
    pub(crate) const fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Returns `true` if the limit is reached.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) >= self.bytes_max
    }

    /// Counts a response for the connection or the client. Returns `None` if both are at their limit.
    pub(crate) fn charge(
        self: &Arc<Self>,
        connection: &Arc<Self>,
        message_bytes: usize,
    ) -> Option<UnreadCharge> {
        let bytes = message_bytes.saturating_add(RESPONSE_OVERHEAD_BYTES);
        if connection.try_add(bytes) {
            return Some(UnreadCharge {
                unread: Arc::clone(connection),
                connection: None,
                bytes,
            });
        }

        self.try_add(bytes).then(|| UnreadCharge {
            unread: Arc::clone(self),
            connection: Some(Arc::clone(connection)),
            bytes,
        })
    }

    /// Adds `bytes` if they fit or nothing else is counted.
    fn try_add(&self, bytes: usize) -> bool {
        let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let fits = before == 0 || before.saturating_add(bytes) <= self.bytes_max;
        if !fits {
            // The response does not fit, so no waiting call is notified.
            self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
        fits
    }

    /// Counts a response that cannot wait, even beyond the limit.
    pub(crate) fn charge_unchecked(self: &Arc<Self>, message_bytes: usize) -> UnreadCharge {
        let bytes = message_bytes.saturating_add(RESPONSE_OVERHEAD_BYTES);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        UnreadCharge {
            unread: Arc::clone(self),
            connection: None,
            bytes,
        }
    }

    /// Waits until the response fits. Returns `None` if the connection has sent nothing for the given time.
    pub(crate) async fn wait_charge(
        self: &Arc<Self>,
        connection: &Arc<Self>,
        message_bytes: usize,
        timeout: Duration,
    ) -> Option<UnreadCharge> {
        let mut sent_count = connection.sent_count.load(Ordering::Relaxed);
        let mut since = Instant::now();
        loop {
            let connection_notified = connection.sent.notified();
            let client_notified = self.sent.notified();
            pin!(connection_notified, client_notified);

            // Registers for notifications before the check, so that none is missed.
            connection_notified.as_mut().enable();
            client_notified.as_mut().enable();
            if let Some(charge) = self.charge(connection, message_bytes) {
                // The next waiting response may fit as well.
                connection.sent.notify_one();
                self.sent.notify_one();
                return Some(charge);
            }

            tokio::select! {
                () = connection_notified => {}
                () = client_notified => {}
                () = sleep_until(since + timeout) => {}
            }

            let current_count = connection.sent_count.load(Ordering::Relaxed);
            if current_count != sent_count {
                sent_count = current_count;
                since = Instant::now();
            } else if since.elapsed() >= timeout {
                return None;
            }
        }
    }

    /// Records that a response was abandoned because the client does not read.
    pub(crate) fn record_abandoned(&self) {
        *self.abandoned_at.lock() = Some(Instant::now());
    }

    /// Returns `true` if a response was abandoned recently.
    pub(crate) fn is_stuck(&self) -> bool {
        let abandoned_at = *self.abandoned_at.lock();
        abandoned_at.is_some_and(|at| at.elapsed() < STUCK_DURATION)
    }

    fn record_sent(&self) {
        self.sent_count.fetch_add(1, Ordering::Relaxed);
    }
}

impl Drop for UnreadCharge {
    fn drop(&mut self) {
        let unread = &self.unread;
        let before = unread.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        unread.record_sent();
        if let Some(connection) = &self.connection {
            connection.record_sent();
        }

        // No call waits while less than half is used, so most responses need no notification.
        if before >= unread.bytes_max / 2 {
            unread.sent.notify_one();
        }
    }
}

/// Response bytes with their charge.
struct ChargedBytes {
    message: Vec<u8>,
    _charge: UnreadCharge,
}

impl AsRef<[u8]> for ChargedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.message
    }
}

impl UnreadCharge {
    /// Attaches the charge to a message. It counts until the last slice of the message is dropped.
    pub(crate) fn attach_to(self, message: Vec<u8>) -> Bytes {
        Bytes::from_owner(ChargedBytes {
            message,
            _charge: self,
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const TEST_TIMEOUT: Duration = Duration::from_secs(60);

    fn counted_bytes(unread: &UnreadResponses) -> usize {
        unread.bytes.load(Ordering::Relaxed)
    }

    #[tokio::test]
    async fn waiters_proceed_when_responses_are_read() {
        let client = UnreadResponses::new(10_000);
        let connection = UnreadResponses::new(2_000);
        let mut sent: Vec<_> = (0..9)
            .map_while(|_| client.charge(&connection, 2_000))
            .collect();
        assert_eq!(sent.len(), 1 + 3, "includes the overhead per response");

        let first = client.wait_charge(&connection, 2_000, TEST_TIMEOUT);
        let second = client.wait_charge(&connection, 2_000, TEST_TIMEOUT);
        pin!(first, second);
        assert!(first.as_mut().now_or_never().is_none());
        assert!(second.as_mut().now_or_never().is_none());

        sent.truncate(1);
        let first = first.await.expect("capacity was released");
        let second = second.await.expect("for both");
        drop((first, second, sent));
        assert_eq!((counted_bytes(&client), counted_bytes(&connection)), (0, 0));
    }

    #[tokio::test]
    async fn stalled_connection_does_not_block_others() {
        let client = UnreadResponses::new(1_000);
        let stuck = UnreadResponses::new(1_000);
        let other = UnreadResponses::new(1_000);
        let sent = [(); 2].map(|()| client.charge(&stuck, 400).expect("fits"));
        let short = Duration::from_millis(20);
        assert!(client.wait_charge(&stuck, 400, short).await.is_none());

        for _ in 0..10 {
            drop(
                client
                    .charge(&other, 400)
                    .expect("below the connection's limit"),
            );
        }

        drop(sent);
        assert_eq!(
            (
                counted_bytes(&client),
                counted_bytes(&stuck),
                counted_bytes(&other)
            ),
            (0, 0, 0)
        );
    }

    #[test]
    fn charge_lasts_until_last_slice_is_dropped() {
        let client = UnreadResponses::new(1_000);
        let message = client.charge_unchecked(400).attach_to(vec![7; 400]);
        assert!(!client.is_full());

        let another = client.charge_unchecked(400);
        assert!(client.is_full());
        let part = message.slice(399..);
        drop((message, another));
        assert_eq!(counted_bytes(&client), 400 + RESPONSE_OVERHEAD_BYTES);

        drop(part);
        assert_eq!(counted_bytes(&client), 0);
    }
}
