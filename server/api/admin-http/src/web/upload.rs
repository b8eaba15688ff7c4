//! Streaming reader for a file uploaded as the request body.

use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use bytes::Bytes;
use futures_util::stream::{Fuse, StreamExt};
use kvorum_admin::keys::error::StoreError;
use parking_lot::Mutex;

/// Timeout for the next chunk.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of bytes drained after an error.
const DRAIN_BYTES_MAX: usize = 256 << 20;
/// Timeout for draining.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Upload in progress.
///
/// The mutex is never locked. A body is not `Sync`, which a future that borrows the upload's reader has to be.
pub(crate) struct Upload(Mutex<Fuse<BodyDataStream>>);

impl Upload {
    pub(crate) fn new(body: Body) -> Self {
        Self(Mutex::new(body.into_data_stream().fuse()))
    }

    /// Returns the next chunk, or `None` at the end.
    ///
    /// # Errors
    /// Returns an error if the client disconnects or pauses for too long.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, StoreError> {
        let chunk = tokio::time::timeout(CHUNK_TIMEOUT, self.0.get_mut().next()).await;
        let interrupted =
            |cause: String| StoreError::Unavailable(format!("upload interrupted: {cause}"));
        let chunk = chunk.map_err(|elapsed| interrupted(elapsed.to_string()))?;
        chunk
            .transpose()
            .map_err(|error| interrupted(error.to_string()))
    }

    /// Drains the rest of the body, within limits, because a browser does not read the response while it is still
    /// sending.
    pub(crate) async fn discard_rest(&mut self) {
        let rest = async {
            let mut received = 0;
            while received < DRAIN_BYTES_MAX
                && let Some(Ok(chunk)) = self.0.get_mut().next().await
            {
                received += chunk.len();
            }
        };
        // After a timeout, the response is sent anyway.
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, rest).await;
    }
}
