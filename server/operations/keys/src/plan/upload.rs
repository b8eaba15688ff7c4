//! Streaming reader for an uploaded file.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{BoxStream, Stream, StreamExt};
use kvorum_member::AdminError;
use parking_lot::Mutex;

/// Time without a byte after which an upload counts as dead. Until then, it blocks its user's other bulk operations.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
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

    /// Returns the next chunk, or `None` at the end. Fails if the client disconnects or stops sending.
    pub async fn next(&mut self) -> Result<Option<Bytes>, AdminError> {
        let chunk = tokio::time::timeout(CHUNK_TIMEOUT, self.chunks.get_mut().next()).await;

        let interrupted =
            |cause: &str| AdminError::unavailable(format!("upload interrupted: {cause}"));
        match chunk {
            Ok(chunk) => chunk
                .transpose()
                .map_err(|error| interrupted(&error.to_string())),
            Err(_) => Err(interrupted(
                "no data has arrived for 30 s; try again, or use the file on a member's host",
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
    async fn slow_upload_continues_until_it_is_silent() {
        let chunks = stream::iter(0..1000).then(async |_| {
            tokio::time::sleep(CHUNK_TIMEOUT / 2).await;
            Ok(Bytes::from_static(b"#"))
        });
        let mut upload = Upload::new(chunks.chain(stream::pending()), None);

        for _ in 0..1000 {
            assert!(upload.next().await.expect("it moves").is_some());
        }
        assert!(upload.next().await.is_err());
    }
}
