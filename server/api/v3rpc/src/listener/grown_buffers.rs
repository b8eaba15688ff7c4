//! Charges a client for the buffers of large headers that it has not finished.

use std::io;
use std::sync::Arc;

use kvorum_core::buffers::{BufferAccount, BufferCharge, Need};

/// Unfinished headers up to this size are covered by the charge of their connection, in bytes.
const COVERED_BYTES: usize = 4 * 1024;
/// Size to which the buffers of hyper and h2 can grow for the largest headers, in bytes.
const BUFFER_BYTES: usize = 128 * 1024;

/// Charge of one connection. It lasts as long as the connection, because the buffers do not shrink.
pub(crate) struct HeaderCharge(BufferCharge);

impl HeaderCharge {
    pub(crate) fn new(account: &Arc<BufferAccount>) -> Self {
        Self(account.charge())
    }

    /// Pays for waiting with `bytes` of headers. After an error, close the connection.
    pub(crate) fn wait_with(&mut self, bytes: usize) -> io::Result<()> {
        if bytes <= COVERED_BYTES || self.0.try_resize(BUFFER_BYTES, Need::Next) {
            return Ok(());
        }
        Err(io::ErrorKind::OutOfMemory.into())
    }
}
