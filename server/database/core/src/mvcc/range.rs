//! Range reads: find the keys at a revision, then load the key-value pairs. (etcd: server/etcdserver/txn/range.go)
//!
//! Long reads are split into pages so that they do not block writes. Each page is collected under the lock; pairs that
//! are not in memory are loaded after it is released.

use std::ops::Bound;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::mvccpb::KeyValue;
use prost::Message;

use super::encoding::{self, KeyValueRef};
use super::interval::{Interval, KeyBounds};
use super::key_index::{KeyIndex, LatestVersion};
use super::store::MvccStore;
use crate::backend::{BackendError, RecordReader};
use crate::command_result::RangeResult;
use crate::error::Error;
use crate::types::Revision;

/// Reason why a read failed.
#[derive(Debug)]
pub enum ReadError {
    /// The request is rejected with this error.
    Rejected(Error),
    /// The state store cannot be read; the process must exit.
    Backend(BackendError),
}

impl From<Error> for ReadError {
    fn from(e: Error) -> Self {
        Self::Rejected(e)
    }
}

impl From<BackendError> for ReadError {
    fn from(e: BackendError) -> Self {
        Self::Backend(e)
    }
}

/// Key-value pair found by a scan.
#[derive(Debug)]
pub struct RangeRow {
    revision: Revision,
    /// Encoded pair; `None` if it has to be loaded from the state store.
    kv: Option<Bytes>,
}

impl RangeRow {
    /// Creates a row whose pair still has to be loaded.
    #[must_use]
    pub fn at(revision: Revision) -> Self {
        Self { revision, kv: None }
    }

    /// Returns the length of the encoded pair, if it is in memory.
    #[must_use]
    pub fn pair_bytes(&self) -> Option<usize> {
        self.kv.as_ref().map(Bytes::len)
    }

    /// Loads the pair from the recent records, if it is there.
    pub fn load_from_cache(&mut self, store: &MvccStore) {
        if self.kv.is_none() {
            self.kv = store.recent_kv(self.revision);
        }
    }
}

/// Returns the encoded pairs of `rows`, in order, and loads those that are not in memory from the state store. Ends early,
/// but not before the first row, once they exceed `bytes_max`: the size of a pair is unknown until it is loaded.
///
/// # Errors
/// Returns an error if the state store cannot be read, or if a record was compacted since the row was found.
pub fn fetch(
    rows: &[RangeRow],
    records: &dyn RecordReader,
    bytes_max: usize,
) -> Result<Vec<Bytes>, ReadError> {
    let missing: Vec<Revision> = rows
        .iter()
        .filter(|row| row.kv.is_none())
        .map(|row| row.revision)
        .collect();
    let stored = match missing.as_slice() {
        [] => Vec::new(),
        revisions => records.get_many(revisions, bytes_max)?,
    };

    let mut stored = stored.into_iter();
    let mut kvs = Vec::with_capacity(rows.len());
    let mut bytes = 0;
    for row in rows {
        let kv = match &row.kv {
            Some(kv) => kv.clone(),
            None => match stored.next() {
                Some(record) => record.ok_or(Error::Compacted)?.kv,
                None => break,
            },
        };

        bytes += kv.len();
        kvs.push(kv);
        if bytes > bytes_max {
            break;
        }
    }

    Ok(kvs)
}

/// Range read in progress.
#[derive(Debug)]
pub struct RangeScan<'r> {
    request: &'r pb::RangeRequest,
    revision: i64,
    /// First change that the read does not see.
    end: Revision,
    header_revision: i64,
    rows: Vec<RangeRow>,
    /// Number of rows already taken by the caller.
    taken_rows: usize,
    count: i64,
    counts_all: bool,
    /// First key of the next page.
    next: Option<Box<[u8]>>,
    arena: BytesMut,
}

/// Number of keys visited per page.
pub const PAGE_KEYS: usize = 1000;
/// Size of the keys at which a page ends earlier. A request for only the keys copies them before memory is reserved.
const PAGE_KEY_BYTES: usize = 256 * 1024;

