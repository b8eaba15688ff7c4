//! Limits for receiving a message.

/// Size up to which a partly received message needs no reservation.
pub(crate) const RECEIVE_FREE_BYTES: usize = 4 * 1024;
/// Memory for a request in progress, per byte of its message: the message, its log entry, the frame for the disk, and
/// the copy for the peers.
pub(crate) const MESSAGE_COPIES: usize = 4;
/// Range of the receive window of a stream. A client can send this much of a message that still waits for memory.
const STREAM_WINDOW_BYTES_MIN: u32 = 64 * 1024;
const STREAM_WINDOW_BYTES_MAX: u32 = 1024 * 1024;
/// What the waiting messages of one client may have in their windows, in bytes. If they filled the 16 MiB window of a
/// connection, the messages that they wait for could not arrive, and neither could renewals.
pub(crate) const WAITING_BYTES_MAX: usize = 14 << 20;

/// Returns what the waiting messages of all clients may have in their windows, in bytes. The pool does not count them. One
/// client cannot take all of it.
pub(crate) fn all_waiting_bytes_max(pool_bytes: usize) -> usize {
    (pool_bytes / 16).max(16 << 20)
}

/// Returns a window with which hundreds of waiting messages fit into a small part of the memory pool.
pub(crate) fn stream_window_bytes(pool_bytes: usize) -> u32 {
    let bytes = u32::try_from(pool_bytes / 2048).unwrap_or(u32::MAX);
    bytes.clamp(STREAM_WINDOW_BYTES_MIN, STREAM_WINDOW_BYTES_MAX)
}
