//! Channel between one I/O thread and the replica thread, with the requests that wait for their responses.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

pub(crate) use kvorum_core::replica::{ReplicaRequest, ReplicaResponse};
use kvorum_core::watch::EventBatch;
use kvorum_core::{Error, RequestId};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

#[derive(Debug)]
struct ResponseWaiter {
    answer: oneshot::Sender<ReplicaResponse>,
    /// Number of the timeout check before which the request was made.
    since: u64,
}

#[derive(Debug, Default)]
struct InboundBatch {
    answers: Vec<(RequestId, ReplicaResponse)>,
    batches: Vec<Arc<EventBatch>>,
    /// Number of events in all batches.
    events: usize,
}

/// Maximum number of events that wait for a busy thread. Later ones are dropped: the thread detects the gap in the
/// revisions and reads it from history.
const EVENTS_MAX: usize = 1 << 16;
/// Maximum number of requests or responses for which there is room before they arrive. Growing step by step copies them
/// each time.
pub(crate) const ROOM: usize = 64;

/// Channel between one I/O thread and the replica thread.
#[derive(Debug)]
pub(crate) struct ReplicaChannel {
    number: u64,
    boot: u64,
    sequence: AtomicU64,
    sweeps: AtomicU64,
    outgoing: Mutex<Vec<ReplicaRequest>>,
    incoming: Mutex<InboundBatch>,
    waiters: Mutex<HashMap<RequestId, ResponseWaiter>>,
    /// Wakes the task that transfers requests and responses.
    pub(crate) carrier: Notify,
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

/// Layout of a request id: random number of this start, channel, and sequence number.
const SEQUENCE_BITS: u32 = 36;
const PORT_BITS: u32 = 8;
/// Maximum number of channels of a member.
pub(crate) const PORTS_MAX: usize = (1 << PORT_BITS) - 1;

/// Returns the channel of a request id, or `None` if the id is from another start or member.
pub(crate) fn channel_of(id: RequestId, boot: u64) -> Option<usize> {
    if id.0 >> (SEQUENCE_BITS + PORT_BITS) != boot {
        return None;
    }
    usize::try_from(id.0 >> SEQUENCE_BITS & PORTS_MAX as u64).ok()
}

/// Reduces a random number to the bits available in request ids; never 0, which marks internal commands.
pub(crate) fn boot_of(random: u64) -> u64 {
    (random >> (SEQUENCE_BITS + PORT_BITS)).max(1)
}

impl ReplicaChannel {
    pub(crate) fn new(number: usize, boot: u64) -> Self {
        Self {
            number: number as u64,
            boot,
            sequence: AtomicU64::new(0),
            sweeps: AtomicU64::new(0),
            outgoing: Mutex::default(),
            incoming: Mutex::default(),
            waiters: Mutex::default(),
            carrier: Notify::new(),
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
            self.boot << (SEQUENCE_BITS + PORT_BITS) | self.number << SEQUENCE_BITS | sequence,
        )
    }

    /// Sends a request and returns the receiver for its response. All requests of one scheduler pass are sent
    /// together, as the transfer task runs after the tasks that are ready now.
    pub(crate) fn ask(
        &self,
        ask: impl FnOnce(RequestId) -> ReplicaRequest,
    ) -> oneshot::Receiver<ReplicaResponse> {
        let (answer, receiver) = oneshot::channel();
        let id = self.next_id();
        let since = self.sweeps.load(Ordering::Relaxed);
        self.waiters
            .lock()
            .insert(id, ResponseWaiter { answer, since });

        let mut outgoing = self.outgoing.lock();
        outgoing.push(ask(id));
        if outgoing.len() == 1 {
            drop(outgoing);
            self.carrier.notify_one();
        }

        receiver
    }

    pub(crate) fn take_outgoing(&self) -> Vec<ReplicaRequest> {
        let mut outgoing = self.outgoing.lock();
        let room = Vec::with_capacity(outgoing.len().min(ROOM));
        std::mem::replace(&mut *outgoing, room)
    }

    /// Adds responses and events. Called by the replica thread.
    pub(crate) fn deliver(
        &self,
        answers: &mut Vec<(RequestId, ReplicaResponse)>,
        batch: Option<&Arc<EventBatch>>,
    ) {
        let batch = batch.filter(|_| self.watchers.load(Ordering::SeqCst) > 0);
        if answers.is_empty() && batch.is_none() {
            return;
        }

        let mut incoming = self.incoming.lock();
        incoming.answers.append(answers);
        if let Some(batch) = batch {
            if incoming.events > EVENTS_MAX {
                incoming.batches.clear();
                incoming.events = 0;
            }
            incoming.events += batch.events.len();
            incoming.batches.push(batch.clone());
        }

        drop(incoming);
        self.carrier.notify_one();
    }

    /// Passes responses to the waiting requests and returns the events.
    pub(crate) fn take_incoming(&self) -> Vec<Arc<EventBatch>> {
        let incoming = std::mem::take(&mut *self.incoming.lock());
        if !incoming.answers.is_empty() {
            let mut waiters = self.waiters.lock();
            for (id, answer) in incoming.answers {
                if let Some(waiter) = waiters.remove(&id) {
                    // Fails if the client has disconnected.
                    let _gone = waiter.answer.send(answer);
                }
            }
        }

        incoming.batches
    }

    /// Removes requests that have waited for more than `sweeps_max` checks.
    pub(crate) fn sweep(&self, sweeps_max: u64) {
        let now = self.sweeps.fetch_add(1, Ordering::Relaxed) + 1;
        let mut waiters = self.waiters.lock();
        waiters.retain(|_, w| !w.answer.is_closed() && now - w.since <= sweeps_max);
    }

    /// Fails all waiting requests.
    pub(crate) fn close(&self) {
        for (_, waiter) in self.waiters.lock().drain() {
            let _gone = waiter
                .answer
                .send(ReplicaResponse::Rejected(Error::Stopped));
        }
    }
}
