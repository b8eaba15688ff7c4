//! Estimates what a compaction would remove, by counting versions and sampling their sizes.

use std::ops::Bound;

use super::range::PAGE_KEYS;
use super::store::MvccStore;
use super::version_sample::VersionSample;

/// Maximum number of sampled versions per compaction. The sample is large because sizes vary widely and determine
/// whether a compaction frees enough space.
const SAMPLES_MAX: usize = 1024;

/// Versions that a compaction would remove.
pub type RemovedVersions = VersionSample<SAMPLES_MAX>;

/// Paged scan that previews one or more compactions.
#[derive(Debug)]
pub struct CompactionPreview {
    /// Each compact revision, with the versions that it would remove.
    compactions: Vec<(i64, RemovedVersions)>,
    /// First key of the next page; `None` at the end.
    from: Option<Vec<u8>>,
}

impl CompactionPreview {
    /// Starts a preview of a compaction at each of these revisions.
    #[must_use]
    pub fn new(revisions: &[i64]) -> Self {
        let compactions = revisions.iter();
        Self {
            compactions: compactions
                .map(|at| (*at, RemovedVersions::default()))
                .collect(),
            from: Some(Vec::new()),
        }
    }

    /// Visits up to `PAGE_KEYS` keys. Returns `true` if more remain.
    pub fn page(&mut self, store: &MvccStore) -> bool {
        let Some(from) = self.from.take() else {
            return false;
        };

        let keys = (Bound::Included(&from[..]), Bound::Unbounded);
        for (visited, (key, index)) in store.index.range(keys).enumerate() {
            if visited == PAGE_KEYS {
                self.from = Some(key.to_vec());
                return true;
            }
            for (at, removed) in &mut self.compactions {
                removed.add(index, index.unneeded_changes(*at));
            }
        }

        false
    }

    /// Returns the versions that each compaction would remove.
    #[must_use]
    pub fn finish(self) -> Vec<RemovedVersions> {
        let compactions = self.compactions.into_iter();
        compactions.map(|(_, removed)| removed).collect()
    }
}
