//! Watch hub of an I/O thread, supplied by the transfer task of its handle.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use kvorum_core::auth::AuthInfo;
use kvorum_core::backend::BackendError;
use kvorum_core::mvcc::MvccStore;
use kvorum_core::watch::{EventBatch, HistoryReader, StreamId, WatchHub, WatchResponseHeader};
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use crate::auth::shared_store::SharedAuthStore;
use crate::inspect::recent_watches::RecentWatches;
use crate::net::client_origin::ClientOrigin;
use crate::runtime::replica_channel::ReplicaChannel;

/// Stream of a client.
#[derive(Debug)]
struct OpenStream {
    wake: Arc<Notify>,
    client: Arc<ClientOrigin>,
    /// The same client without port, for counting.
    counted_as: Arc<ClientOrigin>,
}

/// Watch hub with what the member knows of its streams.
#[derive(Debug)]
pub(crate) struct HubWithStreams {
    pub(crate) hub: WatchHub,
    pub(crate) recent: RecentWatches,
    open: BTreeMap<StreamId, OpenStream>,
}

impl HubWithStreams {
    pub(crate) fn wake(&mut self) {
        for id in self.hub.take_ready_streams() {
            if let Some(stream) = self.open.get(&id) {
                stream.wake.notify_one();
            }
        }
    }

    /// Returns the client of a stream.
    pub(crate) fn client(&self, id: StreamId) -> Arc<ClientOrigin> {
        let stream = self.open.get(&id);
        stream.map(|it| it.client.clone()).unwrap_or_default()
    }

    /// Returns the client of a stream without its port, so that all its connections are the same.
    pub(crate) fn counted_client(&self, id: StreamId) -> Arc<ClientOrigin> {
        let stream = self.open.get(&id);
        stream.map(|it| it.counted_as.clone()).unwrap_or_default()
    }

    /// Counts a new watch of a client, whose user was authenticated for it.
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

    pub(crate) fn close(&mut self, id: StreamId) {
        self.hub.close_stream(id);
        self.open.remove(&id);
    }
}

/// Watch hub of one I/O thread.
#[derive(Debug)]
pub(crate) struct WatchService {
    pub(crate) streams: Mutex<HubWithStreams>,
    /// Channel that brings the events.
    channel: Arc<ReplicaChannel>,
    pub(crate) closed: AtomicBool,
    /// Number of the auth tables that the watchers were last checked against.
    auth_number: AtomicU64,
}

impl WatchService {
    pub(crate) fn new(
        header: WatchResponseHeader,
        buffered_bytes_max: usize,
        auth: &SharedAuthStore,
        channel: Arc<ReplicaChannel>,
    ) -> Self {
        let mut hub = WatchHub::new(header);
        hub.set_buffered_bytes_max(buffered_bytes_max);
        let streams = Mutex::new(HubWithStreams {
            hub,
            recent: RecentWatches::default(),
            open: BTreeMap::new(),
        });
        Self {
            streams,
            channel,
            closed: AtomicBool::new(false),
            auth_number: AtomicU64::new(auth.number()),
        }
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
        };
        let mut streams = self.streams.lock();
        let id = streams.hub.open_stream(fragment_bytes);
        streams.open.insert(id, stream);
        id
    }

    /// Updates the number of watchers, without which the thread receives no events.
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

    /// Cancels the watchers without permission. Returns the number of remaining ones, or `None` if the permissions had
    /// not changed. Must be called before `publish`, as the events of a batch were written under these permissions or
    /// older ones.
    pub(crate) fn cancel_unauthorized(
        &self,
        auth: &SharedAuthStore,
        store: &RwLock<MvccStore>,
    ) -> Option<usize> {
        let number = auth.number();
        if self.auth_number.load(Ordering::Relaxed) == number {
            return None;
        }

        // Only the transfer task of this thread calls this.
        self.auth_number.store(number, Ordering::Relaxed);
        let current = store.read().current();
        let mut streams = self.streams.lock();
        streams.hub.cancel_unauthorized(&auth.tables(), current);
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

    /// Calls `look` with the hub, for metrics.
    pub(crate) fn look(&self, look: impl FnOnce(&WatchHub)) {
        look(&self.streams.lock().hub);
    }

    /// Marks the current revision, by which later calls tell who is late.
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
        streams.open.values().for_each(|it| it.wake.notify_one());
    }
}
