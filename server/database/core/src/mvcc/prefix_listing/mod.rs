//! Listing of a prefix as common prefixes and keys, for browsing. The cost depends on the page, not on the number of
//! keys below the prefix.
//!
//! The scan skips from one common prefix to the next, and takes their sizes from the [counts](super::key_counts) of the
//! index. Deleted keys that are not compacted yet cost a visit without a result; a page that encounters too many of them
//! ends early and returns a cursor.

use kvorum_proto::prefix_range_end;

use super::interval_set::IntervalSet;
use super::key_scan::{PAGE_KEY_BYTES, bounds, cursor_between, readable_revision};
use super::range::PAGE_KEYS;
use super::store::MvccStore;
use crate::error::Error;
use crate::types::Revision;

/// Number of deleted keys after which a page ends.
const DELETED_KEYS_MAX: usize = 20_000;

/// Parameters of a listing page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PrefixListingRequest {
    /// Prefix of the listed keys.
    pub prefix: Vec<u8>,
    /// Keys that are equal up to the first delimiter after `prefix` are grouped. Empty for no grouping.
    pub delimiter: Vec<u8>,
    /// Start of the page: empty, `next` of the previous page, or any other key with the prefix.
    pub from: Vec<u8>,
    /// Number of entries to skip after `from`. Each costs a visit, so keep this small.
    pub skip: usize,
    /// Maximum number of entries in the page; at least one.
    pub limit: usize,
    /// Revision to read at; 0 or less for the latest.
    pub revision: i64,
}

/// Entry of a listing page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PrefixEntry {
    /// Group of keys with a common prefix.
    CommonPrefix {
        /// Common prefix, including the delimiter.
        prefix: Vec<u8>,
        /// Number of keys with this prefix.
        count: u64,
    },
    /// Key without a common prefix.
    Key {
        /// Full key, including the listed prefix.
        key: Vec<u8>,
        /// Revision of its record.
        revision: Revision,
    },
}

/// Page of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrefixListingPage {
    /// Revision at which the page was read.
    pub revision: i64,
    /// Current revision at the start of the read.
    pub current: i64,
    /// Number of keys below the prefix, including those in groups.
    pub count: u64,
    /// Entries in key order. May be fewer than the limit, even none, although `next` is set.
    pub entries: Vec<PrefixEntry>,
    /// Start of the next page; `None` after the last one.
    pub next: Option<Vec<u8>>,
}

/// Listing in progress.
#[derive(Debug)]
pub struct PrefixScan {
    request: PrefixListingRequest,
    scope: IntervalSet,
    page: PrefixListingPage,
    /// Key from which the scan continues; `None` once the page has all its entries.
    scan_from: Option<Vec<u8>>,
    /// Number of deleted keys that the scan has passed.
    deleted_keys: usize,
    /// Total length of the keys of the entries.
    key_bytes: usize,
    /// Ranges that remain to be counted.
    uncounted: Vec<Uncounted>,
}

/// Rest of a range whose keys are being counted.
#[derive(Debug)]
struct Uncounted {
    /// Position of the range's entry in the page; `None` for the listed prefix.
    entry: Option<usize>,
    from: Vec<u8>,
    end: Option<Vec<u8>>,
}

impl Uncounted {
    fn new(entry: Option<usize>, prefix: &[u8]) -> Self {
        Self {
            entry,
            from: prefix.to_vec(),
            end: prefix_range_end(prefix),
        }
    }
}

impl PrefixScan {
    /// Starts a listing at a fixed revision.
    ///
    /// # Errors
    /// Returns an error if the revision is compacted or in the future.
    pub fn new(store: &MvccStore, request: PrefixListingRequest) -> Result<Self, Error> {
        Ok(Self {
            page: PrefixListingPage {
                revision: readable_revision(store, request.revision)?,
                current: store.current(),
                count: 0,
                entries: Vec::new(),
                next: None,
            },
            scan_from: Some(request.from.clone().max(request.prefix.clone())),
            deleted_keys: 0,
            key_bytes: 0,
            uncounted: vec![Uncounted::new(None, &request.prefix)],
            scope: IntervalSet::all(),
            request,
        })
    }

    /// Neither lists nor counts the keys outside `scope`.
    #[must_use]
    pub fn within(self, scope: IntervalSet) -> Self {
        Self { scope, ..self }
    }

