//! Key listing for the console: pages of common prefixes and keys, with values read only for the page and cut to a
//! limit.

use bytes::Bytes;
use kvorum_core::auth::{AuthInfo, required_permissions};
use kvorum_core::backend::BackendError;
use kvorum_core::mvcc::ReadError;
use kvorum_core::mvcc::prefix_listing::{
    PrefixEntry, PrefixListingPage, PrefixListingRequest, PrefixScan,
};
use kvorum_core::{Error, Revision};
use kvorum_proto::mvccpb::KeyValue;
use kvorum_proto::prefix_range_end;
use prost::Message;

use crate::handle::MemberHandle;

/// Key-value pairs read at once: each may be large, and only the start of its value is kept.
pub(crate) const PAIRS: usize = 16;

/// Entry of a listing.
#[derive(Clone, Debug, PartialEq)]
pub enum KeyListingEntry {
    /// Keys grouped at the delimiter.
    CommonPrefix {
        /// Common prefix, including the delimiter.
        prefix: Vec<u8>,
        /// Number of counted keys.
        count: u64,
        /// Counting stopped before the end of the group.
        count_capped: bool,
    },
    /// Key outside of any group.
    Key {
        /// Key-value pair with its value cut to the requested size.
        pair: KeyValue,
        /// Size of the complete value, bytes.
        value_bytes: usize,
    },
}

/// Page of a listing.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyListing {
    /// Revision of the listing.
    pub revision: i64,
    /// Newest revision at the start of the request.
    pub current_revision: i64,
    /// Keys counted under the prefix, including those in groups.
    pub count: u64,
    /// Counting stopped before the end of the prefix.
    pub count_capped: bool,
    /// Entries in key order. There may be fewer than the limit, or none, even if `next` is set.
    pub lines: Vec<KeyListingEntry>,
    /// Start of the next page; `None` on the last one.
    pub next: Option<Vec<u8>>,
}

impl MemberHandle {
    /// Returns one page of the keys under a prefix, as applied by this member: groups are counted up to a limit, and
    /// values are cut to `value_bytes`. Needs no quorum, so that the console works without one.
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
        let needs = || required_permissions::prefix_listing(&prefix, end.as_deref());
        let pass = self.begin_read(caller, needs)?;
        let mut children = PrefixScan::new(&self.shared.store.read(), request)?;
        while children.page(&self.shared.store.read())? {
            tokio::task::yield_now().await;
        }

        let page = children.finish();
        let mut lines = Vec::with_capacity(page.entries.len());
        for some in page.entries.chunks(PAIRS) {
            self.add_lines(&page, some, value_bytes, &mut lines)?;
            tokio::task::yield_now().await;
        }

        self.finish_read(caller, pass, needs)?;
        Ok(KeyListing {
            revision: page.revision,
            current_revision: page.current,
            count: page.count,
            count_capped: page.count_capped,
            lines,
            next: page.next,
        })
    }

    fn add_lines(
        &self,
        page: &PrefixListingPage,
        some: &[PrefixEntry],
        value_bytes: usize,
        lines: &mut Vec<KeyListingEntry>,
    ) -> Result<(), Error> {
        let wanted: Vec<Revision> = some.iter().filter_map(pair_of).collect();
        let mut pairs = self.pairs_at(page.revision, &wanted)?.into_iter();
        for child in some {
            match child {
                PrefixEntry::CommonPrefix {
                    prefix,
                    count,
                    count_capped,
                } => lines.push(KeyListingEntry::CommonPrefix {
                    prefix: prefix.clone(),
                    count: *count,
                    count_capped: *count_capped,
                }),
                PrefixEntry::Key { .. } => {
                    let kv = pairs.next().ok_or_else(|| self.lost(page.revision))?;
                    lines.push(self.key_line(kv, value_bytes)?);
                }
            }
        }

        Ok(())
    }

    fn key_line(&self, kv: Bytes, value_bytes: usize) -> Result<KeyListingEntry, Error> {
        let pair = self.decode_pair(kv)?;
        let whole = pair.value.len();
        Ok(KeyListingEntry::Key {
            pair: cut_pair(pair, 0, value_bytes),
            value_bytes: whole,
        })
    }

    /// Decodes a stored key-value pair.
    pub(crate) fn decode_pair(&self, kv: Bytes) -> Result<KeyValue, Error> {
        KeyValue::decode(kv).map_err(|e| {
            self.storage_failed(BackendError::corrupt(format!(
                "a stored pair does not decode: {e}"
            )))
        })
    }

    /// Returns the encoded key-value pairs of a read at revision `at`, from memory or else from disk without locking
    /// the store.
    pub(crate) fn pairs_at(&self, at: i64, wanted: &[Revision]) -> Result<Vec<Bytes>, Error> {
        let found: Vec<Option<Bytes>> = {
            let store = self.shared.store.read();
            wanted.iter().map(|r| store.recent_kv(*r)).collect()
        };
        let missing: Vec<Revision> = wanted
            .iter()
            .zip(&found)
            .filter_map(|(revision, kv)| kv.is_none().then_some(*revision))
            .collect();

        let records: std::sync::Arc<dyn kvorum_core::backend::RecordReader> =
            self.shared.state.clone();
        let stored = match missing.as_slice() {
            [] => Vec::new(),
            some => records.get_many(some).map_err(|e| self.storage_failed(e))?,
        };
        let mut stored = stored.into_iter();

        found
            .into_iter()
            .map(|kv| match kv {
                Some(kv) => Ok(kv),
                None => match stored.next().flatten() {
                    Some(record) => Ok(record.kv),
                    None => Err(self.lost(at)),
                },
            })
            .collect()
    }

    /// Returns the error for a missing record.
    fn lost(&self, at: i64) -> Error {
        let missing = Err(ReadError::Rejected(Error::Compacted));
        self.check_missing_record::<Error>(at, missing)
            .unwrap_or_else(|e| e)
    }
}

/// Returns the pair with at most `len` bytes of its value from `start` on. They are copied, as a slice would keep the
/// whole value in memory.
pub(crate) fn cut_pair(mut pair: KeyValue, start: usize, len: usize) -> KeyValue {
    let rest = pair.value.get(start..).unwrap_or_default();
    let part = Bytes::copy_from_slice(rest.get(..len).unwrap_or(rest));
    pair.key = Bytes::copy_from_slice(&pair.key);
    pair.value = part;
    pair
}

/// Returns the revision of an entry's key-value pair.
fn pair_of(child: &PrefixEntry) -> Option<Revision> {
    match child {
        PrefixEntry::Key { revision, .. } => Some(*revision),
        PrefixEntry::CommonPrefix { .. } => None,
    }
}
