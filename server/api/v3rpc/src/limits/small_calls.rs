//! Memory of the calls of one connection that are too small for a reservation. Their number is what counts.

use std::sync::Arc;
use std::time::Duration;

use http::HeaderMap;
use kvorum_core::Error;
use kvorum_core::buffers::{BufferAccount, Need};
use tokio::time::{sleep, timeout};

use crate::limits::backlog::{BacklogItem, SharedBacklog};
use crate::limits::limit_error::ClientLimitError;

/// Memory of a call without its headers, message and response, in bytes: its future, and its state in HTTP/2.
const CALL_BYTES: usize = 3072;
/// What a connection is charged for anyway, in bytes.
const FREE_BYTES: usize = 8 * 1024;
/// What a client may hold even if others have used up the budget, in bytes.
pub(crate) const ESSENTIAL_BYTES: usize = 128 * 1024;
/// Upper bound on the memory of a call for each byte that the client sends.
const BYTES_PER_RECEIVED_BYTE: usize = 256;
/// Size of the smallest read from a connection.
const READ_BYTES_MIN: usize = 512;

/// Interval and time limit of the wait for room.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(20);

/// Charges the small calls of one connection to its client.
#[derive(Clone, Debug)]
pub(crate) struct SmallCalls {
    backlog: SharedBacklog,
    account: Arc<BufferAccount>,
}

impl SmallCalls {
    pub(crate) fn new(account: &Arc<BufferAccount>) -> Self {
        Self {
            backlog: SharedBacklog::new(account, FREE_BYTES),
            account: Arc::clone(account),
        }
    }

    /// Charges a new call.
    pub(crate) fn admit(&self, headers: &HeaderMap) -> Result<BacklogItem, ClientLimitError> {
        let header_bytes: usize = headers.values().map(|value| 64 + value.len()).sum();
        (self.try_hold(CALL_BYTES + header_bytes)).ok_or(ClientLimitError::CallMemory)
    }

    /// Charges memory that exists already.
    pub(crate) fn hold(&self, bytes: usize) -> BacklogItem {
        self.backlog.hold(bytes)
    }

    fn try_hold(&self, bytes: usize) -> Option<BacklogItem> {
        let is_essential = || self.account.held_bytes() + bytes <= ESSENTIAL_BYTES;
        (self.backlog.try_hold(bytes)).or_else(|| is_essential().then(|| self.hold(bytes)))
    }

    /// Returns `true` if the client may have a response of this size.
    pub(crate) fn fits(&self, bytes: usize) -> bool {
        bytes <= CALL_BYTES || self.try_hold(bytes).is_some()
    }

    /// Waits until the client may have `bytes`, as it reads earlier responses. The budget has no line, so this polls.
    pub(crate) async fn wait_for(&self, bytes: usize) -> Result<BacklogItem, Error> {
        let waiting = async {
            loop {
                sleep(RETRY_INTERVAL).await;
                if let Some(item) = self.try_hold(bytes) {
                    return item;
                }
            }
        };
        (timeout(TIMEOUT, waiting).await).map_err(|_| Error::MemoryLimit)
    }

    /// Returns `true` if the connection has many calls, and its client is near its share.
    pub(crate) fn is_congested(&self) -> bool {
        !self.backlog.has_room(Need::Ahead)
    }

    /// Returns how many bytes can be read without starting more calls than the client may have.
    pub(crate) fn readable_bytes(&self) -> usize {
        (self.account.room_bytes(Need::Next) / BYTES_PER_RECEIVED_BYTE).max(READ_BYTES_MIN)
    }
}
