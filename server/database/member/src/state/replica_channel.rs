//! Channel between one I/O thread and the replica thread, with the requests that wait for their responses.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use kvorum_core::mvcc::Event;
pub(crate) use kvorum_core::replica::{ReplicaRequest, ReplicaResponse};
use kvorum_core::watch::EventBatch;
use kvorum_core::{Error, RequestId};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

#[derive(Debug)]
struct ResponseWaiter {
    sender: oneshot::Sender<ReplicaResponse>,
    /// Sweep count at the time of the request.
    since: u64,
}

#[derive(Debug, Default)]
struct InboundBatch {
    responses: Vec<(RequestId, ReplicaResponse)>,
    batches: Vec<Arc<EventBatch>>,
    /// Number of events in all batches. A large one counts as many small ones.
    events: usize,
}

/// Maximum number of events queued for a busy thread, unless memory is scarce. Beyond that, the queued events are
/// dropped; the thread detects the revision gap and reads them from history.
const EVENTS_MAX: usize = 1 << 16;
/// Memory of a queued event with a small record, in bytes. The thread may hold as many again while it publishes them.
const EVENT_BYTES: usize = 2 * 256;
/// Preallocated capacity for requests or responses, to avoid repeated reallocation.
pub(crate) const INITIAL_CAPACITY: usize = 64;

/// Channel between one I/O thread and the replica thread.
#[derive(Debug)]
pub(crate) struct ReplicaChannel {
    number: u64,
    run_id: u64,
    events_max: usize,
    sequence: AtomicU64,
    sweeps: AtomicU64,
    outgoing: Mutex<Vec<ReplicaRequest>>,
    incoming: Mutex<InboundBatch>,
    waiters: Mutex<HashMap<RequestId, ResponseWaiter>>,
    /// Wakes the dispatch task.
    pub(crate) wakeup: Notify,
    /// Number of watchers on this thread. Without any, it receives no events.
    pub(crate) watchers: AtomicUsize,
    /// Number of proposals of this thread that wait for their result.
    pub(crate) proposals: AtomicUsize,
}

/// Counts a pending proposal until it is dropped.
#[derive(Debug)]
pub(crate) struct ProposalGuard<'a>(&'a AtomicUsize);

impl Drop for ProposalGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A request ID consists of the run ID, the channel number and a sequence number.
const SEQUENCE_BITS: u32 = 36;
const CHANNEL_BITS: u32 = 8;
/// Maximum number of channels of a member.
pub(crate) const CHANNELS_MAX: usize = (1 << CHANNEL_BITS) - 1;

/// Returns the channel of a request ID, or `None` if the ID is from another process.
pub(crate) fn channel_of(id: RequestId, run_id: u64) -> Option<usize> {
    if id.0 >> (SEQUENCE_BITS + CHANNEL_BITS) != run_id {
        return None;
    }
    usize::try_from(id.0 >> SEQUENCE_BITS & CHANNELS_MAX as u64).ok()
}

/// Reduces a random number to the bits available in request IDs; never 0, which marks internal commands.
pub(crate) fn run_id_of(random: u64) -> u64 {
    (random >> (SEQUENCE_BITS + CHANNEL_BITS)).max(1)
}

impl ReplicaChannel {
    /// Creates a channel whose queued events take about `event_bytes_max` at most.
    pub(crate) fn new(number: usize, run_id: u64, event_bytes_max: usize) -> Self {
        Self {
            number: number as u64,
            run_id,
            events_max: EVENTS_MAX.min(event_bytes_max / EVENT_BYTES),
            sequence: AtomicU64::new(0),
            sweeps: AtomicU64::new(0),
            outgoing: Mutex::default(),
            incoming: Mutex::default(),
            waiters: Mutex::default(),
            wakeup: Notify::new(),
            watchers: AtomicUsize::new(0),
            proposals: AtomicUsize::new(0),
        }
    }

