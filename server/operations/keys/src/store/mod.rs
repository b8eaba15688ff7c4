//! Key reads on behalf of a user. `writes` has the changes, and `past` continues the history in the backups.
//!
//! All other reads are served from this member's applied state, so the console works without a quorum.

pub(crate) mod bulk_status;
pub mod input;
pub mod key_range;
pub mod past;
mod writes;

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use kvorum_admin_api::past::PastSearch;
use kvorum_admin_api::plan::TxnSize;
use kvorum_admin_api::{ErrorCode, KeyMask};
use kvorum_core::auth::{AccessDecision, KeyAccess};
use kvorum_core::mvcc::Interval;
use kvorum_core::mvcc::interval_set::IntervalSet;
use kvorum_core::mvcc::key_scan::{KeyScan, LiveKey, ScanStep, readable_revision};
use kvorum_core::mvcc::listing_summary::ListingSummary;
use kvorum_core::mvcc::prefix_listing::PrefixListingRequest;
use kvorum_member::{Actor, AdminError, AuthInfo, Error, MemberHandle, RequiredPermission};
use kvorum_proto::authpb::permission::Type;
use kvorum_proto::kvorumpb::ChangeStamp;
use kvorum_proto::mvccpb::KeyValue;
use kvorum_telemetry::clients::{TrafficRecorder, TrafficSample};
use kvorum_telemetry::history::{RequestCounters, RequestType};
use kvorum_types::Timestamp;

use crate::inspect::changes::{EntryKeys, EntryRevisions};
use crate::inspect::key_history::RetainedChange;
use crate::inspect::key_search::{KeySearchRequest, KeySearchResult};
use crate::inspect::prefix_listing::{KeyListing, KeyListingEntry, yield_after};
use crate::inspect::record_cursor::RecordCursor;
use crate::inspect::records::{HeldExcerpt, Records};
use crate::inspect::{Inspector, RevisionAtTime};
use crate::text::named_count;
use crate::values::HEAD_BYTES;
use bulk_status::BulkChanges;
use key_range::KeyInterval;
use past::{BackupAccess, Excerpts};

/// Upper bounds of what the encoding adds to the key and value of a change, and to a transaction, in bytes.
const CHANGE_OVERHEAD_BYTES: usize = 64;
const TXN_OVERHEAD_BYTES: usize = 4096;

/// Change to one key, applied only if the key was not modified since the user read it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyChange {
    pub key: Vec<u8>,
    /// New value; `None` deletes the key.
    pub value: Option<Vec<u8>>,
    /// Expected modification revision; 0 if the key must not exist.
    pub expected_revision: i64,
}

impl KeyChange {
    /// Returns its share of a transaction, which has the key in the comparison and in the write.
    #[must_use]
    pub fn size(&self) -> TxnSize {
        let value_bytes = self.value.as_ref().map_or(0, Vec::len);
        TxnSize {
            operations: 1,
            bytes: (2 * self.key.len() + value_bytes + CHANGE_OVERHEAD_BYTES) as u64,
        }
    }
}

/// Page of the names of keys.
#[derive(Debug)]
pub struct KeyNames {
    /// Keys in order. There may be none, even if `next` is set.
    pub keys: Vec<Vec<u8>>,
    /// Start of the next page; `None` on the last one.
    pub next: Option<Vec<u8>>,
}

/// Key from a listing, with its value truncated to [`HEAD_BYTES`].
#[derive(Debug)]
pub struct ListedKey {
    pub pair: KeyValue,
    /// Size of the full value.
    pub value_bytes: usize,
}

/// Result of reading one key.
#[derive(Debug)]
pub struct KeyAt {
    pub revision: i64,
    pub current_revision: i64,
    /// `None` if the key does not exist at `revision`.
    pub found: Option<KeyValue>,
}

/// Retained history of a key.
#[derive(Debug)]
pub struct KeyRevisions {
    /// Changes, newest first.
    pub changes: Vec<RetainedChange>,
    /// Whether older retained changes were omitted.
    pub is_truncated: bool,
    /// −1 if the store was never compacted.
    pub compact_revision: i64,
    pub current_revision: i64,
    /// `before` for the next page, which may repeat the last change.
    pub next: Option<i64>,
    pub past: PastSearch,
}

