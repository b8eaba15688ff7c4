//! Paged scan of the keys that differ between two revisions, with which a sum over the live keys is kept up to date.

use std::ops::Bound;

use super::range::PAGE_KEYS;
use super::store::MvccStore;
use crate::types::Revision;

/// Total length of the keys at which a page ends, in bytes.
const PAGE_KEY_BYTES: usize = 256 * 1024;

/// Key whose visible record differs between two revisions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LiveDiff {
    /// The key.
    pub key: Vec<u8>,
    /// Its record at the earlier revision; `None` if it did not exist.
    pub before: Option<Revision>,
    /// Its record at the later revision; `None` if it did not exist.
    pub after: Option<Revision>,
}

impl MvccStore {
    /// Returns one page of the keys that differ between the revisions `before` and `after`, from the key `from` on, and the
    /// start of the next page. Nothing exists at revision 0. The caller checks that neither revision is compacted.
    #[must_use]
    pub fn live_diff(
        &self,
        from: &[u8],
        before: i64,
        after: i64,
    ) -> (Vec<LiveDiff>, Option<Vec<u8>>) {
        let mut page = Vec::new();
        let mut key_bytes = 0;

        let entries = self.index.range((Bound::Included(from), Bound::Unbounded));
        for (visited, (key, index)) in entries.enumerate() {
            if visited == PAGE_KEYS || key_bytes >= PAGE_KEY_BYTES {
                return (page, Some(key.to_vec()));
            }

            let (before, after) = (index.revision_at(before), index.revision_at(after));
            if before != after {
                key_bytes += key.len();
                let key = key.to_vec();
                page.push(LiveDiff { key, before, after });
            }
        }
        (page, None)
    }
}
