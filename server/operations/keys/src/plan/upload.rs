//! Streaming reader for an uploaded file.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{BoxStream, Stream, StreamExt};
use kvorum_member::AdminError;
use parking_lot::Mutex;

/// Interval at which a silent upload looks for a request to stop.
pub(super) const STOP_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of bytes drained after an error.
const DRAIN_BYTES_MAX: usize = 256 << 20;
/// Timeout for draining.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// A file that a client is sending.
pub struct Upload {
    /// Never locked. A stream is not `Sync`, which a future that borrows the upload's reader has to be.
    chunks: Mutex<BoxStream<'static, io::Result<Bytes>>>,
    /// Size of the file in bytes, if the client has announced it.
    pub(super) size: Option<u64>,
}

impl Upload {
    pub fn new(
        chunks: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
        size: Option<u64>,
    ) -> Self {
        Self {
            chunks: Mutex::new(chunks.fuse().boxed()),
            size,
        }
    }

    /// Returns the next chunk, or `None` at the end. Fails if the connection ends.
    pub async fn next(&mut self) -> Result<Option<Bytes>, AdminError> {
        let chunk = self.chunks.get_mut().next().await.transpose();
        chunk.map_err(|error| AdminError::unavailable(format!("upload interrupted: {error}")))
    }

    /// Drains the rest of the body, within limits, because a browser does not read the response while it is still
    /// sending.
    pub async fn discard_rest(&mut self) {
        let rest = async {
            let mut received = 0;
            while received < DRAIN_BYTES_MAX
                && let Some(Ok(chunk)) = self.chunks.get_mut().next().await
            {
                received += chunk.len();
            }
        };
        // After a timeout, the response is sent anyway.
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, rest).await;
    }
}