    /// Counts a proposal until the guard is dropped.
    pub(crate) fn pending(&self) -> ProposalGuard<'_> {
        self.proposals.fetch_add(1, Ordering::Relaxed);
        ProposalGuard(&self.proposals)
    }

    fn next_id(&self) -> RequestId {
        let sequence = self.sequence.fetch_add(1, Ordering::Relaxed) & ((1 << SEQUENCE_BITS) - 1);
        RequestId(
            self.run_id << (SEQUENCE_BITS + CHANNEL_BITS) | self.number << SEQUENCE_BITS | sequence,
        )
    }

    /// Sends a request and returns the receiver for its response. Requests from one scheduler pass are batched, because
    /// the dispatch task runs after the tasks that are already runnable.
    pub(crate) fn send(
        &self,
        build: impl FnOnce(RequestId) -> ReplicaRequest,
    ) -> oneshot::Receiver<ReplicaResponse> {
        let (sender, receiver) = oneshot::channel();
        let id = self.next_id();
        let since = self.sweeps.load(Ordering::Relaxed);
        self.waiters
            .lock()
            .insert(id, ResponseWaiter { sender, since });

        let mut outgoing = self.outgoing.lock();
        outgoing.push(build(id));
        if outgoing.len() == 1 {
            drop(outgoing);
            self.wakeup.notify_one();
        }

        receiver
    }

    pub(crate) fn take_outgoing(&self) -> Vec<ReplicaRequest> {
        let mut outgoing = self.outgoing.lock();
        let empty = Vec::with_capacity(outgoing.len().min(INITIAL_CAPACITY));
        std::mem::replace(&mut *outgoing, empty)
    }

    /// Adds responses and events. Called by the replica thread.
    pub(crate) fn deliver(
        &self,
        responses: &mut Vec<(RequestId, ReplicaResponse)>,
        batch: Option<&Arc<EventBatch>>,
    ) {
        let batch = batch.filter(|_| self.watchers.load(Ordering::SeqCst) > 0);
        if responses.is_empty() && batch.is_none() {
            return;
        }

        let mut incoming = self.incoming.lock();
        incoming.responses.append(responses);
        if let Some(batch) = batch {
            if incoming.events > self.events_max {
                incoming.batches.clear();
                incoming.events = 0;
            }
            let weight = |event: &Event| 1 + event.record.kv.len() / EVENT_BYTES;
            incoming.events += batch.events.iter().map(weight).sum::<usize>();
            incoming.batches.push(batch.clone());
        }

        drop(incoming);
        self.wakeup.notify_one();
    }

    /// Passes responses to the waiting requests and returns the events.
    pub(crate) fn take_incoming(&self) -> Vec<Arc<EventBatch>> {
        let incoming = std::mem::take(&mut *self.incoming.lock());
        if !incoming.responses.is_empty() {
            let mut waiters = self.waiters.lock();
            for (id, response) in incoming.responses {
                if let Some(waiter) = waiters.remove(&id) {
                    // Fails if the client has disconnected.
                    let _ = waiter.sender.send(response);
                }
            }
        }

        incoming.batches
    }

    /// Removes requests that were canceled or have waited for more than `sweeps_max` sweeps.
    pub(crate) fn sweep(&self, sweeps_max: u64) {
        let now = self.sweeps.fetch_add(1, Ordering::Relaxed) + 1;
        let mut waiters = self.waiters.lock();
        waiters.retain(|_, waiter| !waiter.sender.is_closed() && now - waiter.since <= sweeps_max);
    }

    /// Fails all waiting requests.
    pub(crate) fn close(&self) {
        for (_, waiter) in self.waiters.lock().drain() {
            let _ = waiter
                .sender
                .send(ReplicaResponse::Rejected(Error::Stopped));
        }
    }
}

/// Panics for a response of another type than its request has. The response is not shown, as it may contain values.
#[track_caller]
pub(crate) fn mismatched_response() -> ! {
    unreachable!("the replica's response does not fit its request")
}