/// Write through the admin API, as the request of etcd's API that it corresponds to.
#[derive(Debug)]
pub struct CountedWrite<'a> {
    /// Series in the metrics history.
    pub request_type: RequestType,
    /// Name of the RPC, such as `Txn`.
    pub method: &'static str,
    /// First key, if there is one.
    pub key: Option<&'a [u8]>,
    /// Size of the encoded request.
    pub bytes: usize,
    /// True if it returned an error.
    pub has_failed: bool,
}

/// The member's key-value store. Every call checks the permissions of `auth_info`.
#[derive(Clone)]
pub struct KeyStore {
    pub(crate) member: MemberHandle,
    pub(crate) bulk: Arc<BulkChanges>,
    excerpts: Arc<Excerpts>,
    /// Set by [`Self::with_backups`].
    backups: Option<Arc<dyn BackupAccess>>,
    /// Read instead of the member's store; see [`Self::at`].
    excerpt: Option<Arc<HeldExcerpt>>,
    time_search: Arc<tokio::sync::Mutex<()>>,
    requests: Arc<RequestCounters>,
    traffic: TrafficRecorder,
    /// Set by [`Self::only_readable`].
    scope: Option<Arc<IntervalSet>>,
}

impl KeyStore {
    /// Creates the store. Its clones share the bulk operation and the excerpts of the backups.
    #[must_use]
    pub fn new(member: MemberHandle) -> Self {
        Self {
            bulk: Arc::default(),
            excerpts: Arc::default(),
            backups: None,
            excerpt: None,
            time_search: Arc::default(),
            requests: member.telemetry().history().new_request_counters(),
            traffic: member.telemetry().traffic().new_recorder(),
            scope: None,
            member,
        }
    }

    /// Returns a store whose listings, searches and changes under `prefix` leave out the keys that the user may not read,
    /// instead of failing. Fails if the user may read no key there.
    pub fn only_readable(&self, auth_info: AuthInfo, prefix: &[u8]) -> Result<Self, AdminError> {
        let auth_info = self.current(auth_info);
        let range = KeyInterval::prefix(prefix);
        if self.check_read(&auth_info, &range).is_ok() {
            return Ok(self.clone());
        }
        self.check_any_access(&auth_info, KeyAccess::Read, &range)?;

        let users = self.member.auth().store();
        let readable = auth_info
            .user_name()
            .and_then(|user| users.readable_keys(user));
        Ok(Self {
            scope: Some(Arc::new(readable.ok_or(Error::PermissionDenied)?.clone())),
            ..self.clone()
        })
    }

    fn inspector(&self) -> Inspector {
        let scope = self.scope.as_deref().cloned();
        Inspector::new(&self.member)
            .within(scope.unwrap_or_else(IntervalSet::all))
            .reading(self.excerpt.clone())
    }

