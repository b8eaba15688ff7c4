//! Estimated storage usage by prefix.

use kvorum_admin_api::{ByteString, PrefixUsage};
use kvorum_core::mvcc::prefix_usage::{FolderUsage, UsageScan};
use kvorum_core::{Error, Revision};

use crate::inspect::inspector::Inspector;

/// Overhead of a record in the logical size, in bytes. (core: mvcc/logical_size.rs)
pub(crate) const RECORD_BYTES: u64 = 33;
/// Maximum number of folders in the response.
const FOLDERS_MAX: usize = 100;
/// Maximum number of single-folder levels to descend through, such as `/registry/`.
const SKIPPED_LEVELS: usize = 8;

impl Inspector {
    /// Estimates the size of each folder under a prefix from a sample of records, largest first.
    ///
    /// Blocks the thread on disk reads. Writers wait for at most one page of keys.
    pub fn prefix_usage(&self, prefix: &[u8], delimiter: &[u8]) -> Result<Vec<PrefixUsage>, Error> {
        let mut parent = prefix.to_vec();
        for _ in 0..SKIPPED_LEVELS {
            let folders = self.count_folders(&parent, delimiter);
            match folders.as_slice() {
                [
                    FolderUsage {
                        prefix: Some(only), ..
                    },
                ] => parent.clone_from(only),
                _ => return self.estimate(&parent, folders),
            }
        }

        let folders = self.count_folders(&parent, delimiter);
        self.estimate(&parent, folders)
    }

    fn count_folders(&self, prefix: &[u8], delimiter: &[u8]) -> Vec<FolderUsage> {
        let mut scan = UsageScan::new(prefix, delimiter);
        while scan.page(&self.handle.shared.store.read()) {}
        scan.finish()
    }

    fn estimate(
        &self,
        parent: &[u8],
        folders: Vec<FolderUsage>,
    ) -> Result<Vec<PrefixUsage>, Error> {
        let mut usage = Vec::with_capacity(folders.len());
        for folder in folders {
            let versions = folder.versions.count;
            let mean = self.mean_bytes(&folder.versions.revisions)?;
            usage.push(PrefixUsage {
                is_direct: folder.prefix.is_none(),
                prefix: ByteString::new(folder.prefix.as_deref().unwrap_or(parent)),
                keys: folder.keys,
                versions,
                bytes: versions * (mean + RECORD_BYTES),
            });
        }

        usage.sort_by_key(|folder| std::cmp::Reverse(folder.bytes));
        usage.truncate(FOLDERS_MAX);
        Ok(usage)
    }

    /// Returns the mean size of the sampled records in bytes, ignoring any that have since been compacted.
    pub(crate) fn mean_bytes(&self, samples: &[Revision]) -> Result<u64, Error> {
        let mut bytes = 0;
        let mut found = 0;
        for revision in samples {
            let recent = self.handle.shared.store.read().recent_kv(*revision);
            let kv = match recent {
                Some(kv) => Some(kv),
                None => {
                    let records = self.handle.shared.store.read().records().clone();
                    let record = records.get(*revision);
                    record
                        .map_err(|e| self.handle.storage_failed(e))?
                        .map(|r| r.kv)
                }
            };
            if let Some(kv) = kv {
                bytes += kv.len() as u64;
                found += 1;
            }
        }

        Ok(bytes / found.max(1))
    }
}
