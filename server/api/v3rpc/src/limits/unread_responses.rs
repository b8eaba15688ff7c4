//! Memory of the small responses that a connection has not sent yet. HTTP/2 flow control does not bound them: a client can
//! advertise large windows and still not read. A large response keeps its reservation instead.

use std::sync::Arc;
use std::time::Duration;

use kvorum_core::buffers::{Backlog, Need};
use kvorum_member::{MemoryClient, Transfer};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::limits::small_calls::ESSENTIAL_BYTES;

/// Approximate memory that h2 needs for a response besides its message.
const RESPONSE_OVERHEAD_BYTES: usize = 512;
/// What a connection is charged for anyway, in bytes.
const FREE_BYTES: usize = 4 * 1024;
/// Interval at which the first call in line looks for room. Other threads free the budget without a notification.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Unread responses of one connection.
#[derive(Debug)]
pub(crate) struct UnreadResponses {
    memory: Arc<MemoryClient>,
    backlog: Mutex<Backlog>,
    /// Locked by the first of the calls that wait for room.
    line: tokio::sync::Mutex<()>,
}

/// Charges a response until dropped.
#[derive(Debug)]
pub(crate) struct UnreadCharge {
    unread: Arc<UnreadResponses>,
    bytes: usize,
    _transfer: Option<Transfer>,
}

impl UnreadResponses {
    pub(crate) fn new(memory: &Arc<MemoryClient>) -> Arc<Self> {
        Arc::new(Self {
            memory: Arc::clone(memory),
            backlog: Mutex::new(Backlog::new(memory.response_buffers(), FREE_BYTES)),
            line: tokio::sync::Mutex::new(()),
        })
    }

    /// Returns `true` if the connection has more than it is charged for anyway.
    pub(crate) fn is_charged(&self) -> bool {
        self.backlog.lock().bytes() > FREE_BYTES
    }

    /// Returns `true` if the connection may have no more, even for the first call in line.
    pub(crate) fn is_full(&self) -> bool {
        let own_bytes = self.backlog.lock().bytes();
        !self.has_room(own_bytes, 0)
    }

    /// Returns `true` if a response of this size need not wait.
    pub(crate) fn fits(&self, bytes: usize) -> bool {
        let own_bytes = self.backlog.lock().bytes();
        own_bytes + bytes <= FREE_BYTES
            || self.line.try_lock().is_ok() && self.has_room(own_bytes, bytes)
    }

    /// A connection holds only as much as it leaves of its client's share, so a process that does not read blocks no other
    /// with the same user or address.
    fn has_room(&self, own_bytes: usize, bytes: usize) -> bool {
        let account = self.memory.response_buffers();
        own_bytes + bytes <= FREE_BYTES
            || account.held_bytes() + bytes <= ESSENTIAL_BYTES
            || own_bytes + bytes <= account.room_bytes(Need::Next)
    }

    /// Waits for room for a response, in order of arrival, and holds it. The wait ends when the client reads, or when the
    /// connections that hold the memory have read or given way.
    pub(crate) async fn wait_for(self: &Arc<Self>, bytes: usize) -> UnreadCharge {
        let _first = self.line.lock().await;
        loop {
            let own_bytes = self.backlog.lock().bytes();
            if self.has_room(own_bytes, bytes) {
                return self.hold(bytes, None);
            }

            // A connection with responses of its own to send waits only for itself.
            if own_bytes <= FREE_BYTES {
                self.memory.record_buffer_wait();
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Charges a response that exists already, even beyond the client's share.
    pub(crate) fn charge(self: &Arc<Self>, message_bytes: usize) -> UnreadCharge {
        let transfer = self.memory.begin_transfer();
        self.hold(message_bytes + RESPONSE_OVERHEAD_BYTES, Some(transfer))
    }

    fn hold(self: &Arc<Self>, bytes: usize, transfer: Option<Transfer>) -> UnreadCharge {
        self.backlog.lock().add(bytes);
        UnreadCharge {
            unread: Arc::clone(self),
            bytes,
            _transfer: transfer,
        }
    }
}

impl Drop for UnreadCharge {
    fn drop(&mut self) {
        self.unread.backlog.lock().remove(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;
    use kvorum_member::MemoryPool;

    use super::*;

    const RESPONSE_BYTES: usize = 30_000;

    fn client() -> Arc<MemoryClient> {
        MemoryPool::new(48 << 20, 0, Duration::ZERO, drop).client()
    }

    /// Returns as many responses as the connection may have.
    fn fill(connection: &Arc<UnreadResponses>) -> Vec<UnreadCharge> {
        let charge = || connection.charge(RESPONSE_BYTES);
        std::iter::from_fn(|| connection.fits(RESPONSE_BYTES).then(charge)).collect()
    }

    #[test]
    fn stalled_connection_leaves_room_for_others_of_its_client() {
        let client = client();
        let stalled = fill(&UnreadResponses::new(&client));
        let healthy = fill(&UnreadResponses::new(&client));
        assert!(stalled.len() > 100 && healthy.len() > stalled.len() / 3);

        drop((stalled, healthy));
        assert_eq!(client.response_buffers().held_bytes(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn calls_wait_in_order_for_as_long_as_the_client_pauses() {
        let connection = UnreadResponses::new(&client());
        let mut unread = fill(&connection);
        let mut waiting = pin!(connection.wait_for(RESPONSE_BYTES));
        let paused = tokio::time::timeout(Duration::from_secs(100), &mut waiting);
        assert!(paused.await.is_err());

        unread.truncate(unread.len() / 2);
        assert!(!connection.fits(RESPONSE_BYTES), "an earlier call waits");
        assert!(connection.wait_for(0).now_or_never().is_none());
        drop(waiting.await);
        assert!(connection.fits(RESPONSE_BYTES));
    }
}
