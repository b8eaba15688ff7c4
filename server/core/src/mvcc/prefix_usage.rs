//! Storage usage under a prefix, by folder. Keys and retained versions are counted; sizes are estimated from a sample.

use kvorum_proto::prefix_range_end;

use super::key_index::KeyIndex;
use super::key_scan::bounds;
use super::prefix_listing::common_prefix_len;
use super::range::PAGE_KEYS;
use super::store::MvccStore;
use super::version_sample::VersionSample;

/// Maximum number of folders. Beyond it, those with the fewest versions are omitted.
const FOLDERS_MAX: usize = 1000;
/// Maximum number of sampled versions per folder.
const SAMPLES_MAX: usize = 128;

/// Keys with a common prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FolderUsage {
    /// Common prefix with its delimiter; `None` for keys directly under the scanned prefix.
    pub prefix: Option<Vec<u8>>,
    /// Number of live keys.
    pub keys: u64,
    /// Retained versions, deletions included.
    pub versions: VersionSample<SAMPLES_MAX>,
}

impl FolderUsage {
    fn add(&mut self, index: &KeyIndex) {
        self.versions.add(index, index.change_count());
        self.keys += u64::from(index.latest().is_some());
    }
}

/// Paged scan that computes the usage of each folder.
#[derive(Debug)]
pub struct UsageScan {
    prefix_len: usize,
    delimiter: Vec<u8>,
    end: Option<Vec<u8>>,
    from: Option<Vec<u8>>,
    /// Keys directly under the scanned prefix.
    direct: FolderUsage,
    folders: Vec<FolderUsage>,
}

impl UsageScan {
    /// Starts a scan of the keys with `prefix`.
    #[must_use]
    pub fn new(prefix: &[u8], delimiter: &[u8]) -> Self {
        Self {
            prefix_len: prefix.len(),
            delimiter: delimiter.to_vec(),
            end: prefix_range_end(prefix),
            from: Some(prefix.to_vec()),
            direct: FolderUsage::default(),
            folders: Vec::new(),
        }
    }

    /// Visits up to `PAGE_KEYS` keys. Returns `true` if more remain.
    pub fn page(&mut self, store: &MvccStore) -> bool {
        let Some(from) = self.from.take() else {
            return false;
        };
        let Some(bounds) = bounds(&from, self.end.as_deref()) else {
            return false;
        };

        for (visited, (key, index)) in store.index.range::<[u8], _>(bounds).enumerate() {
            if visited == PAGE_KEYS {
                self.from = Some(key.to_vec());
                return true;
            }

            let len = common_prefix_len(key, self.prefix_len, &self.delimiter);
            let folder = match len.and_then(|len| key.get(..len)) {
                Some(prefix) => self.folder(prefix),
                None => &mut self.direct,
            };
            folder.add(index);
        }

        false
    }

    /// Returns the folder of the visited key, which is the last one or a new one.
    fn folder(&mut self, prefix: &[u8]) -> &mut FolderUsage {
        let is_last = |last: &FolderUsage| last.prefix.as_deref() == Some(prefix);
        if !self.folders.last().is_some_and(is_last) {
            if self.folders.len() >= 2 * FOLDERS_MAX {
                self.keep_largest();
            }
            self.folders.push(FolderUsage {
                prefix: Some(prefix.to_vec()),
                ..FolderUsage::default()
            });
        }

        let last = self.folders.len() - 1;
        &mut self.folders[last]
    }

    fn keep_largest(&mut self) {
        self.folders
            .sort_by_key(|folder| std::cmp::Reverse(folder.versions.count));
        self.folders.truncate(FOLDERS_MAX);
    }

    /// Returns the folders with the most versions, followed by an entry for the keys outside any folder.
    #[must_use]
    pub fn finish(mut self) -> Vec<FolderUsage> {
        self.keep_largest();
        if self.direct.versions.count > 0 {
            self.folders.push(self.direct);
        }
        self.folders
    }
}
