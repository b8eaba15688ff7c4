//! Listing of a prefix as common prefixes and keys, for browsing. The cost depends on the page, not on the number of
//! keys below the prefix.
//!
//! The scan skips the rest of a common prefix once it has counted enough keys, and continues from a cursor, so that
//! each page visits at most `PAGE_KEYS` keys under the lock. Deleted keys that are not compacted yet cost a visit
//! without a result; a page that encounters too many of them ends early and returns a cursor.

use kvorum_proto::prefix_range_end;

use super::key_scan::{bounds, readable_revision};
use super::range::PAGE_KEYS;
use super::store::MvccStore;
use crate::error::Error;
use crate::types::Revision;

/// Maximum number of keys counted per common prefix.
pub const COMMON_PREFIX_COUNT_MAX: u64 = 1000;
/// Maximum number of keys visited to count the keys below the prefix.
pub const COUNTED_KEYS_MAX: usize = 10_000;

/// Number of keys visited in each skipped group.
const SKIPPED_ENTRY_KEYS: usize = 2;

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
        /// Number of counted keys with this prefix.
        count: u64,
        /// True if there may be more keys than counted.
        is_count_capped: bool,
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
    /// Number of counted keys below the prefix, including those in groups.
    pub count: u64,
    /// True if there may be more keys than counted.
    pub is_count_capped: bool,
    /// Entries in key order. May be fewer than the limit, even none, although `next` is set.
    pub entries: Vec<PrefixEntry>,
    /// Start of the next page; `None` after the last one.
    pub next: Option<Vec<u8>>,
}

/// Listing in progress.
#[derive(Debug)]
pub struct PrefixScan {
    request: PrefixListingRequest,
    end: Option<Vec<u8>>,
    page: PrefixListingPage,
    /// Key from which the scan continues; `None` once the page is complete.
    scan_from: Option<Vec<u8>>,
    /// Number of keys that the scan may still visit.
    scan_budget: usize,
    /// Number of entries still to skip. Until it is 0, the page holds at most the entry being skipped.
    to_skip: usize,
    /// Key from which counting continues; `None` once it is complete.
    count_from: Option<Vec<u8>>,
    /// Number of keys that counting may still visit.
    count_budget: usize,
}

/// Result of visiting a live key.
enum VisitResult {
    /// The key was added to an entry.
    Added,
    /// The common prefix has enough counted keys; its remaining keys can be skipped.
    PrefixDone,
    /// The page is full; the key belongs to the next one.
    PageFull,
}

impl PrefixScan {
    /// Starts a listing at a fixed revision.
    ///
    /// # Errors
    /// Returns an error if the revision is compacted or in the future.
    pub fn new(store: &MvccStore, request: PrefixListingRequest) -> Result<Self, Error> {
        let current = store.current();
        let at = readable_revision(store, request.revision)?;

        // The number of current keys is known without counting.
        let total = (request.prefix.is_empty() && at == current).then(|| store.key_count());
        let entries_max = request.limit.max(1).saturating_add(1);
        let skip_budget = request.skip.saturating_mul(SKIPPED_ENTRY_KEYS);
        let prefix_keys_max = usize::try_from(COMMON_PREFIX_COUNT_MAX).unwrap_or(usize::MAX);

        Ok(Self {
            end: prefix_range_end(&request.prefix),
            page: PrefixListingPage {
                revision: at,
                current,
                count: total.unwrap_or_default(),
                is_count_capped: false,
                entries: Vec::new(),
                next: None,
            },
            scan_from: Some(request.from.clone().max(request.prefix.clone())),
            scan_budget: entries_max
                .saturating_mul(prefix_keys_max.saturating_add(1))
                .saturating_add(skip_budget),
            to_skip: request.skip,
            count_from: total.is_none().then(|| request.prefix.clone()),
            count_budget: COUNTED_KEYS_MAX,
            request,
        })
    }

    /// Visits up to `PAGE_KEYS` keys. Returns `true` if more remain.
    ///
    /// # Errors
    /// Returns `Compacted` if the revision was compacted since the start.
    pub fn page(&mut self, store: &MvccStore) -> Result<bool, Error> {
        if self.page.revision < store.compacted() {
            return Err(Error::Compacted);
        }

        let mut lock_budget = PAGE_KEYS;
        while let Some(from) = self.scan_from.take() {
            self.scan(store, &from, &mut lock_budget);
            if lock_budget == 0 {
                return Ok(true);
            }
        }

        if let Some(from) = self.count_from.take() {
            self.count(store, &from, &mut lock_budget);
        }
        Ok(self.count_from.is_some())
    }

