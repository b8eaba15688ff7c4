//! Watch: the expected events of each watcher, and the expected responses to requests on the stream.
//!
//! The model specifies the events, not their time: the server may group several revisions into one response, and
//! `watch_guarantees` checks every grouping.

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_proto::etcdserverpb::watch_create_request::FilterType;
use kvorum_proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use kvorum_proto::mvccpb::event::EventType;
use kvorum_proto::mvccpb::{Event, KeyValue};

use super::{Interval, Model, Record, header};

/// Watch ID of a response that applies to no watcher or to all of them.
const NO_WATCHER: i64 = -1;

/// The events that a watcher subscribes to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selection {
    pub interval: Interval,
    /// Omit put events.
    pub no_put: bool,
    /// Omit delete events.
    pub no_delete: bool,
    /// Include the previous key-value pair.
    pub prev_kv: bool,
}

impl Selection {
    /// Returns the selection of a create request. An empty key means the smallest possible key.
    #[must_use]
    pub fn of(request: &WatchCreateRequest) -> Self {
        let key = if request.key.is_empty() {
            Bytes::from_static(b"\0")
        } else {
            request.key.clone()
        };
        Self {
            interval: Interval::new(&key, &request.range_end),
            no_put: request.filters.contains(&(FilterType::Noput as i32)),
            no_delete: request.filters.contains(&(FilterType::Nodelete as i32)),
            prev_kv: request.prev_kv,
        }
    }

    /// Returns `true` if the selection includes this kind of event on `key`.
    #[must_use]
    pub fn wants(&self, key: &[u8], is_put: bool) -> bool {
        let filtered = if is_put { self.no_put } else { self.no_delete };
        self.interval.contains(key) && !filtered
    }

    fn is_empty(&self) -> bool {
        matches!(&self.interval, Interval::Between(start, end) if start >= end)
    }
}

/// An event as recorded in the history.
#[derive(Clone, Debug, PartialEq)]
pub struct Recorded {
    /// Main and sub revision.
    pub revision: (i64, u32),
    /// The event, without `prev_kv`.
    pub event: Event,
    /// The key's state at the previous revision.
    pub before: Option<KeyValue>,
    /// True for a put of a key that did not exist.
    pub creates: bool,
    /// True if the same transaction changed the key again. etcd drops such an event when it compacts at that revision.
    pub superseded: bool,
}

impl Model {
    /// Returns the selected events in `from..=to`, grouped by revision.
    #[must_use]
    pub fn events(&self, selection: &Selection, from: i64, to: i64) -> Vec<(i64, Vec<Event>)> {
        let mut records: Vec<(&Bytes, &Record)> = Vec::new();
        for (key, history) in &self.history {
            let recent = history
                .iter()
                .rev()
                .take_while(|record| record.main >= from);
            let selected = recent
                .filter(|record| record.main <= to && selection.wants(key, record.kv.is_some()));
            records.extend(
                selected
                    .filter(|record| self.survives(key, record))
                    .map(|record| (key, record)),
            );
        }

        records.sort_by_key(|(_, record)| (record.main, record.sub));
        let mut revisions: Vec<(i64, Vec<Event>)> = Vec::new();
        for (key, record) in records {
            let event = self.event(key, record, selection.prev_kv);
            match revisions.last_mut() {
                Some((main, events)) if *main == record.main => events.push(event),
                _ => revisions.push((record.main, vec![event])),
            }
        }

        revisions
    }

    /// Returns the selected events in `from..=to`, ignoring compaction. Each includes the previous state of its key,
    /// whether or not `prev_kv` is set.
    #[must_use]
    pub fn recorded(&self, selection: &Selection, from: i64, to: i64) -> Vec<Recorded> {
        let mut recorded = Vec::new();
        for (key, history) in &self.history {
            for (index, record) in history.iter().enumerate() {
                let selected =
                    (from..=to).contains(&record.main) && selection.wants(key, record.kv.is_some());
                if !selected {
                    continue;
                }

                let before = index.checked_sub(1).and_then(|index| history.get(index));
                let next = history.get(index + 1);
                recorded.push(Recorded {
                    revision: (record.main, record.sub),
                    event: self.event(key, record, false),
                    before: self.at(key, record.main - 1).cloned(),
                    creates: record.kv.is_some() && before.is_none_or(|before| before.kv.is_none()),
                    superseded: next.is_some_and(|next| next.main == record.main),
                });
            }
        }

        recorded.sort_by_key(|recorded| recorded.revision);
        recorded
    }

