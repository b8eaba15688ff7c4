//! Snapshot transfer to a member that is too far behind. Resumes after a broken connection.
//!
//! ```text
//! sender    offer ---> chunk 0, 1, 2 ... ---------> end
//! receiver       <--- next: 0 ... <--- next: 1 ...  <--- complete
//! ```
//!
//! A member receives one snapshot at a time. Chunks yield to queued Raft messages.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use kvorum_core::MemberId;
use kvorum_proto::kvorumpb::{RaftMessage, SnapshotPart, SnapshotProgress};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status, Streaming};
use tower::BoxError;

use crate::PeerEvent;
use crate::connection::{PeerClient, call_peer};
use crate::error::describe;
use crate::outbound::jittered;
use crate::snapshot_storage::{IncomingSnapshot, SnapshotChunks};
use crate::transport_state::{RemotePeer, TransportState};

/// Maximum number of chunks in flight: 16 MiB, which is the HTTP/2 window, and fills 400 Mbit/s at a round trip of 300
/// ms.
pub(crate) const WINDOW: u64 = 64;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Pause after a failed transfer. It doubles with each further failure, up to the maximum.
const BACKOFF_MIN: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// A chunk waits while more than this many bytes of Raft messages are queued, for at most `YIELD_STEPS` steps.
const URGENT_BYTES: usize = 64 << 10;
const YIELD_STEPS: u32 = 20;
const YIELD_STEP: Duration = Duration::from_millis(5);
/// Time without progress after which another sender may preempt a transfer.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Converts a storage error into the status that makes the sender give up.
fn storage_failure(error: BoxError) -> Status {
    Status::failed_precondition(error.to_string())
}

/// Runs work that may block.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    let result = spawn_blocking(work).await;
    result.unwrap_or_else(|error| Err(Status::internal(error.to_string())))
}

/// Transfer to one peer, across all its connections.
struct SnapshotSender {
    state: Arc<TransportState>,
    transfer: u64,
    raft: RaftMessage,
    chunks: Arc<Mutex<Box<dyn SnapshotChunks>>>,
    /// Number of chunks that the receiver has.
    acknowledged: u64,
}

/// Sends a snapshot and reports the result. Raft responds to a failure with the next snapshot at once, so that report is
/// delayed.
pub(crate) async fn send(
    state: Arc<TransportState>,
    to: MemberId,
    raft: RaftMessage,
    chunks: Box<dyn SnapshotChunks>,
) {
    let result = transfer(&state, to, raft, chunks).await;
    let ok = result.is_ok();
    tracing::info!(peer = %to, ?result, "finished snapshot transfer");

    let mut failures = 0;
    state.record_snapshot(to, |transfers| {
        transfers.record_end(result.err());
        failures = transfers.consecutive_failures;
    });
    if failures > 0 {
        let delay = BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(failures - 1));
        sleep(delay.min(BACKOFF_MAX)).await;
    }

    state.notify(PeerEvent::SnapshotSent { to, ok });
}

/// Resumes the transfer until it succeeds, is rejected, or stalls.
async fn transfer(
    state: &Arc<TransportState>,
    to: MemberId,
    raft: RaftMessage,
    chunks: Box<dyn SnapshotChunks>,
) -> Result<(), String> {
    // The semaphore is never closed.
    let _permit = state.sending.acquire().await;
    let own = state
        .identity()
        .expect("only a running member sends snapshots");
    let run_id = own.run_id;
    let mut timer = state.metrics.sent_snapshots.start(to);
    let mut sender = SnapshotSender {
        state: state.clone(),
        transfer: run_id.wrapping_add(state.transfers.fetch_add(1, Ordering::Relaxed)),
        raft,
        chunks: Arc::new(Mutex::new(chunks)),
        acknowledged: 0,
    };

    let mut last_progress = Instant::now();
    let result: Result<(), String> = loop {
        let Some(peer) = state.peer(to) else {
            break Err("the peer is no longer a member".into());
        };

        let before = sender.acknowledged;
        let Err(status) = sender.send(&peer).await else {
            break Ok(());
        };

        if sender.acknowledged > before {
            last_progress = Instant::now();
        }
        let is_stalled = last_progress.elapsed() > state.snapshot_timeout();
        if is_stalled || status.code() == Code::FailedPrecondition {
            break Err(describe(&status));
        }

        sleep(jittered(RETRY_INTERVAL)).await;
    };
    timer.is_complete = result.is_ok();
    result
}

