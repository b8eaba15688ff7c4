//! Paginated key listing with common prefixes. Values are read only for the requested page, and truncated.

use bytes::Bytes;
use kvorum_core::auth::{AuthInfo, required_permissions};
use kvorum_core::mvcc::prefix_listing::{
    PrefixEntry, PrefixListingPage, PrefixListingRequest, PrefixScan,
};
use kvorum_core::{Error, Revision};
use kvorum_member::StoreReader;
use kvorum_proto::mvccpb::KeyValue;
use kvorum_proto::prefix_range_end;

use super::Inspector;

/// Entry of a listing.
#[derive(Clone, Debug, PartialEq)]
pub enum KeyListingEntry {
    /// Keys grouped at the delimiter.
    CommonPrefix {
        /// Common prefix, including the delimiter.
        prefix: Vec<u8>,
        /// Number of keys in the group.
        count: u64,
    },
    /// Key outside of any group.
    Key {
        /// Key-value pair with its value truncated to the requested size.
        pair: KeyValue,
        /// Size of the full value, in bytes.
        value_bytes: usize,
    },
}

/// Page of a listing.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyListing {
    /// Revision of the listing.
    pub revision: i64,
    /// Latest revision at the start of the request.
    pub current_revision: i64,
    /// Number of keys under the prefix, including those in groups.
    pub count: u64,
    /// Entries in key order. There may be fewer than the limit, or none, even if `next` is set.
    pub entries: Vec<KeyListingEntry>,
    /// Start of the next page; `None` on the last one.
    pub next: Option<Vec<u8>>,
}

impl Inspector {
    /// Returns one page of the keys under a prefix from this member's applied state, so it needs no quorum. Values are
    /// truncated to `value_bytes`.
    ///
    /// # Errors
    /// Returns an error if the caller may not read the whole prefix, the revision is compacted or in the future, or
    /// the state store has failed.
    pub async fn list_prefix(
        &self,
        caller: &AuthInfo,
        request: PrefixListingRequest,
        value_bytes: usize,
    ) -> Result<KeyListing, Error> {
        let prefix = request.prefix.clone();
        let end = prefix_range_end(&request.prefix);
        let required = || required_permissions::prefix_listing(&prefix, end.as_deref());
        let permit = self.handle.begin_read(caller, required)?;
        let mut scan = PrefixScan::new(&self.store().index(), request)?;
        while scan.page(&self.store().index())? {
            tokio::task::yield_now().await;
        }

        let page = scan.finish();
        let mut entries = Vec::with_capacity(page.entries.len());
        for batch in page.entries.chunks(StoreReader::READ_BATCH) {
            self.add_entries(&page, batch, value_bytes, &mut entries)?;
            tokio::task::yield_now().await;
        }

        self.handle.finish_read(caller, permit, required)?;
        Ok(KeyListing {
            revision: page.revision,
            current_revision: page.current,
            count: page.count,
            entries,
            next: page.next,
        })
    }

    fn add_entries(
        &self,
        page: &PrefixListingPage,
        batch: &[PrefixEntry],
        value_bytes: usize,
        entries: &mut Vec<KeyListingEntry>,
    ) -> Result<(), Error> {
        let revisions: Vec<Revision> = batch.iter().filter_map(pair_revision).collect();
        let mut pairs = self
            .store()
            .pairs_at(page.revision, &revisions)?
            .into_iter();
        for entry in batch {
            match entry {
                PrefixEntry::CommonPrefix { prefix, count } => {
                    entries.push(KeyListingEntry::CommonPrefix {
                        prefix: prefix.clone(),
                        count: *count,
                    })
                }
                PrefixEntry::Key { .. } => {
                    let kv = pairs
                        .next()
                        .ok_or_else(|| self.store().missing_record(page.revision))?;
                    entries.push(self.key_entry(kv, value_bytes)?);
                }
            }
        }

        Ok(())
    }

    fn key_entry(&self, kv: Bytes, value_bytes: usize) -> Result<KeyListingEntry, Error> {
        let pair = self.store().decode_pair(kv)?;
        let full_bytes = pair.value.len();
        Ok(KeyListingEntry::Key {
            pair: truncate_pair(pair, 0, value_bytes),
            value_bytes: full_bytes,
        })
    }
}

/// Reduces the value to at most `len` bytes from `start`. The bytes are copied, because a slice would keep the whole
/// value in memory.
pub(crate) fn truncate_pair(mut pair: KeyValue, start: usize, len: usize) -> KeyValue {
    let rest = pair.value.get(start..).unwrap_or_default();
    let part = Bytes::copy_from_slice(rest.get(..len).unwrap_or(rest));
    pair.key = Bytes::copy_from_slice(&pair.key);
    pair.value = part;
    pair
}

/// Returns the revision of an entry's key-value pair.
fn pair_revision(entry: &PrefixEntry) -> Option<Revision> {
    match entry {
        PrefixEntry::Key { revision, .. } => Some(*revision),
        PrefixEntry::CommonPrefix { .. } => None,
    }
}