    fn event(&self, key: &Bytes, record: &Record, prev_kv: bool) -> Event {
        let deleted = KeyValue {
            key: key.clone(),
            mod_revision: record.main,
            ..KeyValue::default()
        };
        let kind = if record.kv.is_some() {
            EventType::Put
        } else {
            EventType::Delete
        };

        let kv = record.kv.clone().unwrap_or(deleted);
        let is_create = kv.create_revision == kv.mod_revision;

        // etcd reads `prev_kv` with a range at the previous revision, which fails once that is compacted.
        let readable = record.main > self.compact_revision;
        let prev_kv = (prev_kv && !is_create && readable).then(|| self.at(key, record.main - 1));
        Event {
            r#type: kind as i32,
            kv: Some(kv),
            prev_kv: prev_kv.flatten().cloned(),
        }
    }
}

/// One watcher of a stream.
#[derive(Clone, Debug)]
pub struct Watcher {
    /// Watched interval and filters.
    pub selection: Selection,
    /// The requested start revision; 0 means the next revision.
    pub start_revision: i64,
    /// The first revision that has not been delivered.
    pub next_revision: i64,
    /// True once compaction has canceled the watcher. Its ID stays in use until the client cancels it.
    pub compacted: bool,
}

/// The watchers of one client stream.
#[derive(Clone, Debug, Default)]
pub struct WatchStream {
    remove_compacted: bool,
    next_id: i64,
    /// Indexed by watch ID.
    pub watchers: BTreeMap<i64, Watcher>,
}

impl WatchStream {
    /// Creates an empty stream. With `remove_compacted`, a watcher canceled by compaction is removed immediately. In
    /// etcd it remains until the client cancels it, keeping its ID and blocking progress notifications on the stream.
    #[must_use]
    pub fn new(remove_compacted: bool) -> Self {
        Self {
            remove_compacted,
            ..Self::default()
        }
    }

    /// Handles a create request. The watcher exists afterward unless the response has `canceled` set.
    pub fn create(&mut self, model: &Model, request: &WatchCreateRequest) -> WatchResponse {
        let mut response = WatchResponse {
            header: header(model.revision),
            watch_id: NO_WATCHER,
            created: true,
            ..WatchResponse::default()
        };

        let selection = Selection::of(request);
        let rejection = if request.start_revision < 0 {
            Some("etcdserver: mvcc: required revision has been compacted")
        } else if selection.is_empty() {
            Some("mvcc: watcher range is empty")
        } else if request.watch_id != 0 && self.watchers.contains_key(&request.watch_id) {
            Some("mvcc: duplicate watch ID provided on the WatchStream")
        } else {
            None
        };
        if let Some(reason) = rejection {
            response.canceled = true;
            response.cancel_reason = reason.to_owned();
            return response;
        }

        response.watch_id = self.allocate_id(request.watch_id);
        let next = if request.start_revision == 0 {
            model.revision + 1
        } else {
            request.start_revision
        };

        let watcher = Watcher {
            selection,
            start_revision: request.start_revision,
            next_revision: next,
            compacted: false,
        };
        self.watchers.insert(response.watch_id, watcher);
        response
    }

    /// Returns `requested`, or the next unused ID if that is 0.
    fn allocate_id(&mut self, requested: i64) -> i64 {
        if requested != 0 {
            return requested;
        }
        while self.watchers.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    /// Handles a cancel request. An unknown ID gets no response.
    pub fn cancel(&mut self, model: &Model, watch_id: i64) -> Option<WatchResponse> {
        self.watchers.remove(&watch_id).map(|_| WatchResponse {
            header: header(model.revision),
            watch_id,
            canceled: true,
            ..WatchResponse::default()
        })
    }

    /// Handles a progress request, assuming that all events have been delivered. There is no response if the stream has
    /// no watchers, a compacted one, or one that starts in the future.
    #[must_use]
    pub fn progress(&self, model: &Model) -> Option<WatchResponse> {
        let blocks_progress =
            |watcher: &Watcher| watcher.compacted || watcher.start_revision > model.revision;
        if self.watchers.is_empty() || self.watchers.values().any(blocks_progress) {
            return None;
        }

        Some(WatchResponse {
            header: header(model.revision),
            watch_id: NO_WATCHER,
            ..WatchResponse::default()
        })
    }

    /// Cancels the watchers that are behind the compact revision and returns their responses.
    pub fn cancel_compacted(&mut self, model: &Model) -> Vec<WatchResponse> {
        let compact_revision = model.compact_revision;
        let mut canceled = Vec::new();
        for (id, watcher) in &mut self.watchers {
            if !watcher.compacted && watcher.next_revision < compact_revision {
                watcher.compacted = true;
                canceled.push(WatchResponse {
                    header: header(0),
                    watch_id: *id,
                    canceled: true,
                    compact_revision,
                    ..WatchResponse::default()
                });
            }
        }

        self.watchers
            .retain(|_, watcher| !(watcher.compacted && self.remove_compacted));
        canceled
    }
}
