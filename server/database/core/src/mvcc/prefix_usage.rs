//! Paged scan of all retained versions under a prefix, from which the storage usage is computed.

use kvorum_proto::prefix_range_end;

use super::key_scan::bounds;
use super::range::PAGE_KEYS;
use super::store::MvccStore;
use crate::types::Revision;

/// Retained versions of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyVersions {
    /// The key.
    pub key: Vec<u8>,
    /// False if the key is deleted.
    pub is_live: bool,
    /// Revisions of the versions, deletions included.
    pub revisions: Vec<Revision>,
}

/// Position of a scan.
#[derive(Debug)]
pub struct UsageScan {
    from: Vec<u8>,
    end: Option<Vec<u8>>,
}

impl UsageScan {
    /// Starts a scan of the keys with `prefix`.
    #[must_use]
    pub fn new(prefix: &[u8]) -> Self {
        Self {
            from: prefix.to_vec(),
            end: prefix_range_end(prefix),
        }
    }

    /// Returns the first and the last of the remaining keys.
    #[must_use]
    pub fn extent(&self, store: &MvccStore) -> Option<(Vec<u8>, Vec<u8>)> {
        let mut keys = store
            .index
            .range(bounds(&self.from, self.end.as_deref())?)
            .map(|(key, _)| key.to_vec());
        let first = keys.next()?;
        let last = keys.next_back().unwrap_or_else(|| first.clone());
        Some((first, last))
    }

    /// Returns the next keys in order; `None` at the end.
    pub fn page(&mut self, store: &MvccStore) -> Option<Vec<KeyVersions>> {
        let mut page = Vec::new();
        let mut versions = 0;
        for (key, index) in store.index.range(bounds(&self.from, self.end.as_deref())?) {
            let positions = 0..index.change_count();
            page.push(KeyVersions {
                key: key.to_vec(),
                is_live: index.latest().is_some(),
                revisions: positions
                    .map(|position| index.change_revision(position))
                    .collect(),
            });

            versions += index.change_count();
            if versions >= PAGE_KEYS {
                break;
            }
        }

        self.from = [page.last()?.key.as_slice(), &[0]].concat();
        Some(page)
    }
}
