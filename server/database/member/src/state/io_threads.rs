//! The I/O threads of a member, as the other threads see them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use kvorum_core::RequestId;
use kvorum_core::watch::EventBatch;
use kvorum_host::rw_lock::RwLock;

use super::replica_channel::{
    CHANNELS_MAX, INITIAL_CAPACITY, ReplicaChannel, ReplicaResponse, channel_of,
};
use super::watch_service::WatchService;

/// Responses by I/O thread. It is empty between two deliveries, and exists only to keep its allocations.
pub(crate) type ResponseBuffers = Vec<Vec<(RequestId, ReplicaResponse)>>;

/// The channel and the watch service of each I/O thread. Threads are only ever added.
#[derive(Debug)]
pub(crate) struct IoThreads {
    run_id: u64,
    event_bytes_max: usize,
    channels: RwLock<Vec<Arc<ReplicaChannel>>>,
    watch_services: RwLock<Vec<Arc<WatchService>>>,
}

impl IoThreads {
    /// `run_id` tells the requests of this process from those of an earlier one, whose entries may still be in the log.
    /// `event_bytes_max` limits the events that wait for a busy thread.
    pub(crate) fn new(run_id: u64, event_bytes_max: usize) -> Self {
        Self {
            run_id,
            event_bytes_max,
            channels: RwLock::default(),
            watch_services: RwLock::default(),
        }
    }

    /// Creates a channel between a new I/O thread and the replica thread; `None` if there are too many.
    pub(crate) fn open_channel(&self) -> Option<Arc<ReplicaChannel>> {
        let mut channels = self.channels.write();
        if channels.len() == CHANNELS_MAX {
            return None;
        }

        let channel = Arc::new(ReplicaChannel::new(
            channels.len(),
            self.run_id,
            self.event_bytes_max,
        ));
        channels.push(channel.clone());
        Some(channel)
    }

    pub(crate) fn add_watch_service(&self, service: Arc<WatchService>) {
        self.watch_services.write().push(service);
    }

    /// Returns the watch services in the order of their creation.
    pub(crate) fn watch_services(&self) -> Vec<Arc<WatchService>> {
        self.watch_services.read().clone()
    }

    /// Passes each thread its responses and the events at once. Responses to an earlier process are dropped.
    pub(crate) fn deliver(
        &self,
        responses: impl Iterator<Item = (RequestId, ReplicaResponse)>,
        events: Option<&Arc<EventBatch>>,
        buffers: &mut ResponseBuffers,
    ) {
        let channels = self.channels.read();
        buffers.resize_with(channels.len(), Vec::new);
        for (id, response) in responses {
            let channel = channel_of(id, self.run_id);
            if let Some(buffer) = channel.and_then(|channel| buffers.get_mut(channel)) {
                buffer.push((id, response));
            }
        }

        for (channel, buffer) in channels.iter().zip(buffers) {
            channel.deliver(buffer, events);
            buffer.shrink_to(INITIAL_CAPACITY);
        }
    }

    pub(crate) fn wake_all(&self) {
        for channel in self.channels.read().iter() {
            channel.wakeup.notify_one();
        }
    }

    /// Fails all pending and future requests.
    pub(crate) fn close_all(&self) {
        for channel in self.channels.read().iter() {
            channel.close();
            channel.wakeup.notify_one();
        }
    }

    pub(crate) fn watcher_count(&self) -> usize {
        let channels = self.channels.read();
        channels
            .iter()
            .map(|channel| channel.watchers.load(Ordering::Relaxed))
            .sum()
    }

    /// Returns the number of proposals that wait for their result.
    pub(crate) fn pending_proposals(&self) -> usize {
        let channels = self.channels.read();
        channels
            .iter()
            .map(|channel| channel.proposals.load(Ordering::Relaxed))
            .sum()
    }
}