    pub(crate) fn records(&self) -> Records<'_> {
        Records::new(self.member.store(), self.excerpt.as_deref())
    }

    fn latest_revision(&self) -> i64 {
        self.member.store().look_up(|index| index.current())
    }

    /// Checks that the user may still read the keys of `range` that this store reports on.
    fn check_scope(&self, auth_info: AuthInfo, range: &KeyInterval) -> Result<(), AdminError> {
        let auth_info = self.current(auth_info);
        if self.scope.is_none() {
            return self.check_read(&auth_info, range);
        }

        let inspector = self.inspector();
        Ok(self
            .member
            .authorize(&auth_info, &inspector.required(b"", None))?)
    }

    /// Counts a write in the request metrics, and in the traffic of its user and of the prefix of `key`.
    pub fn count_write(&self, actor: &Actor, write: &CountedWrite<'_>) {
        if !write.has_failed {
            self.requests.count_success(write.request_type);
        }
        self.requests.count_received(write.bytes as u64);

        let sample = TrafficSample {
            address: actor.source.parse().ok(),
            user: &actor.name,
            user_agent: b"admin API",
            method: write.method,
            key: write.key,
            requests: 1,
            failed: write.has_failed,
            received_bytes: write.bytes,
            sent_bytes: 0,
        };
        self.traffic.record(&sample, Instant::now());
    }

    /// Moves `auth_info` to the current auth revision. The session proves the user's identity regardless of what has
    /// changed since the request started.
    pub fn current(&self, auth_info: AuthInfo) -> AuthInfo {
        auth_info.at_revision(self.member.auth().store().revision())
    }

    /// Checks that the user may read the whole keyspace.
    pub fn check_read_all(&self, auth_info: AuthInfo) -> Result<(), AdminError> {
        self.check_read(&self.current(auth_info), &KeyInterval::prefix(b""))
    }

    /// Checks that the user may read a range, given [current](Self::current) credentials.
    pub fn check_read(&self, auth_info: &AuthInfo, range: &KeyInterval) -> Result<(), AdminError> {
        let required = RequiredPermission::read(&range.key, &range.range_end);
        Ok(self.member.authorize(auth_info, &[required])?)
    }

    /// Returns `true` if the user may write `key`. Each write is checked again when it is applied.
    pub fn may_write(&self, auth_info: AuthInfo, key: &[u8]) -> bool {
        let required = [RequiredPermission::write(key, &[])];
        let auth_info = self.current(auth_info);
        self.member.authorize(&auth_info, &required).is_ok()
    }

    /// Checks that the user has this access to at least one key of a range.
    pub(crate) fn check_any_access(
        &self,
        auth_info: &AuthInfo,
        access: KeyAccess,
        range: &KeyInterval,
    ) -> Result<(), AdminError> {
        if auth_info.is_internal() {
            return Ok(());
        }

        let users = self.member.auth().store();
        let keys = Interval::new(&range.key, &range.range_end);
        let other_type = if access == KeyAccess::Read {
            Type::Write
        } else {
            Type::Read
        };
        let has_any = match auth_info
            .user_name()
            .and_then(|user| users.decide_access(user, access, keys))
        {
            Some(AccessDecision::Root | AccessDecision::Allowed(_)) => true,
            Some(AccessDecision::Denied(overlapping)) => overlapping
                .iter()
                .any(|granted| granted.permission.perm_type() != other_type),
            None => false,
        };
        has_any.then_some(()).ok_or(Error::PermissionDenied.into())
    }

    /// Runs a report on the blocking pool, if the user may read the keys that it covers.
    pub async fn inspect<T: Send + 'static>(
        &self,
        auth_info: AuthInfo,
        range: &KeyInterval,
        report: impl FnOnce(&Inspector) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, AdminError> {
        self.check_scope(auth_info.clone(), range)?;
        let report = self.inspector().run(report).await?;

        // The report may include changes from after a revocation.
        self.check_scope(auth_info, range)?;
        Ok(report)
    }

    /// Returns one page of the keys with `prefix` that existed at `revision`, from the key `from` on. Reads no values.
    pub async fn names(
        &self,
        auth_info: AuthInfo,
        prefix: &[u8],
        from: &[u8],
        revision: i64,
    ) -> Result<KeyNames, AdminError> {
        self.check_read(&self.current(auth_info), &KeyInterval::prefix(prefix))?;
        self.records().reserve_memory().await?;
        let index = self.records().index()?;
        let mut scan = KeyScan::new(&index, prefix, from, revision)?;

        let mut keys = Vec::new();
        scan.page(&index, |live: LiveKey<'_>| {
            keys.push(live.key.to_vec());
            ScanStep::NextKey
        })?;
        Ok(KeyNames {
            keys,
            next: scan.next_key().map(<[u8]>::to_vec),
        })
    }

    /// Returns the latest revision if it has a `matching` key with `prefix` that was written after `revision`. Reads no
    /// values.
    pub async fn find_written_after(
        &self,
        auth_info: AuthInfo,
        prefix: &[u8],
        revision: i64,
        matching: impl Fn(&[u8]) -> bool,
    ) -> Result<Option<i64>, AdminError> {
        self.check_read(&self.current(auth_info), &KeyInterval::prefix(prefix))?;

        // Each page is read at the latest revision, so a compaction cannot fail the scan.
        let mut from = Some(Vec::new());
        while let Some(start) = from {
            let mut is_found = false;
            {
                let index = self.member.store().index()?;
                let mut scan = KeyScan::new(&index, prefix, &start, 0)?;
                scan.page(&index, |live: LiveKey<'_>| {
                    is_found |= live.revision.main > revision && matching(live.key);
                    ScanStep::NextKey
                })?;

                if is_found {
                    return Ok(Some(index.current()));
                }
                from = scan.next_key().map(<[u8]>::to_vec);
            }
            tokio::task::yield_now().await;
        }
        Ok(None)
    }

    /// Returns the size of the largest transaction that [`Self::change`] accepts.
    #[must_use]
    pub fn txn_limit(&self) -> TxnSize {
        let bytes = self.member.request_bytes_max();
        TxnSize {
            operations: self.member.txn_ops_max() as u64,
            bytes: bytes.saturating_sub(TXN_OVERHEAD_BYTES) as u64,
        }
    }

    /// Returns one page of a listing.
    pub async fn list(
        &self,
        auth_info: AuthInfo,
        request: PrefixListingRequest,
    ) -> Result<KeyListing, AdminError> {
        let auth_info = self.current(auth_info);
        let inspector = self.inspector();
        let listed = inspector.list_prefix(&auth_info, request, HEAD_BYTES);

        let mut page = listed.await?;
        if self.excerpt.is_some() {
            page.current_revision = self.latest_revision();
        }
        Ok(page)
    }

    /// Returns the size of a listing and cursors into it. Scans every key under `prefix`.
    pub async fn summarize(
        &self,
        auth_info: AuthInfo,
        prefix: &[u8],
        delimiter: &[u8],
        revision: i64,
    ) -> Result<ListingSummary, AdminError> {
        let auth_info = self.current(auth_info);
        let inspector = self.inspector();
        Ok(inspector
            .summarize_prefix(&auth_info, prefix, delimiter, revision)
            .await?)
    }

    /// Returns one page of search results, limited by match count and time.
    pub async fn search(
        &self,
        auth_info: AuthInfo,
        request: KeySearchRequest,
    ) -> Result<KeySearchResult, AdminError> {
        let auth_info = self.current(auth_info);
        let inspector = self.inspector();
        let page = inspector.run(move |inspector| inspector.search_keys(&auth_info, &request));
        Ok(page.await?)
    }

    /// Reads one key at `revision`, or at the latest revision if that is 0.
    pub async fn get(
        &self,
        auth_info: AuthInfo,
        key: Vec<u8>,
        revision: i64,
    ) -> Result<KeyAt, AdminError> {
        self.get_next(&mut RecordCursor::default(), auth_info, &key, revision)
            .await
    }

    /// Like [`Self::get`], for one of many keys.
    pub(crate) async fn get_next(
        &self,
        cursor: &mut RecordCursor,
        auth_info: AuthInfo,
        key: &[u8],
        revision: i64,
    ) -> Result<KeyAt, AdminError> {
        let store = self.records();
        store.reserve_memory().await?;

        let auth_info = self.current(auth_info);
        let required = || vec![RequiredPermission::read(key, &[])];
        let permit = self.member.begin_read(&auth_info, required)?;
        let (at, current_revision, stored) = store.look_up(|index| {
            // The index of an excerpt ends at the last change of its keys.
            let (at, current) = match &self.excerpt {
                Some(excerpt) if (excerpt.base..=excerpt.last).contains(&revision) => {
                    (revision, self.latest_revision())
                }
                Some(_) => return Err(Error::Compacted),
                None => (readable_revision(index, revision)?, index.current()),
            };
            Ok((at, current, index.revision_at(key, at)))
        })?;
        let read = |stored| {
            let record = cursor.change(store, stored)?;
            store.decode_pair(record.ok_or_else(|| store.missing_record(at))?.kv)
        };
        let found = stored.map(read).transpose()?;
        self.member.finish_read(&auth_info, permit, required)?;

        yield_after(found.as_ref().map_or(0, |kv| kv.value.len())).await;
        Ok(KeyAt {
            revision: at,
            current_revision,
            found,
        })
    }

    /// Returns the full value of a key that was listed at `revision`.
    pub async fn full_value(
        &self,
        auth_info: AuthInfo,
        listed: ListedKey,
        revision: i64,
    ) -> Result<Bytes, AdminError> {
        if listed.pair.value.len() == listed.value_bytes {
            return Ok(listed.pair.value);
        }

        let read = self
            .get(auth_info, listed.pair.key.into(), revision)
            .await?;
        // The key existed at this revision, so only a compaction can have removed it.
        read.found.map(|kv| kv.value).ok_or(Error::Compacted.into())
    }

    /// Returns up to `limit` of the latest changes of a key before a revision, from the store's history.
    pub async fn history(
        &self,
        auth_info: AuthInfo,
        key: Vec<u8>,
        before: i64,
        limit: usize,
    ) -> Result<KeyRevisions, AdminError> {
        let auth_info = self.current(auth_info);
        let member = self.member.clone();

        // Each version repeats the key.
        let limit = named_count(std::iter::repeat_n(key.len(), limit));

        // Versions that are not cached are read from disk one by one.
        let revisions = Inspector::new(&self.member).run(move |inspector| {
            let required = || vec![RequiredPermission::read(&key, &[])];
            let permit = member.begin_read(&auth_info, required)?;
            let (mut changes, newest) = (Vec::new(), before.saturating_sub(1));
            let is_truncated = inspector.add_key_changes(&mut changes, &key, newest, limit)?;
            member.finish_read(&auth_info, permit, required)?;

            let (compact_revision, current_revision) = member
                .store()
                .look_up(|index| (index.compacted(), index.current()));
            Ok(KeyRevisions {
                changes,
                is_truncated,
                compact_revision,
                current_revision,
                next: None,
                past: PastSearch::default(),
            })
        });

        let mut found = revisions.await?;
        self.continue_history(&mut found, before);
        Ok(found)
    }

    /// Returns the time and user of each revision. Pass only revisions of keys that the user has read.
    pub async fn stamps(
        &self,
        revisions: Vec<i64>,
    ) -> Result<Vec<Option<ChangeStamp>>, AdminError> {
        let inspector = self.inspector();
        let stamps = inspector.run(move |inspector| inspector.stamps(&revisions));
        Ok(stamps.await?)
    }

    /// Returns the revision that the store had at a time. That reads the whole history, so users other than root take turns.
    pub async fn revision_at_time(
        &self,
        time: Timestamp,
        is_root: bool,
    ) -> Result<RevisionAtTime, AdminError> {
        let permit = if is_root {
            None
        } else {
            Some(Arc::clone(&self.time_search).lock_owned().await)
        };

        let revision = Inspector::new(&self.member).run(move |inspector| {
            let _permit = permit;
            inspector.revision_at_time(time)
        });
        Ok(revision.await?)
    }

    /// Returns what the author of revision `last` changed under `prefix`, from revision `first` on. Its `diffs` are empty.
    pub async fn entry(
        &self,
        auth_info: AuthInfo,
        prefix: Vec<u8>,
        mask: KeyMask,
        revisions: EntryRevisions,
    ) -> Result<EntryKeys, AdminError> {
        let EntryRevisions { first, last, .. } = revisions;
        let (store, user) = (self.clone(), self.current(auth_info.clone()));
        let may_read = move |key: &[u8]| {
            store
                .check_read(&user, &KeyInterval::key(key.to_vec()))
                .is_ok()
        };

        let range = KeyInterval::prefix(&prefix);
        let found = self.inspect(auth_info, &range, move |inspector| {
            inspector.change_entry(&prefix, &mask, &revisions, may_read)
        });

        found.await?.ok_or_else(|| {
            AdminError::new(
                ErrorCode::NotFound,
                format!("no entry of these changes begins at revision {first} and ends at revision {last}"),
            )
        })
    }

    /// Returns the time of a revision, if it has one.
    pub async fn revision_time(&self, revision: i64) -> Result<Option<Timestamp>, AdminError> {
        let inspector = self.inspector();
        let times = inspector.run(move |inspector| inspector.revision_times(&[revision]));
        Ok(times.await?.pop().flatten())
    }
}

/// Returns the keys of a listing page, skipping folders.
pub fn listed_keys(entries: Vec<KeyListingEntry>) -> impl Iterator<Item = ListedKey> {
    entries.into_iter().filter_map(|entry| match entry {
        KeyListingEntry::Key { pair, value_bytes } => Some(ListedKey { pair, value_bytes }),
        KeyListingEntry::CommonPrefix { .. } => None,
    })
}
