//! Paged scan of all retained versions under a prefix, from which the storage usage is computed.

use kvorum_proto::prefix_range_end;

use super::key_scan::{PAGE_KEY_BYTES, bounds};
use super::range::PAGE_KEYS;
use super::store::MvccStore;
use crate::types::Revision;

/// Retained versions of one key. If they do not fit into a page, the next page starts with the same key.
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
    /// Number of versions of the key `from` that earlier pages had.
    visited_versions: usize,
    end: Option<Vec<u8>>,
}

impl UsageScan {
    /// Starts a scan of the keys with `prefix`.
    #[must_use]
    pub fn new(prefix: &[u8]) -> Self {
        Self {
            from: prefix.to_vec(),
            visited_versions: 0,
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
        let (mut versions, mut key_bytes) = (0, 0);
        let visited_versions = std::mem::take(&mut self.visited_versions);

        for (key, index) in store.index.range(bounds(&self.from, self.end.as_deref())?) {
            let key = key.to_vec();
            let start = if key == self.from {
                visited_versions
            } else {
                0
            };
            let end = index.change_count().min(start + PAGE_KEYS);
            let positions = start..end;
            versions += positions.len();
            key_bytes += key.len();

            page.push(KeyVersions {
                key,
                is_live: index.latest().is_some(),
                revisions: positions
                    .map(|position| index.change_revision(position))
                    .collect(),
            });
            if end < index.change_count() {
                self.visited_versions = end;
            }
            if versions >= PAGE_KEYS || key_bytes >= PAGE_KEY_BYTES {
                break;
            }
        }

        self.from.clone_from(&page.last()?.key);
        if self.visited_versions == 0 {
            self.from.push(0);
        }
        Some(page)
    }
}