impl<'r> RangeScan<'r> {
    /// Starts a read at a fixed revision.
    ///
    /// # Errors
    /// Returns an error if the revision is compacted or in the future.
    pub fn new(store: &MvccStore, request: &'r pb::RangeRequest) -> Result<Self, Error> {
        let current = store.current();
        if request.revision > current {
            return Err(Error::FutureRevision);
        }
        if request.revision > 0 && request.revision < store.compacted() {
            return Err(Error::Compacted);
        }
        Ok(Self::before(request, Revision::first_of(current + 1)))
    }

    /// Starts a read of the state just before the change `end`, which may be in the middle of a transaction. The caller
    /// has checked the revision of the request.
    #[must_use]
    pub fn before(request: &'r pb::RangeRequest, end: Revision) -> Self {
        let visible_revision = end.main - i64::from(end.sub == 0);
        let (revision, end) = if (1..visible_revision).contains(&request.revision) {
            (request.revision, Revision::first_of(request.revision + 1))
        } else {
            (visible_revision, end)
        };

        Self {
            request,
            revision,
            end,
            header_revision: visible_revision,
            rows: Vec::new(),
            taken_rows: 0,
            count: 0,
            counts_all: true,
            next: None,
            arena: BytesMut::new(),
        }
    }

    /// Stops the read at the limit. `count` is then meaningless.
    #[must_use]
    pub fn without_count(mut self) -> Self {
        self.counts_all = false;
        self
    }

    /// Returns the number of rows to collect: one more than the limit, to detect further keys; all if the request
    /// sorts or filters.
    fn rows_needed(&self) -> usize {
        let r = self.request;
        let all = r.limit <= 0 || has_filters(r) || r.sort_order != 0 && !is_unsorted(r);
        if r.count_only {
            0
        } else if all {
            usize::MAX
        } else {
            usize::try_from(r.limit)
                .unwrap_or(usize::MAX)
                .saturating_add(1)
        }
    }

    /// Collects the next page. Returns `true` if more keys remain.
    ///
    /// # Errors
    /// Returns `Compacted` if the revision was compacted since the start.
    pub fn page(&mut self, store: &MvccStore) -> Result<bool, Error> {
        if self.revision < store.compacted() {
            return Err(Error::Compacted);
        }

        let interval = Interval::new(&self.request.key, &self.request.range_end);
        if let Interval::Key(key) = interval {
            self.visit_one(store, key);
            return Ok(false);
        }

        let Some((from, to)) = interval.bounds() else {
            return Ok(false);
        };
        let next = self.next.take();
        let from = next.as_deref().map_or(from, Bound::Included);

        let rows_needed = self.rows_needed();
        let mut key_bytes = 0;
        for (visited, (key, index)) in store.entries_before((from, to), self.end).enumerate() {
            if self.taken_rows + self.rows.len() >= rows_needed {
                if self.counts_all {
                    self.count_page(store, (Bound::Included(&key.to_vec()), to));
                }
                break;
            }
            if visited == PAGE_KEYS || key_bytes > PAGE_KEY_BYTES {
                self.next = Some(key.to_vec().into());
                break;
            }

            if let Some(revision) = index.revision_before(self.end) {
                self.count += 1;
                key_bytes += key.len();
                self.collect(store, || key.to_vec(), index, revision);
            }
        }

        Ok(self.next.is_some())
    }

    /// Counts keys after the last row that the request needs.
    fn count_page(&mut self, store: &MvccStore, rest: KeyBounds<'_>) {
        let counted = store.counts.count(&store.index, rest, self.end, PAGE_KEYS);
        self.count += i64::try_from(counted.live).expect("sizes are below 2^63");
        self.next = counted.rest.map(Box::from);
    }

    fn visit_one(&mut self, store: &MvccStore, key: &[u8]) {
        let Some(index) = store.index.get(key) else {
            return;
        };
        if let Some(revision) = index.revision_before(self.end) {
            self.count = 1;
            if self.rows_needed() > 0 {
                self.collect(store, || key.to_vec(), index, revision);
            }
        }
    }

