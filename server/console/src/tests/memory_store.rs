//! Store in memory with etcd's revisions, for the tests of the router.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use futures_util::future::{BoxFuture, ready};
use kvorum_console_api::{
    MemberIdentity, MemberRole, MemberStatus, MetricsSample, Overview, RaftStatus, StoreStatus,
};
use kvorum_core::mvcc::Interval;
use kvorum_core::mvcc::listing_outline::ListingOutline;
use kvorum_member::{AuthInfo, ClientOrigin};
use kvorum_proto::mvccpb::{self, Event};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;

use crate::keys::export::key_of;
use crate::store::access::{
    KeyAt, KeyChange, KeyEvents, KeyRevisions, KeyValue, ListRequest, ListingEntry, ListingPage,
    SearchPage, SearchRequest, StoreAccess, StoreError, WatchAccess, WatchedRange,
};

/// All changes of all keys.
#[derive(Default)]
pub(super) struct InMemoryStore {
    changes: Mutex<Vec<(Vec<u8>, Option<KeyValue>)>>,
    compacted: Mutex<i64>,
    term: Arc<AtomicU64>,
    /// Maximum number of counted keys; `None` for no limit.
    count_max: Option<u64>,
    /// Only administrators may read.
    pub(super) is_locked: bool,
    watches: Mutex<Vec<(WatchedRange, mpsc::UnboundedSender<Vec<Event>>)>>,
}

impl InMemoryStore {
    pub(super) fn with_some_keys() -> Self {
        let memory = Self::default();
        memory.put(b"app/a", b"first");
        memory.put(b"app/b", b"");
        memory.put(b"app/config/x", b"{}");
        memory.put(b"app/config/y", b"\xff");
        memory.put(b"motd", b"hello");
        memory.put("zoo/ä".as_bytes(), b"1");
        memory.put(b"app/a", b"second");
        memory.put(b"motd", b"hello again");
        memory
    }

    pub(super) fn counting_up_to(self, keys: u64) -> Self {
        Self {
            count_max: Some(keys),
            ..self
        }
    }

