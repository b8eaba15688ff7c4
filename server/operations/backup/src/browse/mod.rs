//! Read-only view of the keys at one point of the backups, for browsing and for restoring single keys.
//!
//! A view is two unlinked files in the data directory: the values, and a sorted index of the keys. Its memory use
//! therefore does not depend on the size of the backup, and nothing stays on disk after it is dropped or the process
//! dies. Start reading at [`BackupView`]; `build` creates one.

mod build;

use std::fs::File;
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt as _;

use kvorum_core::mvcc::key_scan::{PAGE_KEY_BYTES, cursor_between};
use kvorum_storage::ScratchTable;
use kvorum_types::Timestamp;
use prost::Message;

use crate::format::TimelineId;

pub use build::{ViewError, ViewPlan, ViewSource};

/// Separator of folders.
const DELIMITER: u8 = b'/';

/// `deleted_revision` of a version from before the snapshot. If it remains, the key was deleted at an unknown revision.
const SUPERSEDED: i64 = -1;

/// Last version of a key.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct BackedUpVersion {
    /// Position of the value in the value file.
    #[prost(uint64, tag = "1")]
    offset: u64,
    /// Size of the value.
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    /// Revision of the put.
    #[prost(int64, tag = "3")]
    pub mod_revision: i64,
    /// Whether a lease was attached.
    #[prost(bool, tag = "4")]
    pub is_leased: bool,
    /// Revision of the deletion; 0 if the key exists.
    #[prost(int64, tag = "5")]
    deleted_revision: i64,
}

/// Folder or key in a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ViewEntry {
    /// The key, or the prefix of the folder.
    pub key: Vec<u8>,
    pub is_folder: bool,
    /// Number of existing keys.
    pub keys: u64,
    /// Number of keys that exist at an earlier point of the backups.
    pub deleted_keys: u64,
    /// Total size of the existing values.
    pub bytes: u64,
    /// Set for an existing key.
    pub version: Option<BackedUpVersion>,
}

/// The keys at one revision. All methods block on the disk.
#[derive(Debug)]
pub struct BackupView {
    index: ScratchTable,
    values: File,
    revision: i64,
    time: Option<Timestamp>,
    timeline: TimelineId,
}

impl BackupView {
    /// Returns the revision that the view shows.
    #[must_use]
    pub const fn revision(&self) -> i64 {
        self.revision
    }

    /// Returns the time at which that revision was written, if the backup has it.
    #[must_use]
    pub const fn time(&self) -> Option<Timestamp> {
        self.time
    }

    /// Returns the timeline that the view shows.
    #[must_use]
    pub const fn timeline(&self) -> TimelineId {
        self.timeline
    }

    /// Lists up to `limit` folders and keys directly under `prefix`, starting at key `from`, and fewer if their names
    /// are long. Also returns the start of the next page.
    pub fn list(
        &self,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
    ) -> io::Result<(Vec<ViewEntry>, Option<Vec<u8>>)> {
        let mut entries: Vec<ViewEntry> = Vec::new();
        let mut next = None;
        let mut key_bytes = 0;

        self.scan(prefix, from, |key, version| {
            let delimiter = key[prefix.len()..].iter().position(|b| *b == DELIMITER);
            let name = delimiter.map_or(key, |at| &key[..=prefix.len() + at]);
            if entries.last().is_none_or(|last| last.key != name) {
                let is_full = entries.len() == limit || key_bytes >= PAGE_KEY_BYTES;
                if let Some(last) = entries.last().filter(|_| is_full) {
                    next = Some(cursor_between(&last.key, key));
                    return ControlFlow::Break(());
                }
                key_bytes += name.len();
                entries.push(ViewEntry {
                    key: name.to_vec(),
                    is_folder: delimiter.is_some(),
                    ..ViewEntry::default()
                });
            }

            match entries.last_mut() {
                Some(entry) if version.deleted_revision == 0 => {
                    entry.keys += 1;
                    entry.bytes += version.bytes;
                    entry.version = delimiter.is_none().then_some(version);
                }
                Some(entry) => entry.deleted_keys += 1,
                None => {}
            }
            ControlFlow::Continue(())
        })?;
        Ok((entries, next))
    }

    /// Returns up to `limit` existing keys with `prefix`, starting at key `from`, and fewer if they are long.
    pub fn keys(
        &self,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
    ) -> io::Result<Vec<(Vec<u8>, BackedUpVersion)>> {
        let (mut keys, mut key_bytes) = (Vec::new(), 0);
        self.scan(prefix, from, |key, version| {
            if keys.len() == limit || key_bytes >= PAGE_KEY_BYTES {
                return ControlFlow::Break(());
            }
            if version.deleted_revision == 0 {
                key_bytes += key.len();
                keys.push((key.to_vec(), version));
            }
            ControlFlow::Continue(())
        })?;
        Ok(keys)
    }

    /// Reads the first `bytes_max` bytes of a value.
    pub fn value(&self, version: BackedUpVersion, bytes_max: usize) -> io::Result<Vec<u8>> {
        let bytes = usize::try_from(version.bytes).map_or(bytes_max, |all| all.min(bytes_max));
        let mut value = vec![0; bytes];
        self.values.read_exact_at(&mut value, version.offset)?;
        Ok(value)
    }

    /// Returns the revision before the deletion of keys with `prefix`, if any were deleted. A deletion can span several
    /// revisions, so this is the one before the first deletion that follows the last write to any of the deleted keys.
    pub fn before_deletion(&self, prefix: &[u8]) -> io::Result<Option<i64>> {
        let mut last_write = None;
        self.scan(prefix, b"", |_, version| {
            if version.deleted_revision != 0 {
                last_write = last_write.max(Some(version.mod_revision));
            }
            ControlFlow::Continue(())
        })?;
        let Some(last_write) = last_write else {
            return Ok(None);
        };

        let mut first = i64::MAX;
        self.scan(prefix, b"", |_, version| {
            if version.deleted_revision > last_write {
                first = first.min(version.deleted_revision);
            }
            ControlFlow::Continue(())
        })?;
        Ok((first < i64::MAX).then(|| first - 1))
    }

    fn scan(
        &self,
        prefix: &[u8],
        from: &[u8],
        mut visit: impl FnMut(&[u8], BackedUpVersion) -> ControlFlow<()>,
    ) -> io::Result<()> {
        self.index.scan(prefix.max(from), |key, row| {
            if !key.starts_with(prefix) {
                return Ok(ControlFlow::Break(()));
            }

            let version = BackedUpVersion::decode(row)?;
            Ok(match version.deleted_revision {
                SUPERSEDED => ControlFlow::Continue(()),
                _ => visit(key, version),
            })
        })
    }
}
