//! Exact storage usage by prefix, and the largest keys.

use kvorum_admin_api::{ByteString, PrefixUsage, StorageUsage};
use kvorum_core::mvcc::logical_size::RECORD_BYTES;
use kvorum_core::mvcc::prefix_usage::UsageScan;
use kvorum_core::{Error, Revision};
use kvorum_proto::common_folder;

use super::Inspector;

/// Maximum number of folders, and of keys, in the response.
const FOLDERS_MAX: usize = 100;
const KEYS_MAX: usize = 10;

/// Usage of a key or a folder.
#[derive(Debug, Default)]
struct Tally {
    name: Vec<u8>,
    keys: u64,
    versions: u64,
    bytes: u64,
}

impl Tally {
    fn named(name: &[u8]) -> Self {
        Self {
            name: name.to_vec(),
            ..Self::default()
        }
    }

    fn add(&mut self, other: &Self) {
        self.keys += other.keys;
        self.versions += other.versions;
        self.bytes += other.bytes;
    }

    /// Inserts this into a list of at most `max` entries, largest first.
    fn rank(&self, largest: &mut Vec<PrefixUsage>, max: usize, is_direct: bool) {
        let position = largest.partition_point(|other| other.bytes >= self.bytes);
        if self.bytes == 0 || position >= max {
            return;
        }

        let usage = PrefixUsage {
            prefix: ByteString::new(&self.name),
            is_direct,
            keys: self.keys,
            versions: self.versions,
            bytes: self.bytes,
        };
        largest.insert(position, usage);
        largest.truncate(max);
    }
}

impl Inspector {
    /// Measures the folders and keys under a prefix. Levels with a single folder, such as `/registry/`, are skipped.
    ///
    /// Reads every record under the prefix, and blocks the thread meanwhile. Writers wait for at most one page of keys.
    pub fn prefix_usage(&self, prefix: &[u8]) -> Result<StorageUsage, Error> {
        let store = self.store();
        let (first, last) = UsageScan::new(prefix)
            .extent(&store.index())
            .unwrap_or_default();
        let parent = std::cmp::max_by_key(prefix, common_folder(&first, &last), |name| name.len());

        let mut scan = UsageScan::new(parent);
        let mut usage = StorageUsage::default();
        let mut direct = Tally::named(parent);
        let mut folder = Tally::default();
        for page in std::iter::from_fn(|| scan.page(&store.index())) {
            let revisions: Vec<Revision> = page
                .iter()
                .flat_map(|key| &key.revisions)
                .copied()
                .collect();
            let mut sizes = self.store().record_sizes(&revisions)?.into_iter();
            for versions in page {
                let sizes = sizes.by_ref().take(versions.revisions.len()).flatten();
                let key = Tally {
                    name: versions.key,
                    keys: versions.is_live.into(),
                    versions: versions.revisions.len() as u64,
                    bytes: sizes.map(|size| size + RECORD_BYTES).sum(),
                };
                usage.bytes += key.bytes;
                key.rank(&mut usage.largest_keys, KEYS_MAX, false);

                let Some(end) = key.name[parent.len()..]
                    .iter()
                    .position(|byte| *byte == b'/')
                else {
                    direct.add(&key);
                    continue;
                };
                // Keys are sorted, so a folder is complete when the next one starts.
                let name = &key.name[..=parent.len() + end];
                if folder.name != name {
                    folder.rank(&mut usage.folders, FOLDERS_MAX, false);
                    folder = Tally::named(name);
                }
                folder.add(&key);
            }
        }

        folder.rank(&mut usage.folders, FOLDERS_MAX, false);
        direct.rank(&mut usage.folders, FOLDERS_MAX, true);
        Ok(usage)
    }

    /// Returns the mean size of the sampled records in bytes.
    pub(crate) fn mean_bytes(&self, samples: &[Revision]) -> Result<u64, Error> {
        let sizes: Vec<u64> = self
            .store()
            .record_sizes(samples)?
            .into_iter()
            .flatten()
            .collect();
        Ok(sizes.iter().sum::<u64>() / sizes.len().max(1) as u64)
    }
}
