//! Client watch streams.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use kvorum_core::auth::{AuthInfo, required_permissions};
use kvorum_core::watch::{StreamId, WatchFrame, watcher_bytes};
use kvorum_core::{Error, Term};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::etcdserverpb::watch_request::RequestUnion;
use kvorum_telemetry::ClientOrigin;
use tokio::sync::Notify;

use crate::handle::MemberHandle;
use crate::state::memory::capacity_check;
use crate::state::memory::pool::{MemoryClient, StandingMemory};
use crate::state::watch_service::read_receipt::ReadReceipt;

/// A client's watch stream: accepts requests and returns encoded responses.
#[derive(Debug)]
pub struct WatchStream {
    handle: MemberHandle,
    id: StreamId,
    wake: Arc<Notify>,
    /// Memory of its watchers.
    memory: StandingMemory,
    is_congested: bool,
    receipt: Option<Arc<ReadReceipt>>,
}

struct Interrupted;

impl MemberHandle {
    /// Opens a watch stream for a client. Responses larger than `fragment_bytes` are split if the client allows it.
    #[must_use]
    pub fn watch(&self, client: ClientOrigin, fragment_bytes: usize) -> WatchStream {
        let wake = Arc::new(Notify::new());
        let id: StreamId = self
            .watch_service
            .open(client, fragment_bytes, wake.clone());
        WatchStream::new(self.clone(), id, wake)
    }
}

impl WatchStream {
    pub(crate) fn new(handle: MemberHandle, id: StreamId, wake: Arc<Notify>) -> Self {
        let own = &handle.shared.memory.own;
        handle
            .watch_service
            .lock()
            .hub
            .set_account(id, own.stream_buffers());
        Self {
            memory: own.standing(),
            is_congested: false,
            receipt: None,
            handle,
            id,
            wake,
        }
    }

    /// Charges the watchers and responses of a new stream to a client instead of the member itself.
    #[must_use]
    pub fn charged_to(mut self, client: &Arc<MemoryClient>) -> Self {
        self.memory = client.standing();
        let mut streams = self.handle.watch_service.lock();
        streams.hub.set_account(self.id, client.stream_buffers());
        drop(streams);
        self
    }

    /// Lets the stream's watches lag while the `receipt` of its connection is overdue.
    #[must_use]
    pub fn confirmed_by(mut self, receipt: &Arc<ReadReceipt>) -> Self {
        let mut streams = self.handle.watch_service.lock();
        streams.set_receipt(self.id, Arc::clone(receipt));
        drop(streams);

        self.receipt = Some(Arc::clone(receipt));
        self
    }

    /// Waits until the requests in progress leave the memory that this request needs.
    ///
    /// # Errors
    /// Returns `MemoryLimit` if the wait times out.
    pub async fn wait_for_memory(&self, request: &pb::WatchRequest) -> Result<(), Error> {
        let Some(RequestUnion::CreateRequest(create)) = &request.request_union else {
            return Ok(());
        };
        let bytes = watcher_bytes(&create.key, &create.range_end);
        self.handle.shared.memory.wait_for_room(bytes).await
    }

    /// Handles a client request without blocking. `next` returns the response, including a permission error. A watcher
    /// is canceled when its caller loses the permission.
    pub fn request(&mut self, caller: &AuthInfo, request: pb::WatchRequest) {
        let _ = self.try_request(caller, request);
    }

    /// Like `request`, and also returns the error if the caller may not create the watcher.
    ///
    /// # Errors
    /// Returns the errors of `MemberHandle::authorize`, and `TooManyWatchers`. The client receives them as a response too.
    pub fn try_request(
        &mut self,
        caller: &AuthInfo,
        request: pb::WatchRequest,
    ) -> Result<(), Error> {
        let mut authorized = Ok(());
        if let Some(RequestUnion::CreateRequest(create)) = &request.request_union {
            authorized = self
                .handle
                .authorize(caller, &required_permissions::watch(create));
            if authorized.is_ok()
                && let Err(error) = self.admit(create)
            {
                self.process(Err(error), request);
                return Err(error);
            }
        }

        self.process(Ok(caller), request);
        authorized
    }

    /// Returns `true` if responses have piled up, so that one must be taken before the next request.
    #[must_use]
    pub const fn is_congested(&self) -> bool {
        self.is_congested
    }

    /// Returns `true` if the stream has ended because a compaction has removed a revision that it has begun to send.
    #[must_use]
    pub fn is_interrupted(&self) -> bool {
        self.handle.watch_service.lock().hub.is_interrupted(self.id)
    }