    pub(super) fn term(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.term)
    }

    /// Writes a key. One that ends in `/leased` has a lease.
    pub(super) fn put(&self, key: &[u8], value: &[u8]) {
        let revision = self.current() + 1;
        let before = self.at(key, revision);
        self.publish(key, Some(value), before.as_ref());
        let kv = KeyValue {
            key: key.to_vec(),
            value: value.to_vec(),
            value_bytes: value.len() as u64,
            create_revision: before
                .as_ref()
                .map_or(revision, |before| before.create_revision),
            mod_revision: revision,
            version: before.map_or(1, |before| before.version + 1),
            lease: i64::from(key.ends_with(b"/leased")),
        };

        self.changes
            .lock()
            .expect("no test panics inside")
            .push((key.to_vec(), Some(kv)));
    }

    pub(super) fn delete(&self, key: &[u8]) {
        let before = self.at(key, self.current());
        self.publish(key, None, before.as_ref());
        self.changes
            .lock()
            .expect("no test panics inside")
            .push((key.to_vec(), None));
    }

    /// Sends the event of the next revision to all watches of the key.
    fn publish(&self, key: &[u8], value: Option<&[u8]>, before: Option<&KeyValue>) {
        let pair = |value: &[u8]| mvccpb::KeyValue {
            key: key.to_vec().into(),
            value: value.to_vec().into(),
            mod_revision: self.current() + 1,
            ..Default::default()
        };

        let event = Event {
            r#type: i32::from(value.is_none()),
            kv: Some(pair(value.unwrap_or_default())),
            prev_kv: before.map(|before| pair(&before.value)),
        };
        let watches = self.watches.lock().expect("no test panics inside");
        for (range, sender) in watches.iter() {
            if Interval::new(&range.key, &range.range_end).contains(key) {
                // The receiver may be gone.
                let _ = sender.send(vec![event.clone()]);
            }
        }
    }

    pub(super) fn compact(&self, revision: i64) {
        *self.compacted.lock().expect("no test panics inside") = revision;
    }

    /// Returns the current revision. An empty store is at revision 1.
    fn current(&self) -> i64 {
        self.changes.lock().expect("no test panics inside").len() as i64 + 1
    }

    fn state(&self, revision: i64) -> BTreeMap<Vec<u8>, KeyValue> {
        let changes = self.changes.lock().expect("no test panics inside");
        let mut state = BTreeMap::new();
        for (key, kv) in changes.iter().take((revision - 1).max(0) as usize) {
            match kv {
                Some(kv) => drop(state.insert(key.clone(), kv.clone())),
                None => drop(state.remove(key)),
            }
        }
        state
    }

    fn at(&self, key: &[u8], revision: i64) -> Option<KeyValue> {
        let changes = self.changes.lock().expect("no test panics inside");
        let seen = changes.iter().take((revision - 1).max(0) as usize);
        let newest = seen.rev().find(|(changed, _)| changed == key);
        newest.and_then(|(_, kv)| kv.clone())
    }

    fn revision(&self, asked: i64) -> Result<i64, StoreError> {
        match asked {
            0 => Ok(self.current()),
            asked if asked > self.current() => Err(StoreError::FutureRevision),
            asked if asked < *self.compacted.lock().expect("no test panics inside") => {
                Err(StoreError::Compacted)
            }
            asked => Ok(asked),
        }
    }

    fn page(&self, request: &ListRequest) -> Result<ListingPage, StoreError> {
        let revision = self.revision(request.revision)?;
        let mut state = self.state(revision);
        state.retain(|key, _| key.starts_with(&request.prefix));
        let keys = state.len() as u64;
        let count_max = self.count_max.unwrap_or(u64::MAX);
        let mut page = ListingPage {
            revision,
            current_revision: self.current(),
            count: keys.min(count_max),
            count_capped: keys > count_max,
            ..ListingPage::default()
        };

        let mut to_skip = request.skip;
        for (key, kv) in state.into_iter().filter(|(key, _)| *key >= request.from) {
            let folder = folder_of(&key, request);
            if let (
                Some(name),
                Some(ListingEntry::Folder {
                    prefix,
                    count,
                    count_capped,
                }),
            ) = (&folder, page.entries.last_mut())
                && name == prefix
            {
                *count_capped = *count == count_max;
                *count += u64::from(!*count_capped);
                continue;
            }

            if to_skip > 0 && page.entries.pop().is_some() {
                to_skip -= 1;
            }

            if page.entries.len() == request.limit {
                page.next = Some(key);
                break;
            }

            page.entries.push(match folder {
                Some(prefix) => ListingEntry::Folder {
                    prefix,
                    count: 1,
                    count_capped: false,
                },
                None => ListingEntry::Key(kv),
            });
        }

        Ok(page)
    }
}

fn folder_of(key: &[u8], request: &ListRequest) -> Option<Vec<u8>> {
    let delimiter = *request.delimiter.first()?;
    let at = key[request.prefix.len()..]
        .iter()
        .position(|byte| *byte == delimiter)?;
    Some(key[..=request.prefix.len() + at].to_vec())
}

/// Members `a` to `d`: `a` leads and serves the console, `b` does not answer, and `d` learns.
fn members() -> Vec<MemberStatus> {
    let member = |(id, name, role): (&str, &str, MemberRole)| MemberStatus {
        id: id.into(),
        name: name.into(),
        role,
        is_self: id == "1",
        unreachable_since_unix_ms: (id == "2").then_some(1),
        ..MemberStatus::default()
    };
    [
        ("1", "a", MemberRole::Leader),
        ("2", "b", MemberRole::Follower),
        ("3", "c", MemberRole::Follower),
        ("4", "d", MemberRole::Learner),
    ]
    .map(member)
    .into()
}

impl StoreAccess for InMemoryStore {
    fn overview(&self) -> Overview {
        let store = StoreStatus {
            revision: self.current(),
            compact_revision: -1,
            keys: self.state(self.current()).len() as u64,
            ..StoreStatus::default()
        };
        Overview {
            identity: MemberIdentity {
                member_name: "memory".into(),
                ..MemberIdentity::default()
            },
            members: members(),
            raft: RaftStatus {
                leader_id: "1".into(),
                term: self.term.load(Ordering::Relaxed),
                ..RaftStatus::default()
            },
            now: MetricsSample {
                store,
                ..MetricsSample::default()
            },
            ..Overview::default()
        }
    }

