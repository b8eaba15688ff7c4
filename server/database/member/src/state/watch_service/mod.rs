//! Watch hub of an I/O thread, fed by the dispatch task of its handle.

pub(crate) mod ended_watches;
pub(crate) mod read_receipt;
mod recent_watches;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use ended_watches::EndedWatches;
use kvorum_core::auth::AuthInfo;
use kvorum_core::backend::BackendError;
use kvorum_core::watch::{
    EventBatch, HistoryReader, StreamId, WatchHub, WatchResponseHeader, WatcherStatus,
};
use kvorum_telemetry::ClientOrigin;
use parking_lot::{Mutex, MutexGuard};
use read_receipt::ReadReceipt;
use recent_watches::RecentWatches;
use tokio::sync::Notify;

use crate::state::auth::shared_store::SharedAuthStore;
use crate::state::replica_channel::ReplicaChannel;
use crate::state::store::SharedStore;

#[derive(Debug)]
struct OpenStream {
    wake: Arc<Notify>,
    client: Arc<ClientOrigin>,
    /// The client without its port, so that all of its connections are counted together.
    counted_as: Arc<ClientOrigin>,
    receipt: Option<Arc<ReadReceipt>>,
}

impl OpenStream {
    fn unread_from(&self) -> Option<i64> {
        self.receipt.as_ref()?.unread_from()
    }
}

/// Watch hub and the member's metadata about its streams.
#[derive(Debug)]
pub(crate) struct HubWithStreams {
    pub(crate) hub: WatchHub,
    pub(crate) recent: RecentWatches,
    pub(crate) ended: EndedWatches,
    open: BTreeMap<StreamId, OpenStream>,
}

impl HubWithStreams {
    /// Call this after each change of the hub.
    pub(crate) fn wake(&mut self) {
        self.record_ended();
        for id in self.hub.take_ready_streams() {
            if let Some(stream) = self.open.get(&id) {
                stream.wake.notify_one();
            }
        }
    }

    fn record_ended(&mut self) {
        for status in self.hub.take_ended() {
            let client = self.client(status.stream);
            let confirmed_revision = self.confirmed_revision(&status);
            self.ended
                .record(&client, status, confirmed_revision, Instant::now());
        }
    }

    /// Returns the main revision up to which the client has confirmed the events of a watcher, if it can confirm any.
    pub(crate) fn confirmed_revision(&self, status: &WatcherStatus) -> Option<i64> {
        let receipt = self.open.get(&status.stream)?.receipt.as_ref()?;
        receipt.confirmed_revision(status.sent_revision)
    }

    /// Makes the connections ping the clients that have unconfirmed events. Returns the receipts that are about to arrive.
    pub(crate) fn request_receipts(&self) -> Vec<Arc<ReadReceipt>> {
        let mut pending = Vec::new();
        for stream in self.open.values() {
            let Some(receipt) = &stream.receipt else {
                continue;
            };

            // The stream runs in the task of its connection.
            if receipt.request() {
                stream.wake.notify_one();
            }
            pending.extend(receipt.is_pending().then(|| Arc::clone(receipt)));
        }
        pending
    }

    /// Returns the client of a stream.
    pub(crate) fn client(&self, id: StreamId) -> Arc<ClientOrigin> {
        let stream = self.open.get(&id);
        stream
            .map(|stream| stream.client.clone())
            .unwrap_or_default()
    }

    /// Returns the client of a stream without its port.
    pub(crate) fn counted_client(&self, id: StreamId) -> Arc<ClientOrigin> {
        let stream = self.open.get(&id);
        stream
            .map(|stream| stream.counted_as.clone())
            .unwrap_or_default()
    }

    /// Records a new watch, and the user who was authenticated for it.
    pub(crate) fn record_watch(&mut self, id: StreamId, auth_info: &AuthInfo, now_ms: u64) {
        let Some(stream) = self.open.get_mut(&id) else {
            return;
        };

        let user = auth_info.user_name();
        if user.is_some_and(|user| stream.client.user != user) {
            let client = ClientOrigin::clone(&stream.client).with_user(auth_info);
            stream.counted_as = Arc::new(client.without_port());
            stream.client = Arc::new(client);
        }

        self.recent.record(&stream.counted_as, now_ms);
    }

    pub(crate) fn set_receipt(&mut self, id: StreamId, receipt: Arc<ReadReceipt>) {
        if let Some(stream) = self.open.get_mut(&id) {
            stream.receipt = Some(receipt);
        }
    }

    /// Passes the overdue receipts to the hub. Call this before a report on its watchers.
    pub(crate) fn update_unread(&mut self) {
        for (id, stream) in &self.open {
            self.hub.set_unread_from(*id, stream.unread_from());
        }
    }

