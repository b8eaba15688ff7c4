//! Moves bodies between a request's memory and its connection.
//!
//! The connection allocates and frees its buffers outside of the request, so both directions copy.

use std::sync::Arc;
use std::task::{Poll, ready};

use axum::body::{Body, BodyDataStream, HttpBody as _};
use axum::http::header;
use axum::response::Response;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use kvorum_member::request_memory::{self, RequestAccount, RequestMemory};
use kvorum_member::{AdminError, Permit, Transfer};
use tokio::sync::mpsc;

/// Size of the parts in which a response is passed to its connection, in bytes.
const CHUNK_BYTES: usize = 64 * 1024;

/// Returns a request's body, such that its connection has a transfer whenever the reader waits for the client.
pub(crate) fn track(body: Body, account: &RequestAccount) -> Body {
    let (mut chunks, account) = (body.into_data_stream(), account.clone());
    let mut transfer = None;

    Body::from_stream(stream::poll_fn(move |task| {
        let polled = chunks.poll_next_unpin(task);
        match &polled {
            Poll::Pending => {
                transfer.get_or_insert_with(|| account.begin_transfer());
            }
            Poll::Ready(Some(Ok(_))) => transfer.take().into_iter().for_each(Transfer::suspend),
            Poll::Ready(_) => transfer = None,
        }
        polled
    }))
}

/// Returns a request's body in chunks that count as the memory of the request that reads them.
pub(crate) fn receive(body: Body) -> Body {
    let mut chunks = body.into_data_stream();
    let copy = |polled: &Poll<Option<Result<Bytes, axum::Error>>>| match polled {
        Poll::Pending => Poll::Pending,
        Poll::Ready(None) => Poll::Ready(None),
        Poll::Ready(Some(Ok(chunk))) => Poll::Ready(Some(Ok(Bytes::copy_from_slice(chunk)))),
        Poll::Ready(Some(Err(error))) => Poll::Ready(Some(Err(error.to_string()))),
    };

    Body::from_stream(stream::poll_fn(move |task| {
        request_memory::copy_in(|| chunks.poll_next_unpin(task), copy)
    }))
}

/// What a response holds until its connection has dropped the last chunk.
struct Holdings {
    memory: RequestMemory,
    account: RequestAccount,
    _slot: Option<Permit>,
}

struct Chunk {
    bytes: Box<[u8]>,
    transfer: Transfer,
    _holdings: Arc<Holdings>,
}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.transfer.advance();
    }
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The next chunk, or `None` at the end of a complete response.
type Next = Result<Option<Bytes>, AdminError>;

/// Returns a response that keeps its memory and its slot until it has been sent. If it is a stream, the work for each part
/// is charged too.
pub(crate) fn send(
    response: Response,
    (memory, account): (RequestMemory, RequestAccount),
    slot: Option<Permit>,
) -> Response {
    let (mut head, body) = response.into_parts();
    let length = body.size_hint().exact();
    if let Some(length) = length {
        head.headers.insert(header::CONTENT_LENGTH, length.into());
    }

    // A task produces the body, so that its memory is freed where it is measured, even if the connection ends first.
    let (sender, mut receiver) = mpsc::channel(1);
    let holdings = Arc::new(Holdings {
        memory,
        account,
        _slot: slot,
    });
    tokio::spawn(async move {
        let mut frames = body.into_data_stream();
        let result = tokio::select! {
            result = forward(&mut frames, length.is_none(), &holdings, &sender) => result,
            () = sender.closed() => return,
        };

        holdings.memory.measure(|| drop(frames));
        holdings.memory.trim(buffered_bytes(&holdings));
        drop(holdings);
        let _ = sender.send(result.map(|()| None)).await;
    });

    let chunks = stream::poll_fn(move |task| {
        let next: Option<Next> = ready!(receiver.poll_recv(task));
        let stopped = || Err(AdminError::unavailable("the member is stopping"));
        Poll::Ready(next.unwrap_or_else(stopped).transpose())
    });
    Response::from_parts(head, Body::from_stream(chunks.fuse()))
}

/// Returns the most that the chunks in the connection can take, in bytes.
fn buffered_bytes(holdings: &Arc<Holdings>) -> usize {
    (Arc::strong_count(holdings) - 1) * CHUNK_BYTES
}

/// Only a stream waits for memory. Any other body exists already, and may be the only copy of a change's result.
async fn forward(
    frames: &mut BodyDataStream,
    is_stream: bool,
    holdings: &Arc<Holdings>,
    sender: &mpsc::Sender<Next>,
) -> Result<(), AdminError> {
    let memory = &holdings.memory;

    while let Some(frame) = memory.scope(frames.next()).await {
        let frame = frame.map_err(|error| AdminError::unavailable(error.to_string()))?;
        // The parts of a snapshot come from another thread, and have not been measured.
        let unmeasured_bytes = frame.len().saturating_sub(memory.measured_bytes());
        if is_stream {
            memory.reserve(unmeasured_bytes).await?;
        }

        let result = forward_frame(&frame, unmeasured_bytes, holdings, sender).await;
        memory.measure(|| drop(frame));
        result?;
    }
    Ok(())
}

async fn forward_frame(
    frame: &[u8],
    unmeasured_bytes: usize,
    holdings: &Arc<Holdings>,
    sender: &mpsc::Sender<Next>,
) -> Result<(), AdminError> {
    for part in frame.chunks(CHUNK_BYTES) {
        let memory = &holdings.memory;
        memory.trim(unmeasured_bytes + buffered_bytes(holdings) + part.len());

        // Begun before the wait, so that the transfers of consecutive chunks leave no gap.
        let transfer = holdings.account.begin_transfer();
        let permit = sender.reserve().await;
        let permit = permit.map_err(|_| AdminError::unavailable("the client has disconnected"))?;
        permit.send(Ok(Some(Bytes::from_owner(Chunk {
            bytes: part.into(),
            transfer,
            _holdings: Arc::clone(holdings),
        }))));
    }
    Ok(())
}
