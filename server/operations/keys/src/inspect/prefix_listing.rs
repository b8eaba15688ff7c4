//! Paginated key listing with common prefixes. Values are read only for the requested page, and truncated.

use bytes::Bytes;
use kvorum_core::auth::AuthInfo;
use kvorum_core::mvcc::prefix_listing::{PrefixEntry, PrefixListingRequest, PrefixScan};
use kvorum_core::{Error, Revision};
use kvorum_member::REPLY_FREE_BYTES;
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
        let required = || self.required(&prefix, end.as_deref());
        let permit = self.handle.begin_read(caller, required)?;
        let store = self.store();

        store.reserve_memory().await?;
        let mut scan = PrefixScan::new(&*store.index()?, request)?.within(self.scope.clone());
        while scan.page(&*store.index()?)? {
            store.reserve_memory().await?;
            tokio::task::yield_now().await;
        }

        let page = scan.finish();
        let revisions: Vec<Revision> = page.entries.iter().filter_map(pair_revision).collect();
        let mut pairs = store.pairs_at(page.revision, &revisions);
        let mut entries = Vec::with_capacity(page.entries.len());
        for entry in page.entries {
            if let PrefixEntry::CommonPrefix { prefix, count } = entry {
                entries.push(KeyListingEntry::CommonPrefix { prefix, count });
                continue;
            }

            store.reserve_memory().await?;
            let pair = pairs.next().expect("each key has a revision")?;
            let full_bytes = pair.value.len();
            entries.push(KeyListingEntry::Key {
                pair: truncate_pair(pair, 0, value_bytes),
                value_bytes: full_bytes,
            });
            yield_after(full_bytes).await;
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
}

/// Lets the thread's other tasks run after a large read, and after many small ones.
pub(crate) async fn yield_after(read_bytes: usize) {
    if read_bytes > REPLY_FREE_BYTES {
        tokio::task::yield_now().await;
    } else {
        tokio::task::coop::consume_budget().await;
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
