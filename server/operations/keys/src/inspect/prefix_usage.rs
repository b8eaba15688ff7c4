//! Exact storage usage by prefix, and the largest keys.

use kvorum_admin_api::{PrefixUsage, StorageUsage};
use kvorum_core::mvcc::logical_size::RECORD_BYTES;
use kvorum_core::mvcc::prefix_usage::UsageScan;
use kvorum_core::{Error, Revision};
use kvorum_proto::common_folder;

use super::Inspector;
use crate::text::shortened;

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
            prefix: shortened(&self.name),
            is_direct,
            keys: self.keys,
            versions: self.versions,
            bytes: self.bytes,
        };
        largest.insert(position, usage);
        largest.truncate(max);
    }
}

/// Adds up the keys below a folder, in key order.
struct Totals {
    usage: StorageUsage,
    /// The keys that are in no subfolder. Its name is that of the folder.
    direct: Tally,
    /// The subfolder of the last key.
    folder: Tally,
}

impl Totals {
    fn add(&mut self, key: &Tally) {
        self.usage.bytes += key.bytes;
        key.rank(&mut self.usage.largest_keys, KEYS_MAX, false);

        let parent_bytes = self.direct.name.len();
        let mut rest = key.name.iter().skip(parent_bytes);
        let Some(end) = rest.position(|byte| *byte == b'/') else {
            self.direct.add(key);
            return;
        };

        // Keys are sorted, so a folder is complete when the next one starts.
        let name = &key.name[..=parent_bytes + end];
        if self.folder.name != name {
            self.folder
                .rank(&mut self.usage.folders, FOLDERS_MAX, false);
            self.folder = Tally::named(name);
        }
        self.folder.add(key);
    }

    fn finish(mut self) -> StorageUsage {
        self.folder
            .rank(&mut self.usage.folders, FOLDERS_MAX, false);
        self.direct.rank(&mut self.usage.folders, FOLDERS_MAX, true);
        self.usage
    }
}

impl Inspector {
    /// Measures the folders and keys under a prefix. Levels with a single folder, such as `/registry/`, are skipped.
    ///
    /// Reads every record under the prefix, and blocks the thread meanwhile. Writers wait for at most one page of keys.
    pub fn prefix_usage(&self, prefix: &[u8]) -> Result<StorageUsage, Error> {
        let store = self.store();
        let extent = UsageScan::new(prefix).extent(&*store.index()?);
        let parent = extent.map_or_else(Vec::new, |(first, last)| {
            common_folder(&first, &last).to_vec()
        });
        let parent = std::cmp::max_by_key(prefix, &parent[..], |name| name.len());

        let mut scan = UsageScan::new(parent);
        let mut totals = Totals {
            usage: StorageUsage::default(),
            direct: Tally::named(parent),
            folder: Tally::default(),
        };
        let mut key = Tally::default();
        let mut next_page = || store.index().map(|index| scan.page(&index));

        while let Some(page) = next_page()? {
            let revisions = page.iter().flat_map(|versions| &versions.revisions);
            let revisions: Vec<Revision> = revisions.copied().collect();
            let mut records = store.changes(&revisions);

            for versions in page {
                if versions.key != key.name {
                    totals.add(&key);
                    key = Tally::named(&versions.key);
                }
                key.keys = versions.is_live.into();
                key.versions += versions.revisions.len() as u64;
                for record in records.by_ref().take(versions.revisions.len()) {
                    key.bytes += record?.map_or(0, |record| record.kv.len() as u64 + RECORD_BYTES);
                }
            }
        }

        totals.add(&key);
        Ok(totals.finish())
    }

    /// Returns the mean size of the sampled records in bytes.
    pub(crate) fn mean_bytes(&self, samples: &[Revision]) -> Result<u64, Error> {
        let (mut bytes, mut count) = (0, 0);
        for record in self.store().changes(samples) {
            if let Some(record) = record? {
                bytes += record.kv.len() as u64;
                count += 1;
            }
        }
        Ok(bytes / count.max(1))
    }
}
