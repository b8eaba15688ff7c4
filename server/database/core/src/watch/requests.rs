//! Requests of a watch stream: create, cancel, progress.

use bytes::Bytes;
use kvorum_proto::etcdserverpb as pb;
use pb::watch_create_request::FilterType;
use pb::watch_request::RequestUnion;

use super::authorization;
use super::group::WatchSelector;
use super::hub::{ControlResponse, WatchHub, Watcher};
use super::stream::StreamId;
use crate::auth::{AuthInfo, AuthStore, required_permissions};
use crate::error::Error;
use crate::mutants::{self, Mutant};
use crate::types::WatchId;

/// Watch ID in responses that belong to no watcher.
const NO_WATCHER: WatchId = WatchId(-1);

const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";
const EMPTY_RANGE: &str = "mvcc: watcher range is empty";
const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";

impl WatchHub {
    /// Handles a request on one of the member's internal streams.
    pub fn handle_internal_request(
        &mut self,
        stream: StreamId,
        request: pb::WatchRequest,
        current: i64,
    ) {
        let auth = AuthStore::default();
        self.handle_request(&AuthInfo::internal(), stream, request, current, &auth);
    }

    /// Handles a request whose client could not be authenticated or admitted. Rejects new watchers; existing ones continue.
    pub fn handle_unauthenticated(
        &mut self,
        error: Error,
        stream: StreamId,
        request: pb::WatchRequest,
        current: i64,
    ) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(r)) => self.create(stream, r, current, Err(error)),
            request_union => {
                self.handle_internal_request(stream, pb::WatchRequest { request_union }, current)
            }
        }
    }

    /// Handles a request of a client. `current` is the revision of the store, read after the request arrived; `auth`
    /// must be at least as new.
    pub fn handle_request(
        &mut self,
        auth_info: &AuthInfo,
        stream: StreamId,
        request: pb::WatchRequest,
        current: i64,
        auth: &AuthStore,
    ) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(r)) => {
                let allowed = auth.authorize(auth_info, &required_permissions::watch(&r));
                self.create(stream, r, current, allowed.map(|()| auth_info.clone()));
            }
            Some(RequestUnion::CancelRequest(r)) => {
                self.cancel(stream, WatchId(r.watch_id), current);
            }
            Some(RequestUnion::ProgressRequest(_)) => self.request_progress(stream, current),
            None => {}
        }
    }

    fn create(
        &mut self,
        stream: StreamId,
        r: pb::WatchCreateRequest,
        current: i64,
        owner: Result<AuthInfo, Error>,
    ) {
        let response = |id, error: Option<&str>| ControlResponse {
            revision: current,
            id,
            created: true,
            canceled: error.is_some(),
            reason: error.unwrap_or("").to_owned(),
            ..ControlResponse::default()
        };
        if r.start_revision < 0 {
            return self.push_control_response(stream, &response(NO_WATCHER, Some(COMPACTED)));
        }

        let owner = match owner {
            Ok(owner) => owner,
            Err(error) => {
                let reason = authorization::cancel_reason(error);
                return self.push_control_response(stream, &response(NO_WATCHER, Some(reason)));
            }
        };

        let selector = watch_selector(&r);
        if selector.range_end.as_ref() > [0].as_slice() && selector.key >= selector.range_end {
            return self.push_control_response(stream, &response(NO_WATCHER, Some(EMPTY_RANGE)));
        }
        let Some(id) = self.choose_id(stream, r.watch_id) else {
            return self.push_control_response(stream, &response(NO_WATCHER, Some(DUPLICATE_ID)));
        };

        self.push_control_response(stream, &response(id, None));
        let next = if r.start_revision == 0 {
            current + 1
        } else {
            r.start_revision
        };

        self.add(
            Watcher {
                stream,
                id,
                owner,
                selector,
                next_revision: next,
                start_revision: r.start_revision,
                first_revision: next,
                created_ms: self.now_ms,
                events: 0,
                last_queued_revision: 0,
                fragment: r.fragment,
                progress_notify: r.progress_notify,
                is_idle: false,
                synced: false,
                needs_scan: false,
            },
            current,
        );
    }

    /// Returns the requested ID if it is free, or the next free one if none was requested; `None` if the requested ID
    /// is in use.
    fn choose_id(&mut self, stream: StreamId, requested: i64) -> Option<WatchId> {
        let stream = self.stream_mut(stream)?;
        if requested != 0 {
            return (!stream.watchers.contains_key(&WatchId(requested)))
                .then_some(WatchId(requested));
        }
        while stream.watchers.contains_key(&WatchId(stream.next_id)) {
            stream.next_id += 1;
        }
        stream.next_id += 1;
        Some(WatchId(stream.next_id - 1))
    }

    fn cancel(&mut self, stream: StreamId, id: WatchId, current: i64) {
        let key = self
            .stream_mut(stream)
            .and_then(|s| s.watchers.get(&id).copied());
        if let Some(key) = key {
            self.end_watcher(key);
            self.push_control_response(
                stream,
                &ControlResponse {
                    revision: current,
                    id,
                    canceled: true,
                    ..ControlResponse::default()
                },
            );
        }
    }

    /// Responds once the hub has delivered everything up to `current`, and only if all watchers of the stream are
    /// synced then, so that progress notifications never overtake events.
    fn request_progress(&mut self, stream: StreamId, current: i64) {
        if self.stream_watchers(stream) > 0 {
            self.progress_requests.insert(stream, current);
        }
        self.send_due_progress(stream);
    }

    pub(super) fn send_due_progress(&mut self, stream: StreamId) {
        let revision = self.revision();
        let early = mutants::on(Mutant::EventAfterProgress);
        let requested_at = self.progress_requests.get(&stream);
        if requested_at.is_none_or(|at| *at > revision && !early) {
            return;
        }

        self.progress_requests.remove(&stream);
        let Some(s) = self.stream_mut(stream) else {
            return;
        };
        let keys: Vec<_> = s.watchers.values().copied().collect();
        if !keys.is_empty() && (early || keys.into_iter().all(|k| self.is_caught_up(k))) {
            self.push_control_response(
                stream,
                &ControlResponse {
                    revision,
                    id: NO_WATCHER,
                    ..ControlResponse::default()
                },
            );
        }
    }
}

fn watch_selector(r: &pb::WatchCreateRequest) -> WatchSelector {
    let filter = |f: FilterType| r.filters.contains(&(f as i32));
    // Copies, because a slice would keep the buffer of the whole request in memory.
    let key = if r.key.is_empty() {
        Bytes::from_static(&[0])
    } else {
        Bytes::copy_from_slice(&r.key)
    };
    WatchSelector {
        key,
        range_end: Bytes::copy_from_slice(&r.range_end),
        prev_kv: r.prev_kv,
        no_put: filter(FilterType::Noput),
        no_delete: filter(FilterType::Nodelete),
    }
}
