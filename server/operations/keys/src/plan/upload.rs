//! Streaming reader for an uploaded file.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{BoxStream, Stream, StreamExt};
use kvorum_member::AdminError;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Timeout for the next chunk.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
/// Limit of the total time spent waiting for chunks. The time for which the member works on them does not count.
const TOTAL_TIMEOUT: Duration = Duration::from_mins(5);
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
    waited: Duration,
}

impl Upload {
    pub fn new(
        chunks: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
        size: Option<u64>,
    ) -> Self {
        Self {
            chunks: Mutex::new(chunks.fuse().boxed()),
            size,
            waited: Duration::ZERO,
        }
    }

    /// Returns the next chunk, or `None` at the end. Fails if the client disconnects or is too slow.
    pub async fn next(&mut self) -> Result<Option<Bytes>, AdminError> {
        let started = Instant::now();
        let limit = CHUNK_TIMEOUT.min(TOTAL_TIMEOUT.saturating_sub(self.waited));
        let chunk = tokio::time::timeout(limit, self.chunks.get_mut().next()).await;
        self.waited += started.elapsed();

        let interrupted =
            |cause: &str| AdminError::unavailable(format!("upload interrupted: {cause}"));
        match chunk {
            Ok(chunk) if self.waited < TOTAL_TIMEOUT => chunk
                .transpose()
                .map_err(|error| interrupted(&error.to_string())),
            _ => Err(interrupted(
                "it is too slow; use the file on a member's host",
            )),
        }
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

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn trickling_upload_ends() {
        let chunks = stream::iter(0..1000).then(async |_| {
            tokio::time::sleep(CHUNK_TIMEOUT / 2).await;
            Ok(Bytes::from_static(b"#"))
        });
        let mut upload = Upload::new(chunks, None);

        let started = Instant::now();
        while let Ok(chunk) = upload.next().await {
            assert!(chunk.is_some(), "the upload was read to its end");
        }
        assert_eq!(started.elapsed().as_secs(), TOTAL_TIMEOUT.as_secs());
    }
}
