//! Bounds what a user other than root can take through the routes of `kvorum keys`.
//!
//! Each of those requests is bounded by itself. This module bounds their number, and charges them to the memory pool.

use std::collections::HashMap;
use std::sync::Arc;

use axum::body::{Body, HttpBody as _};
use axum::http::header;
use axum::response::Response;
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use kvorum_member::{AdminError, MemoryClient, MemoryPool};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Number of a user's requests that are in progress, or whose responses it has not read.
const CONCURRENT_MAX: usize = 3;
/// A request is charged the pool divided by this, which is what the history of a key may load.
const POOL_DIVISOR: usize = 16;

/// The lines of the users who have requests.
#[derive(Debug, Default)]
pub(crate) struct ClientSlots(Mutex<HashMap<String, Line>>);

#[derive(Clone, Debug)]
struct Line {
    slots: Arc<Semaphore>,
    memory: Arc<MemoryClient>,
}

/// Part of a response. It keeps the slot for as long as the HTTP server buffers it.
struct Chunk {
    bytes: Bytes,
    _slot: Arc<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl ClientSlots {
    /// Serves a request in one of its user's slots, which it keeps until the response has been sent.
    pub(crate) async fn serve(
        &self,
        pool: &Arc<MemoryPool>,
        user: &str,
        request: impl Future<Output = Result<Response, AdminError>>,
    ) -> Result<Response, AdminError> {
        let Line { slots, memory } = self.line(pool, user);
        let slot = slots.acquire_owned().await;
        let slot = Arc::new(slot.expect("the line is never closed"));

        // A client that does not read its response keeps only its own slot, and nothing that others wait for.
        let reserved = memory.reserve_exact(pool.capacity_bytes() / POOL_DIVISOR);
        let reservation = reserved.await.map_err(AdminError::from)?;
        let (mut head, body) = request.await?.into_parts();
        drop(reservation);

        if let Some(length) = body.size_hint().exact() {
            head.headers.insert(header::CONTENT_LENGTH, length.into());
        }
        let chunks = body.into_data_stream().map_ok(move |bytes| {
            let _slot = Arc::clone(&slot);
            Bytes::from_owner(Chunk { bytes, _slot })
        });
        Ok(Response::from_parts(head, Body::from_stream(chunks)))
    }

    fn line(&self, pool: &Arc<MemoryPool>, user: &str) -> Line {
        let mut lines = self.0.lock();
        lines.retain(|_, line| Arc::strong_count(&line.slots) > 1);

        let line = lines.entry(user.to_owned()).or_insert_with(|| Line {
            slots: Arc::new(Semaphore::new(CONCURRENT_MAX)),
            memory: pool.client(),
        });
        line.clone()
    }
}
