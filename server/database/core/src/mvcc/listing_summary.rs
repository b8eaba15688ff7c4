//! Summary of a prefix listing: the number of entries, and evenly spaced entries (*marks*) from which a client can
//! reach any position with a short skip.

use super::interval_set::IntervalSet;
use super::key_scan::{KeyScan, LiveKey, PAGE_KEY_BYTES, ScanStep, cursor_between};
use super::prefix_listing::common_prefix_len;
use super::store::MvccStore;
use crate::error::Error;

/// Maximum number of marks, the evenly spaced entries of a [`ListingSummary`]. It must be even, because every second
/// mark is dropped when there are too many, or when they are longer than a page together.
pub const MARKS_MAX: usize = 256;
/// Number of keys in a group that are visited individually before the rest is skipped.
const GROUP_KEYS: usize = 32;

/// Summary of a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListingSummary {
    /// Revision at which the keys were read.
    pub revision: i64,
    /// Latest revision at the start of the read.
    pub current: i64,
    /// Number of entries: keys without a common prefix, and common prefixes.
    pub entries: u64,
    /// Number of keys with a lease, excluding keys in groups.
    pub leased: u64,
    /// First entry.
    pub first: Option<Vec<u8>>,
    /// Last entry.
    pub last: Option<Vec<u8>>,
    /// Cursors of the entries at the positions 0, `distance`, 2 × `distance` and so on.
    pub marks: Vec<Vec<u8>>,
    /// Number of entries from one mark to the next.
    pub distance: u64,
}

/// Paged scan that builds a [`ListingSummary`].
#[derive(Debug)]
pub struct SummaryScan {
    scan: KeyScan,
    prefix_len: usize,
    delimiter: Vec<u8>,
    /// Common prefix of the last entry, and the number of its keys visited so far.
    group: Option<(Vec<u8>, usize)>,
    summary: ListingSummary,
}

impl SummaryScan {
    /// Starts the summary of the listing of `prefix` with this delimiter; an empty delimiter disables grouping.
    ///
    /// # Errors
    /// Returns an error if the revision is compacted or in the future.
    pub fn new(
        store: &MvccStore,
        prefix: &[u8],
        delimiter: &[u8],
        revision: i64,
    ) -> Result<Self, Error> {
        let scan = KeyScan::new(store, prefix, &[], revision)?;
        let summary = ListingSummary {
            revision: scan.revision(),
            current: scan.current(),
            distance: 1,
            ..ListingSummary::default()
        };

        Ok(Self {
            scan,
            prefix_len: prefix.len(),
            delimiter: delimiter.to_vec(),
            group: None,
            summary,
        })
    }

    /// Leaves out the keys outside `scope`.
    #[must_use]
    pub fn within(self, scope: IntervalSet) -> Self {
        let scan = self.scan.within(scope);
        Self { scan, ..self }
    }

    /// Visits up to `PAGE_KEYS` keys. Returns `true` if more remain.
    ///
    /// # Errors
    /// Returns `Compacted` if the revision was compacted since the start.
    pub fn page(&mut self, store: &MvccStore) -> Result<bool, Error> {
        let summary = &mut self.summary;
        let group = &mut self.group;
        self.scan.page(store, |live| {
            if let Some((prefix, visited)) = group
                && live.key.starts_with(prefix)
            {
                *visited += 1;
                return if *visited > GROUP_KEYS {
                    ScanStep::SkipPrefix(prefix.len())
                } else {
                    ScanStep::NextKey
                };
            }

            let prefix_len = common_prefix_len(live.key, self.prefix_len, &self.delimiter);
            let entry = prefix_len.and_then(|len| live.key.get(..len));
            *group = entry.map(|prefix| (prefix.to_vec(), 1));
            summary.add(&live.key[..self.prefix_len], entry, live);
            ScanStep::NextKey
        })
    }

    /// Returns the summary.
    #[must_use]
    pub fn finish(self) -> ListingSummary {
        self.summary
    }
}

impl ListingSummary {
    /// Adds the next entry under the prefix `listed`, a group with a common prefix or a single key.
    fn add(&mut self, listed: &[u8], prefix: Option<&[u8]>, live: LiveKey<'_>) {
        let entry = prefix.unwrap_or(live.key);
        self.leased += u64::from(prefix.is_none() && live.lease != 0);
        if self.entries == 0 {
            self.first = Some(entry.to_vec());
        }

        if self.entries.is_multiple_of(self.distance) {
            self.thin_marks();
            let previous = self.last.as_deref().unwrap_or(listed);
            self.marks.push(cursor_between(previous, entry));
        }

        self.last = Some(entry.to_vec());
        self.entries += 1;
    }

    /// Drops every second mark if there is no space for another.
    fn thin_marks(&mut self) {
        let bytes: usize = self.marks.iter().map(Vec::len).sum();
        let is_full = self.marks.len() == MARKS_MAX || bytes >= PAGE_KEY_BYTES;

        // Only after an even number of marks is the next position a multiple of the doubled distance.
        if is_full && self.marks.len().is_multiple_of(2) {
            let mut is_kept = false;
            self.marks.retain(|_| {
                is_kept = !is_kept;
                is_kept
            });
            self.distance *= 2;
        }
    }
}
