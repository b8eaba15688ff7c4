//! Limits for receiving a message.

use std::time::Duration;

/// Size up to which a partly received message needs no reservation.
pub(crate) const RECEIVE_FREE_BYTES: usize = 4 * 1024;
/// Memory for a request in progress, per byte of its message: the message, its log entry, the frame for the disk, and
/// the copy for the peers.
pub(crate) const MESSAGE_COPIES: usize = 4;
/// Time without progress after which a partly received message is abandoned, if other requests wait for its memory.
pub(crate) const RECEIVE_STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Receive limits, the same for all calls.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MessageLimits {
    pub(crate) message_bytes_max: usize,
    pub(crate) body_timeout: Duration,
}
