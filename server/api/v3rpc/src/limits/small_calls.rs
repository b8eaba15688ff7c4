//! Memory of the calls of one connection that are too small for a reservation. Their number is what counts.

use std::sync::Arc;

use http::HeaderMap;
use kvorum_core::buffers::Need;
use kvorum_member::MemoryClient;

use crate::limits::backlog::{BacklogItem, SharedBacklog};
use crate::limits::limit_error::ClientLimitError;

/// Memory of a call without its headers, message and response, in bytes: its future, and its state in HTTP/2.
pub(crate) const CALL_BYTES: usize = 3072;
/// What a connection is charged for anyway, in bytes.
const FREE_BYTES: usize = 8 * 1024;
/// What a client may hold even if others have used up the budget, in bytes.
pub(crate) const ESSENTIAL_BYTES: usize = 128 * 1024;
/// Part of a client's share that a connection with more than this leaves to its others, in bytes.
const RESERVED_BYTES: usize = 256 * 1024;
/// Upper bound on the memory of a call for each byte that the client sends.
const BYTES_PER_RECEIVED_BYTE: usize = 256;
/// Size of the smallest read from a connection.
const READ_BYTES_MIN: usize = 512;

/// Charges the small calls of one connection to its client.
#[derive(Clone, Debug)]
pub(crate) struct SmallCalls {
    backlog: SharedBacklog,
    memory: Arc<MemoryClient>,
}

impl SmallCalls {
    pub(crate) fn new(memory: &Arc<MemoryClient>) -> Self {
        Self {
            backlog: SharedBacklog::new(memory.call_buffers(), FREE_BYTES),
            memory: Arc::clone(memory),
        }
    }

    /// Charges a new call.
    pub(crate) fn admit(&self, headers: &HeaderMap) -> Result<BacklogItem, ClientLimitError> {
        let header_bytes: usize = headers.values().map(|value| 64 + value.len()).sum();
        self.try_hold(CALL_BYTES + header_bytes)
    }

    /// Charges memory that exists already.
    pub(crate) fn hold(&self, bytes: usize) -> BacklogItem {
        self.backlog.hold(bytes)
    }

    /// Charges a call or its message, unless that is more than the connection may have.
    pub(crate) fn try_hold(&self, bytes: usize) -> Result<BacklogItem, ClientLimitError> {
        if self.backlog.bytes() > RESERVED_BYTES && self.room_bytes() < bytes {
            return Err(ClientLimitError::CallMemory);
        }
        if let Some(item) = self.backlog.try_hold(bytes) {
            return Ok(item);
        }
        if self.memory.call_buffers().held_bytes() + bytes <= ESSENTIAL_BYTES {
            return Ok(self.hold(bytes));
        }

        if self.backlog.bytes() <= RESERVED_BYTES {
            self.memory.record_buffer_wait();
        }
        Err(ClientLimitError::CallMemory)
    }

    fn room_bytes(&self) -> usize {
        let room_bytes = self.memory.call_buffers().room_bytes(Need::Next);
        room_bytes.saturating_sub(self.backlog.bytes().min(RESERVED_BYTES))
    }

    /// Returns `true` if the connection has more than it is charged for anyway.
    pub(crate) fn is_charged(&self) -> bool {
        self.backlog.bytes() > FREE_BYTES
    }

    /// Returns `true` if the connection has many calls, and its client is near its share.
    pub(crate) fn is_congested(&self) -> bool {
        !self.backlog.has_room(Need::Ahead)
    }

    /// Returns how many bytes can be read without starting more calls than the client may have.
    pub(crate) fn readable_bytes(&self) -> usize {
        (self.room_bytes() / BYTES_PER_RECEIVED_BYTE).max(READ_BYTES_MIN)
    }
}