    fn list(
        &self,
        _: AuthInfo,
        request: ListRequest,
    ) -> BoxFuture<'_, Result<ListingPage, StoreError>> {
        Box::pin(ready(self.page(&request)))
    }

    fn outline(
        &self,
        _: AuthInfo,
        request: ListRequest,
    ) -> BoxFuture<'_, Result<ListingOutline, StoreError>> {
        let all = ListRequest {
            from: Vec::new(),
            skip: 0,
            limit: usize::MAX,
            ..request
        };
        Box::pin(ready(self.page(&all).map(|page| {
            let name = |entry: ListingEntry| match entry {
                ListingEntry::Folder { prefix, .. } => prefix,
                ListingEntry::Key(kv) => kv.key,
            };
            let marks: Vec<_> = page.entries.into_iter().map(name).collect();

            ListingOutline {
                revision: page.revision,
                current: page.current_revision,
                entries: marks.len() as u64,
                leased: 0,
                first: marks.first().cloned(),
                last: marks.last().cloned(),
                marks,
                distance: 1,
            }
        })))
    }

    /// Searches two keys at a time.
    fn search(
        &self,
        _: AuthInfo,
        request: SearchRequest,
    ) -> BoxFuture<'_, Result<SearchPage, StoreError>> {
        let page = ListRequest {
            prefix: request.prefix,
            from: request.from,
            limit: 2,
            revision: request.revision,
            ..ListRequest::default()
        };

        let text = request.text.to_ascii_lowercase();
        let contains = |bytes: &[u8]| {
            let bytes = bytes.to_ascii_lowercase();
            bytes.windows(text.len()).any(|part| part == text)
        };

        Box::pin(ready(self.page(&page).map(|page| {
            let keys = page.entries.into_iter().filter_map(key_of);
            let keys: Vec<_> = keys.collect();
            SearchPage {
                revision: page.revision,
                searched: keys.len() as u64,
                matches: keys
                    .into_iter()
                    .filter(|kv| contains(&kv.key) || request.in_values && contains(&kv.value))
                    .collect(),
                next: page.next,
            }
        })))
    }

    fn get(
        &self,
        _: AuthInfo,
        key: Vec<u8>,
        revision: i64,
    ) -> BoxFuture<'_, Result<KeyAt, StoreError>> {
        Box::pin(ready(self.revision(revision).map(|revision| KeyAt {
            revision,
            current_revision: self.current(),
            found: self.at(&key, revision),
        })))
    }

    fn history(
        &self,
        _: AuthInfo,
        key: Vec<u8>,
        limit: usize,
    ) -> BoxFuture<'_, Result<KeyRevisions, StoreError>> {
        let changes = self.changes.lock().expect("no test panics inside");
        let revisions = (2..).zip(changes.iter());
        let mut found: Vec<_> = revisions
            .filter(|(_, (of, _))| *of == key)
            .map(|(revision, (_, kv))| (revision, kv.clone()))
            .collect();
        drop(changes);
        found.reverse();

        let cut = found.len() > limit;
        found.truncate(limit);
        Box::pin(ready(Ok(KeyRevisions {
            times: vec![Some(1_800_000_000); found.len()],
            changes: found,
            cut,
            compact_revision: *self.compacted.lock().expect("no test panics inside"),
            current_revision: self.current(),
        })))
    }

    fn change(
        &self,
        _: AuthInfo,
        changes: Vec<KeyChange>,
    ) -> BoxFuture<'_, Result<i64, StoreError>> {
        let is_unchanged = |change: &KeyChange| {
            let now = self.at(&change.key, self.current());
            now.map_or(0, |kv| kv.mod_revision) == change.seen_revision
        };
        if !changes.iter().all(is_unchanged) {
            return Box::pin(ready(Err(StoreError::Conflict)));
        }

        for change in changes {
            match change.value {
                Some(value) => self.put(&change.key, &value),
                None => self.delete(&change.key),
            }
        }

        Box::pin(ready(Ok(self.current())))
    }
}

impl WatchAccess for InMemoryStore {
    fn check_read(&self, by: AuthInfo, _: &WatchedRange) -> Result<(), StoreError> {
        match by.is_anonymous() {
            true if self.is_locked => Err(StoreError::Nobody),
            _ => Ok(()),
        }
    }

    fn watch(
        &self,
        _: AuthInfo,
        _: ClientOrigin,
        range: &WatchedRange,
    ) -> Result<KeyEvents, StoreError> {
        let (sender, receiver) = mpsc::unbounded_channel();
        let mut watches = self.watches.lock().expect("no test panics inside");
        watches.push((range.clone(), sender));
        Ok(Box::pin(UnboundedReceiverStream::new(receiver)))
    }
}