    /// Collects entries from `from` on, until keys can be skipped or `lock_budget` is used up.
    fn scan(&mut self, store: &MvccStore, from: &[u8], lock_budget: &mut usize) {
        let Some(bounds) = bounds(from, self.end.as_deref()) else {
            return;
        };
        for (key, index) in store.index.range::<[u8], _>(bounds) {
            if *lock_budget == 0 {
                self.scan_from = Some(key.to_vec());
                return;
            }

            *lock_budget -= 1;
            if self.scan_budget == 0 {
                self.end_early(key);
                return;
            }

            self.scan_budget -= 1;
            let Some(revision) = index.revision_at(self.page.revision) else {
                continue;
            };

            match self.visit(key, revision) {
                VisitResult::Added => {}
                VisitResult::PrefixDone => {
                    self.scan_from = self.next_scan_key(key);
                    return;
                }
                VisitResult::PageFull => {
                    self.page.next = Some(key.to_vec());
                    return;
                }
            }
        }
    }

    /// Adds the next live key.
    fn visit(&mut self, key: &[u8], revision: Revision) -> VisitResult {
        let is_skipping = self.to_skip > 0;
        if let Some((count, is_count_capped)) = self.last_common_prefix(key) {
            if *count == COMMON_PREFIX_COUNT_MAX || is_skipping {
                *is_count_capped = true;
                return VisitResult::PrefixDone;
            }
            *count += 1;
            return VisitResult::Added;
        }

        if is_skipping && self.page.entries.pop().is_some() {
            self.to_skip -= 1;
        }

        if self.page.entries.len() >= self.request.limit.max(1) {
            return VisitResult::PageFull;
        }

        let prefix_len = common_prefix_len(key, self.request.prefix.len(), &self.request.delimiter);
        self.page
            .entries
            .push(match prefix_len.and_then(|end| key.get(..end)) {
                Some(prefix) => PrefixEntry::CommonPrefix {
                    prefix: prefix.to_vec(),
                    count: 1,
                    is_count_capped: false,
                },
                None => PrefixEntry::Key {
                    key: key.to_vec(),
                    revision,
                },
            });
        VisitResult::Added
    }

    /// Returns the count of the last entry, if that is a common prefix of `key`.
    fn last_common_prefix(&mut self, key: &[u8]) -> Option<(&mut u64, &mut bool)> {
        match self.page.entries.last_mut() {
            Some(PrefixEntry::CommonPrefix {
                prefix,
                count,
                is_count_capped,
            }) if key.starts_with(prefix) => Some((count, is_count_capped)),
            _ => None,
        }
    }

    /// Returns where the scan continues after `key`, skipping the common prefix in the last entry.
    fn next_scan_key(&self, key: &[u8]) -> Option<Vec<u8>> {
        match self.page.entries.last() {
            Some(PrefixEntry::CommonPrefix { prefix, .. }) if key.starts_with(prefix) => {
                prefix_range_end(prefix)
            }
            _ => Some(key.to_vec()),
        }
    }

    /// Ends the page before the limit, after too many visited keys.
    fn end_early(&mut self, key: &[u8]) {
        if let Some((_, is_count_capped)) = self.last_common_prefix(key) {
            *is_count_capped = true;
        }
        self.page.next = self.next_scan_key(key);
    }

    /// Counts keys below the prefix from `from` on, until `lock_budget` is used up.
    fn count(&mut self, store: &MvccStore, from: &[u8], lock_budget: &mut usize) {
        let Some(bounds) = bounds(from, self.end.as_deref()) else {
            return;
        };
        for (key, index) in store.index.range::<[u8], _>(bounds) {
            if self.count_budget == 0 {
                self.page.is_count_capped = true;
                return;
            }
            if *lock_budget == 0 {
                self.count_from = Some(key.to_vec());
                return;
            }

            *lock_budget -= 1;
            self.count_budget -= 1;
            self.page.count += u64::from(index.revision_at(self.page.revision).is_some());
        }
    }

    /// Returns the page.
    #[must_use]
    pub fn finish(mut self) -> PrefixListingPage {
        if self.to_skip > 0 {
            self.page.entries.clear();
        }

        if self.page.is_count_capped {
            // Both counts are lower bounds.
            let listed = self.page.entries.iter().map(|entry| match entry {
                PrefixEntry::CommonPrefix { count, .. } => *count,
                PrefixEntry::Key { .. } => 1,
            });
            self.page.count = self.page.count.max(listed.sum());
        }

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