impl SnapshotSender {
    /// Sends the remaining chunks over one connection.
    async fn send(&mut self, peer: &RemotePeer) -> Result<(), Status> {
        let (parts, queued) = mpsc::unbounded_channel();
        let queued = Arc::new(Mutex::new(queued));
        let stream = || {
            let queued = queued.clone();
            stream::poll_fn(move |context| queued.lock().poll_recv(context))
        };
        let invoke = |mut client: PeerClient, parts| async move { client.snapshot(parts).await };
        let mut call = call_peer(&self.state, peer, stream, invoke).await?;

        let mut part = SnapshotPart {
            transfer: self.transfer,
            ..SnapshotPart::default()
        };

        // A send error can be ignored: reading the response then fails too.
        let _ = parts.send(part.clone());
        let mut is_first = true;
        loop {
            let limit = match part.raft {
                None => self.state.snapshot_timeout(),
                // The receiver may take a long time to make the snapshot durable.
                Some(_) => Duration::MAX,
            };
            let progress = timeout(limit, call.response.message())
                .await
                .unwrap_or_else(|_| Err(Status::aborted("no progress")))?
                .ok_or_else(|| Status::aborted("the connection was closed"))?;
            if progress.is_complete {
                return Ok(());
            }

            if progress.next_chunk > self.acknowledged {
                peer.status.lock().snapshots.advanced = Some(Instant::now());
            }
            self.acknowledged = progress.next_chunk;
            if is_first {
                part.number = progress.next_chunk;
            }

            while part.raft.is_none() && part.number < self.acknowledged + WINDOW {
                yield_to_raft_messages(peer).await;
                part.chunk = self.chunk(part.number, is_first).await?;
                part.raft = part.chunk.is_none().then(|| self.raft.clone());
                let _ = parts.send(part.clone());
                part.number += 1;
                is_first = false;
            }
        }
    }

    /// Returns a chunk, or `None` after the last. The first chunk of a connection may require rewinding.
    async fn chunk(&self, number: u64, is_first: bool) -> Result<Option<Bytes>, Status> {
        let chunks = self.chunks.clone();
        let reading = blocking(move || {
            let mut chunks = chunks.lock();
            if is_first && !chunks.resume(number) {
                let text = format!("the peer requested unknown chunk {number}");
                return Err(Status::failed_precondition(text));
            }
            chunks.next_chunk().map_err(storage_failure)
        });
        reading.await
    }
}

/// Waits briefly while Raft messages for the same peer are queued.
async fn yield_to_raft_messages(peer: &RemotePeer) {
    for _ in 0..YIELD_STEPS {
        if peer.control.bytes() + peer.append.bytes() <= URGENT_BYTES {
            return;
        }
        sleep(YIELD_STEP).await;
    }
}

/// Returns a response for each part of a snapshot. A part that has arrived is handled even if the connection breaks.
pub(crate) fn receive(
    state: Arc<TransportState>,
    from: MemberId,
    parts: Streaming<SnapshotPart>,
) -> impl Stream<Item = Result<SnapshotProgress, Status>> + Send {
    parts.then(move |part| {
        let state = state.clone();
        async move {
            let part = part?;
            blocking(move || handle(&state, from, part)).await
        }
    })
}