    /// Returns the number of open watchers.
    #[must_use]
    pub fn watchers(&self) -> u64 {
        let streams = self.handle.watch_service.lock();
        streams.hub.stream_watchers(self.id) as u64
    }

    fn admit(&mut self, create: &pb::WatchCreateRequest) -> Result<(), Error> {
        let streams = self.handle.watch_service.lock();
        let (watchers, client) = (
            streams.hub.stream_watchers(self.id),
            streams.client(self.id),
        );
        drop(streams);

        let bytes = watcher_bytes(&create.key, &create.range_end);
        let checks = self.handle.local_checks();
        capacity_check::admit_standing(checks, &mut self.memory, (bytes, Some(watchers)), &client)
    }

    /// Handles a request whose credentials were rejected. No watcher is created, and the stream stays open.
    pub fn request_unauthenticated(&mut self, error: Error, request: pb::WatchRequest) {
        self.process(Err(error), request);
    }

    fn process(&mut self, caller: Result<&AuthInfo, Error>, request: pb::WatchRequest) {
        let watch_service = &self.handle.watch_service;
        let mut streams = watch_service.lock();

        // The replica thread sends events only to threads with watchers. The watcher is counted before the revision is
        // read, so that no event is lost in between.
        self.handle.channel.watchers.fetch_add(1, Ordering::SeqCst);
        let (current, term) = {
            let store = self.handle.shared.store.read();
            (
                store.current(),
                self.handle.shared.published.term.load(Ordering::SeqCst),
            )
        };
        streams.hub.set_term(Term(term));

        let now_ms = self.handle.shared.clock.now_ms();
        streams.hub.set_now_ms(now_ms);
        let watchers_before = streams.hub.created_watchers();

        // Read after the revision, so that no watcher receives events written under newer permissions.
        let auth = self.handle.shared.auth.current();
        match caller {
            Ok(caller) => {
                streams
                    .hub
                    .handle_request(caller, self.id, request, current, &auth);
                if streams.hub.created_watchers() > watchers_before {
                    streams.record_watch(self.id, caller, now_ms);
                }
            }
            Err(error) => {
                streams
                    .hub
                    .handle_unauthenticated(error, self.id, request, current);
            }
        }

        self.is_congested = streams.hub.is_congested(self.id);
        watch_service.count_watchers(&streams);
        streams.wake();
        if streams.hub.has_unsynced() {
            self.handle.channel.wakeup.notify_one();
        }
        self.memory
            .shrink_to(streams.hub.stream_watcher_bytes(self.id));
    }

    /// Returns the next frame; `None` once the member stops, or the stream [is interrupted](Self::is_interrupted).
    pub async fn next(&mut self) -> Option<WatchFrame> {
        loop {
            match self.take_frame() {
                Ok(Some(frame)) => return Some(frame),
                Ok(None) => {}
                Err(Interrupted) => return None,
            }
            if self.handle.watch_service.is_closed() || self.handle.shared.is_stopping() {
                return None;
            }
            self.wake.notified().await;
        }
    }

    /// Returns the next response if one is available, so that several can be sent in one write.
    pub fn try_next(&mut self) -> Option<WatchFrame> {
        self.take_frame().ok().flatten()
    }

    fn take_frame(&mut self) -> Result<Option<WatchFrame>, Interrupted> {
        let mut streams = self.handle.watch_service.lock();
        if let Some(receipt) = &self.receipt
            && let Some(revision) = streams.hub.next_revision(self.id)
        {
            receipt.expect_from(revision);
        }

        let frame = streams.hub.take_response(self.id);
        if frame.is_none() && streams.hub.is_interrupted(self.id) {
            return Err(Interrupted);
        }

        if let Some(frame) = &frame {
            self.is_congested = false;
            self.handle
                .shared
                .telemetry
                .metrics()
                .events
                .inc_by(frame.events as u64);
            if frame.events == 0 {
                // The hub also cancels watchers without a request, for example after a compaction.
                self.memory
                    .shrink_to(streams.hub.stream_watcher_bytes(self.id));
            }
        }

        if streams.hub.has_unsynced() {
            // Taking a response may have freed buffer space for unsynced watchers, so wake the dispatch task.
            self.handle.channel.wakeup.notify_one();
        }

        Ok(frame)
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        let mut streams = self.handle.watch_service.lock();
        streams.close(self.id);
        self.handle.watch_service.count_watchers(&streams);
    }
}