    /// Adds a row. `key` is only called if the pair is built from the index.
    fn collect(
        &mut self,
        store: &MvccStore,
        key: impl FnOnce() -> Vec<u8>,
        index: &KeyIndex,
        revision: Revision,
    ) {
        let meta = self.index_metadata(index, revision);
        let kv = match meta {
            Some(latest) => Some(encoding::encode(
                &mut self.arena,
                &KeyValueRef {
                    key: &key(),
                    create_revision: latest.create_revision,
                    mod_revision: revision.main,
                    version: latest.version,
                    value: &[],
                    lease: latest.lease,
                },
            )),
            None => store.recent_kv(revision),
        };

        self.rows.push(RangeRow { revision, kv });
    }

    /// Returns the metadata of a key, if the request needs no value and the index has the metadata at `revision`.
    fn index_metadata(&self, index: &KeyIndex, revision: Revision) -> Option<LatestVersion> {
        if !self.request.keys_only || sorts_by_value(self.request) {
            return None;
        }
        index.latest().filter(|l| l.revision == revision)
    }

    /// Returns the revision that is read.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Returns the store revision at which the read started, for the response header.
    #[must_use]
    pub fn header_revision(&self) -> i64 {
        self.header_revision
    }

    /// Returns the number of keys found so far.
    #[must_use]
    pub fn count(&self) -> i64 {
        self.count
    }

    /// Returns the collected rows that were not taken yet.
    #[must_use]
    pub fn rows(&self) -> &[RangeRow] {
        &self.rows
    }

    /// Takes the collected rows, so that a long read need not hold all of them.
    pub fn take_rows(&mut self) -> Vec<RangeRow> {
        self.taken_rows += self.rows.len();
        std::mem::take(&mut self.rows)
    }

    /// Loads the pair of a scan that has collected exactly one row, so that its size is known.
    ///
    /// # Errors
    /// Returns the errors of [`fetch`].
    pub fn load_single_row(&mut self, records: &dyn RecordReader) -> Result<(), ReadError> {
        if let [row @ RangeRow { kv: None, .. }] = self.rows.as_mut_slice() {
            row.kv = Some(records.get(row.revision)?.ok_or(Error::Compacted)?.kv);
        }
        Ok(())
    }