    /// Visits about `PAGE_KEYS` keys. Returns `true` if more remain.
    ///
    /// # Errors
    /// Returns `Compacted` if the revision was compacted since the start.
    pub fn page(&mut self, store: &MvccStore) -> Result<bool, Error> {
        if self.page.revision < store.compacted() {
            return Err(Error::Compacted);
        }

        let mut lock_budget = PAGE_KEYS;
        while let Some(from) = self.scan_from.take() {
            self.scan_from = self.scan(store, &from, &mut lock_budget);
            if lock_budget == 0 {
                return Ok(true);
            }
        }

        if let Some(range) = self.uncounted.pop() {
            self.count(store, range);
        }
        Ok(!self.uncounted.is_empty())
    }

    /// Collects entries from `from` on, until keys can be skipped or `lock_budget` is used up. Returns the key from which
    /// to continue.
    fn scan(&mut self, store: &MvccStore, from: &[u8], lock_budget: &mut usize) -> Option<Vec<u8>> {
        let prefix_end = prefix_range_end(&self.request.prefix);
        let (start, end) = self.scope.parts(from, prefix_end.as_deref()).next()?;
        let (start, end) = (start.to_vec(), end.map(<[u8]>::to_vec));

        for (key, index) in store.index.range(bounds(&start, end.as_deref())?) {
            if *lock_budget == 0 {
                return Some(key.to_vec());
            }
            *lock_budget -= 1;

            let revision = index.revision_at(self.page.revision);
            let is_full = self.page.entries.len() >= self.request.limit.max(1)
                || self.key_bytes >= PAGE_KEY_BYTES;
            if self.deleted_keys == DELETED_KEYS_MAX {
                self.page.next = Some(key.to_vec());
                return None;
            }
            if let Some(last) = self.page.entries.last()
                && is_full
                && revision.is_some()
            {
                let (PrefixEntry::CommonPrefix { prefix: last, .. }
                | PrefixEntry::Key { key: last, .. }) = last;
                self.page.next = Some(cursor_between(last, &key.to_vec()));
                return None;
            }
            let Some(revision) = revision else {
                self.deleted_keys += 1;
                continue;
            };

            let key = &key.to_vec();
            let len = common_prefix_len(key, self.request.prefix.len(), &self.request.delimiter);
            let prefix = len.map(|len| &key[..len]);
            self.add(key, revision, prefix);
            if let Some(prefix) = prefix {
                return prefix_range_end(prefix);
            }
        }

        end.filter(|end| Some(end) != prefix_end.as_ref())
    }

    /// Adds the entry of a live key, which is its common prefix if it has one.
    fn add(&mut self, key: &[u8], revision: Revision, prefix: Option<&[u8]>) {
        if self.request.skip > 0 {
            self.request.skip -= 1;
            return;
        }
        self.key_bytes += prefix.unwrap_or(key).len();

        let entry = match prefix {
            Some(prefix) => {
                let position = self.page.entries.len();
                self.uncounted.push(Uncounted::new(Some(position), prefix));
                let prefix = prefix.to_vec();
                PrefixEntry::CommonPrefix { prefix, count: 0 }
            }
            None => PrefixEntry::Key {
                key: key.to_vec(),
                revision,
            },
        };
        self.page.entries.push(entry);
    }

    /// Counts a range, and keeps its rest for later if that takes too long.
    fn count(&mut self, store: &MvccStore, range: Uncounted) {
        let Some((start, part_end)) = self.scope.parts(&range.from, range.end.as_deref()).next()
        else {
            return;
        };
        let Some(bounds) = bounds(start, part_end) else {
            return;
        };
        let end = Revision::first_of(self.page.revision + 1);
        let counted = store.counts.count(&store.index, bounds, end, PAGE_KEYS);

        let count = match range.entry.map(|position| &mut self.page.entries[position]) {
            Some(PrefixEntry::CommonPrefix { count, .. }) => count,
            Some(PrefixEntry::Key { .. }) => unreachable!("a single key is not counted"),
            None => &mut self.page.count,
        };
        *count += counted.live as u64;

        let next_part = part_end.filter(|_| part_end != range.end.as_deref());
        let rest = counted.rest.map(|rest| rest.to_vec());
        if let Some(from) = rest.or_else(|| next_part.map(<[u8]>::to_vec)) {
            self.uncounted.push(Uncounted { from, ..range });
        }
    }

    /// Returns the page.
    #[must_use]
    pub fn finish(self) -> PrefixListingPage {
        self.page
    }
}

/// Returns the length of the common prefix in `key`, including the delimiter, or `None` if the key is not grouped.
pub(super) fn common_prefix_len(key: &[u8], prefix_len: usize, delimiter: &[u8]) -> Option<usize> {
    if delimiter.is_empty() {
        return None;
    }
    let rest = key.get(prefix_len..)?;
    let at = rest
        .windows(delimiter.len())
        .position(|window| window == delimiter)?;
    Some(prefix_len + at + delimiter.len())
}

#[cfg(test)]
mod tests;