fn handle(
    state: &Arc<TransportState>,
    from: MemberId,
    part: SnapshotPart,
) -> Result<SnapshotProgress, Status> {
    let id = (from, part.transfer);
    let mut slot = state.receiving.lock();
    if part.chunk.is_none() && part.raft.is_none() {
        accept(state, &mut slot, id)?;
    }

    let mut incoming = slot
        .take_if(|incoming| incoming.id == id)
        .ok_or_else(|| Status::aborted("superseded by another snapshot"))?;
    let is_expected = part.number == incoming.sink.next_chunk_number();
    let failed = |error: BoxError| {
        state.record_snapshot(from, |transfers| {
            transfers.record_end(Some(error.to_string()))
        });
        state.notify(PeerEvent::SnapshotAborted { from });
        storage_failure(error)
    };

    if let Some(raft) = part.raft.filter(|_| is_expected) {
        // Release the slot during the final sync.
        drop(slot);
        let staged = incoming.sink.finish().map_err(failed)?;
        incoming.timer.is_complete = true;
        state.record_snapshot(from, |transfers| transfers.record_end(None));

        let raft = Box::new(raft);
        state.notify(PeerEvent::SnapshotArrived { from, raft, staged });
        return Ok(SnapshotProgress {
            next_chunk: part.number,
            is_complete: true,
        });
    }

    // An earlier connection may already have delivered this chunk.
    if let Some(chunk) = part.chunk.filter(|_| is_expected) {
        incoming.sink.write(&chunk).map_err(failed)?;
        state.record_snapshot(from, |transfers| transfers.advanced = Some(Instant::now()));
    }

    incoming.last_progress = Instant::now();
    let next_chunk = incoming.sink.next_chunk_number();
    *slot = Some(incoming);

    Ok(SnapshotProgress {
        next_chunk,
        is_complete: false,
    })
}

/// Accepts an offered snapshot, unless another one makes progress.
fn accept(
    state: &Arc<TransportState>,
    slot: &mut Option<IncomingSnapshot>,
    id: (MemberId, u64),
) -> Result<(), Status> {
    match slot {
        Some(incoming) if incoming.id == id => return Ok(()),
        Some(other) if other.id.0 != id.0 && other.last_progress.elapsed() < STALL_TIMEOUT => {
            return Err(Status::unavailable(
                "the peer is receiving another snapshot",
            ));
        }
        // Discard the previous snapshot first to free its disk space.
        _ => *slot = None,
    }

    let local = state
        .local()
        .ok_or_else(|| Status::unavailable("the peer is still starting"))?;
    let sink = (local.staging)().map_err(storage_failure)?;
    tracing::info!(peer = %id.0, "receiving a snapshot");
    *slot = Some(IncomingSnapshot {
        id,
        sink,
        last_progress: Instant::now(),
        timer: state.metrics.received_snapshots.start(id.0),
    });
    state.runtime.spawn(discard_stale(state.clone(), id));
    Ok(())
}

/// Discards a snapshot whose sender does not reconnect.
async fn discard_stale(state: Arc<TransportState>, id: (MemberId, u64)) {
    let limit = state.snapshot_timeout() * 2;
    loop {
        sleep(limit).await;
        // It is locked while a chunk is written.
        let Some(slot) = state.receiving.try_lock() else {
            continue;
        };

        match &*slot {
            Some(incoming) if incoming.id != id => return,
            Some(incoming) if incoming.last_progress.elapsed() < limit => {}
            Some(_) => {
                drop(slot);
                let transport = state.clone();

                // Dropping the snapshot deletes its file. Hold the lock, because the next snapshot may use the same
                // file name.
                drop(spawn_blocking(move || {
                    let mut slot = transport.receiving.lock();
                    if slot.as_ref().is_some_and(|incoming| incoming.id == id) {
                        *slot = None;
                    }
                }));
                return state.notify(PeerEvent::SnapshotAborted { from: id.0 });
            }
            None => return,
        }
    }
}