    /// Loads the pairs of the collected rows one by one, as long as `fits` accepts them. Returns `true` if it accepted all.
    pub(super) fn load_while(
        &mut self,
        store: &MvccStore,
        mut fits: impl FnMut(&Bytes) -> bool,
    ) -> Result<bool, BackendError> {
        for row in &mut self.rows {
            let kv = match row.kv.take() {
                Some(kv) => kv,
                None => store.load_latest(row.revision)?,
            };
            if !fits(row.kv.insert(kv)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Loads missing pairs, then filters, sorts and truncates the result.
    ///
    /// # Errors
    /// Returns an error if the state store cannot be read, or if a record was compacted during the read.
    pub fn finish(self, records: &Arc<dyn RecordReader>) -> Result<RangeResult, ReadError> {
        self.finish_within(&**records, usize::MAX)
    }

    /// Like [`Self::finish`], but the result ends once it exceeds `bytes_max`, and then has `more` set. For requests that
    /// neither sort nor filter.
    ///
    /// # Errors
    /// Returns the errors of [`Self::finish`].
    pub fn finish_within(
        self,
        records: &dyn RecordReader,
        bytes_max: usize,
    ) -> Result<RangeResult, ReadError> {
        let kvs = fetch(&self.rows, records, bytes_max)?;
        let is_cut = kvs.len() < self.rows.len();
        let limit = usize::try_from(self.request.limit).ok().filter(|l| *l > 0);
        let mut kvs = filter_and_sort(self.request, kvs);
        let more = is_cut || !self.request.count_only && limit.is_some_and(|l| kvs.len() > l);
        kvs.truncate(limit.unwrap_or(usize::MAX));
        if self.request.keys_only {
            kvs.iter_mut().for_each(strip_value);
        }

        Ok(RangeResult {
            revision: self.header_revision,
            kvs,
            more,
            count: self.count,
        })
    }
}

/// Reads a whole range in one call, for callers that have exclusive access to the store.
///
/// # Errors
/// Returns the errors of `RangeScan::page` and `RangeScan::finish`.
pub fn read_range(store: &MvccStore, mut scan: RangeScan<'_>) -> Result<RangeResult, ReadError> {
    while scan.page(store)? {}
    scan.finish(store.records())
}

/// Returns `true` if the request needs no sorting or filtering, so pairs can be returned in scan order.
#[must_use]
pub fn is_unsorted(r: &pb::RangeRequest) -> bool {
    let key = pb::range_request::SortTarget::Key as i32;
    let descend = pb::range_request::SortOrder::Descend as i32;
    r.sort_target == key && r.sort_order != descend && !has_filters(r)
}

fn has_filters(r: &pb::RangeRequest) -> bool {
    r.max_mod_revision != 0
        || r.min_mod_revision != 0
        || r.max_create_revision != 0
        || r.min_create_revision != 0
}

fn sorts_by_value(r: &pb::RangeRequest) -> bool {
    r.sort_target == pb::range_request::SortTarget::Value as i32
}

/// Returns `true` if the revision filters of the request accept this encoded pair.
#[must_use]
pub fn matches_filters(r: &pb::RangeRequest, kv: &Bytes) -> bool {
    !has_filters(r) || KeyValue::decode(kv.clone()).is_ok_and(|kv| passes_filters(r, &kv))
}

fn passes_filters(r: &pb::RangeRequest, kv: &KeyValue) -> bool {
    (r.max_mod_revision == 0 || kv.mod_revision <= r.max_mod_revision)
        && (r.min_mod_revision == 0 || kv.mod_revision >= r.min_mod_revision)
        && (r.max_create_revision == 0 || kv.create_revision <= r.max_create_revision)
        && (r.min_create_revision == 0 || kv.create_revision >= r.min_create_revision)
}

/// Filters and sorts rows that are in key order. Without a sort order, targets other than the key sort ascending,
/// after the truncation to `limit + 1` rows in key order, as in etcd.
#[must_use]
pub fn filter_and_sort(r: &pb::RangeRequest, mut kvs: Vec<Bytes>) -> Vec<Bytes> {
    use pb::range_request::{SortOrder, SortTarget};

    if has_filters(r) {
        kvs.retain(|kv| matches_filters(r, kv));
    }

    let target = SortTarget::try_from(r.sort_target).unwrap_or(SortTarget::Key);
    let descend = SortOrder::try_from(r.sort_order) == Ok(SortOrder::Descend);
    match target {
        SortTarget::Key if descend => kvs.reverse(),
        SortTarget::Key => {}
        SortTarget::Version => sort(&mut kvs, descend, |kv| kv.version),
        SortTarget::Create => sort(&mut kvs, descend, |kv| kv.create_revision),
        SortTarget::Mod => sort(&mut kvs, descend, |kv| kv.mod_revision),
        SortTarget::Value => sort(&mut kvs, descend, |kv| kv.value),
    }

    kvs
}

/// Rows with equal sort keys stay in key order, ascending and descending.
fn sort<K: Ord>(kvs: &mut [Bytes], descend: bool, by: impl Fn(KeyValue) -> K) {
    // Every stored pair is validated when the index is built, and has a checksum. It still comes from a file, and this
    // runs during apply, so a pair that does not decode gets no sort key instead of causing a panic.
    let by = |kv: &Bytes| KeyValue::decode(kv.clone()).ok().map(&by);
    if descend {
        kvs.sort_by_cached_key(|kv| std::cmp::Reverse(by(kv)));
    } else {
        kvs.sort_by_cached_key(by);
    }
}

/// Removes the value of an encoded pair.
pub fn strip_value(kv: &mut Bytes) {
    if let Ok(mut decoded) = KeyValue::decode(kv.clone())
        && !decoded.value.is_empty()
    {
        decoded.value = Bytes::new();
        *kv = decoded.encode_to_vec().into();
    }
}

/// Decodes pairs that the store has encoded.
#[must_use]
pub fn decode_pairs(pairs: Vec<Bytes>) -> Vec<KeyValue> {
    pairs
        .into_iter()
        .filter_map(|kv| KeyValue::decode(kv).ok())
        .collect()
}

/// Converts the result to a message, for use inside another message.
#[must_use]
pub fn to_range_response(result: RangeResult) -> pb::RangeResponse {
    pb::RangeResponse {
        header: Some(pb::ResponseHeader {
            revision: result.revision,
            ..Default::default()
        }),
        kvs: decode_pairs(result.kvs),
        more: result.more,
        count: result.count,
    }
}