    pub(crate) fn close(&mut self, id: StreamId) {
        let unread_from = self.open.get(&id).and_then(OpenStream::unread_from);
        self.hub.set_unread_from(id, unread_from);
        self.hub.close_stream(id);
        self.record_ended();
        self.open.remove(&id);
    }
}

/// Watch hub of one I/O thread.
#[derive(Debug)]
pub(crate) struct WatchService {
    streams: Mutex<HubWithStreams>,
    /// Channel that delivers the events.
    channel: Arc<ReplicaChannel>,
    closed: AtomicBool,
    /// Auth store generation that the watchers were last checked against.
    auth_generation: AtomicU64,
}

impl WatchService {
    pub(crate) fn new(
        header: WatchResponseHeader,
        auth: &SharedAuthStore,
        channel: Arc<ReplicaChannel>,
    ) -> Self {
        let streams = Mutex::new(HubWithStreams {
            hub: WatchHub::new(header),
            recent: RecentWatches::default(),
            ended: EndedWatches::default(),
            open: BTreeMap::new(),
        });
        Self {
            streams,
            channel,
            closed: AtomicBool::new(false),
            auth_generation: AtomicU64::new(auth.generation()),
        }
    }

    /// Locks the hub. Apart from reports, only its own I/O thread does, so there is no contention.
    pub(crate) fn lock(&self) -> MutexGuard<'_, HubWithStreams> {
        self.streams.lock()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::SeqCst)
    }

    pub(crate) fn open(
        &self,
        client: ClientOrigin,
        fragment_bytes: usize,
        wake: Arc<Notify>,
    ) -> StreamId {
        let stream = OpenStream {
            wake,
            counted_as: Arc::new(client.without_port()),
            client: Arc::new(client),
            receipt: None,
        };
        let mut streams = self.streams.lock();
        let id = streams.hub.open_stream(fragment_bytes);
        streams.open.insert(id, stream);
        id
    }

    /// Publishes the watcher count. The replica sends events only to threads with watchers.
    pub(crate) fn count_watchers(&self, streams: &HubWithStreams) {
        let watchers = streams.hub.watchers();
        self.channel.watchers.store(watchers, Ordering::SeqCst);
    }

    pub(crate) fn publish(
        &self,
        batches: &[Arc<EventBatch>],
        history: &dyn HistoryReader,
    ) -> Result<(), BackendError> {
        if batches.is_empty() {
            return Ok(());
        }
        let mut streams = self.streams.lock();
        for batch in batches {
            streams.hub.publish(batch, history)?;
        }
        streams.wake();
        Ok(())
    }

    /// Cancels watchers that have lost their permission. Returns the number of remaining watchers, or `None` if the
    /// permissions have not changed.
    ///
    /// Must be called before `publish`, because a batch's events may have been written after a permission was revoked.
    pub(crate) fn cancel_unauthorized(
        &self,
        auth: &SharedAuthStore,
        store: &SharedStore,
    ) -> Option<usize> {
        let generation = auth.generation();
        if self.auth_generation.load(Ordering::Relaxed) == generation {
            return None;
        }

        // Only this thread's dispatch task calls this method, so there is no race.
        self.auth_generation.store(generation, Ordering::Relaxed);
        let current = store.read().current();
        let mut streams = self.streams.lock();
        streams.hub.cancel_unauthorized(&auth.current(), current);
        streams.wake();
        Some(streams.hub.watchers())
    }

    /// Sends one page of history to the unsynced watchers. Returns `true` if more work remains.
    pub(crate) fn catch_up(&self, history: &dyn HistoryReader) -> Result<bool, BackendError> {
        let mut streams = self.streams.lock();
        if !streams.hub.has_unsynced() {
            return Ok(false);
        }
        let more = streams.hub.sync_watchers(history)?;
        streams.wake();
        Ok(more)
    }

    /// Calls `visit` with the hub, from any thread.
    pub(crate) fn with_hub(&self, visit: impl FnOnce(&WatchHub)) {
        visit(&self.streams.lock().hub);
    }

    /// Records the current revision, against which later calls detect lagging watchers.
    pub(crate) fn tick_lag(&self) {
        self.streams.lock().hub.tick_lag();
    }

    pub(crate) fn tick_progress(&self) {
        let mut streams = self.streams.lock();
        streams.hub.tick_progress();
        streams.wake();
    }

    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
        let streams = self.streams.lock();
        streams
            .open
            .values()
            .for_each(|stream| stream.wake.notify_one());
    }
}
