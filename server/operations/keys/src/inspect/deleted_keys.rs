//! A folder with the keys that were deleted from it, for a view of the backups. The callers check permissions.

use std::ops::ControlFlow;

use kvorum_core::mvcc::key_scan::{PAGE_KEY_BYTES, cursor_between};
use kvorum_core::{Error, Revision};
use kvorum_proto::mvccpb::KeyValue;

use super::Inspector;

/// Separator of folders.
const DELIMITER: u8 = b'/';

/// Folder or key in a listing with deleted keys.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FolderEntry {
    /// The key, or the prefix of the folder.
    pub key: Vec<u8>,
    pub is_folder: bool,
    /// Number of existing keys.
    pub keys: u64,
    /// Number of keys that exist at an earlier revision.
    pub deleted_keys: u64,
    /// Total size of the existing values.
    pub bytes: u64,
    /// For an existing key, its pair with the start of its value.
    pub pair: Option<KeyValue>,
}

enum KeyState {
    Exists(Revision),
    /// With the revisions of its last write, or 0 if that is not known, and of its deletion.
    Deleted(i64, i64),
}

/// Selects the keys with a prefix at a revision.
#[derive(Debug)]
pub struct Folder {
    pub prefix: Vec<u8>,
    pub revision: i64,
    /// Keys that were deleted by this revision cannot be restored, and are left out.
    pub oldest_revision: i64,
}

impl Inspector {
    /// Lists up to `limit` folders and keys directly in a folder, starting at key `from`, and fewer if their names are long.
    /// Values are truncated to `value_bytes`. Also returns the start of the next page.
    ///
    /// # Errors
    /// Returns an error if a record cannot be read, or the memory pool has no room for the page.
    pub fn list_with_deleted(
        &self,
        folder: &Folder,
        from: &[u8],
        limit: usize,
        value_bytes: usize,
    ) -> Result<(Vec<FolderEntry>, Option<Vec<u8>>), Error> {
        let (mut entries, mut next, mut key_bytes) = (Vec::<FolderEntry>::new(), None, 0);
        let start = folder.prefix.len();

        self.visit_folder(folder, from, |key, state| {
            let delimiter = key[start..].iter().position(|byte| *byte == DELIMITER);
            let name = delimiter.map_or(key, |at| &key[..=start + at]);
            let mut entry = match entries.pop_if(|last| last.key == name) {
                Some(entry) => entry,
                None if entries.len() == limit || key_bytes >= PAGE_KEY_BYTES => {
                    next = entries.last().map(|last| cursor_between(&last.key, key));
                    return Ok(ControlFlow::Break(()));
                }
                None => {
                    key_bytes += name.len();
                    FolderEntry {
                        key: name.to_vec(),
                        is_folder: delimiter.is_some(),
                        ..FolderEntry::default()
                    }
                }
            };

            if let KeyState::Exists(revision) = state {
                let pair = self.pair(revision)?;
                entry.keys += 1;
                entry.bytes += pair.value.len() as u64;
                let shown = || super::prefix_listing::truncate_pair(pair, 0, value_bytes);
                entry.pair = (!entry.is_folder).then(shown);
            } else {
                entry.deleted_keys += 1;
            }
            entries.push(entry);
            Ok(ControlFlow::Continue(()))
        })?;
        Ok((entries, next))
    }

    /// Returns the revision before the deletion of keys in a folder, if any were deleted. A deletion can span several
    /// revisions, so this is the one before the first deletion that follows the last write to any of the deleted keys.
    ///
    /// # Errors
    /// Returns an error if a record cannot be read.
    pub fn before_deletion(&self, folder: &Folder) -> Result<Option<i64>, Error> {
        let (mut last_write, mut deletions) = (0, Vec::new());
        self.visit_folder(folder, b"", |_, state| {
            if let KeyState::Deleted(written, deleted) = state {
                last_write = last_write.max(written);
                deletions.push(deleted);
            }
            Ok(ControlFlow::Continue(()))
        })?;

        let later = deletions.into_iter().filter(|at| *at > last_write);
        Ok(later.min().map(|first| first - 1))
    }

    fn pair(&self, revision: Revision) -> Result<KeyValue, Error> {
        let record = self.store().change(revision)?.ok_or(Error::Compacted)?;
        self.store().decode_pair(record.kv)
    }

    fn visit_folder(
        &self,
        folder: &Folder,
        from: &[u8],
        mut visit: impl FnMut(&[u8], KeyState) -> Result<ControlFlow<()>, Error>,
    ) -> Result<(), Error> {
        let mut next = Some(from.to_vec());
        while let Some(from) = next {
            let mut page = Vec::new();
            let add = |key: &[u8], change: Option<i64>| {
                page.extend(change.map(|change| (key.to_vec(), change)));
            };
            next = self.store().index()?.visit_last_changes(
                &folder.prefix,
                &from,
                folder.revision,
                add,
            );

            for (key, change) in page {
                if let Some(state) = self.key_state(folder, &key, change)?
                    && visit(&key, state)?.is_break()
                {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Returns the state of a key after its last change, unless it is deleted and of no interest.
    fn key_state(
        &self,
        folder: &Folder,
        key: &[u8],
        change: i64,
    ) -> Result<Option<KeyState>, Error> {
        let versions = self
            .store()
            .look_up(|index| index.change_versions(key, change));
        if let Some(revision) = versions.after {
            return Ok(Some(KeyState::Exists(revision)));
        }

        // Leased keys are not restored, so their expiry is of no interest.
        let deleted = versions
            .before
            .map(|before| self.pair(before))
            .transpose()?;
        let (written, lease) = deleted.map_or((0, 0), |pair| (pair.mod_revision, pair.lease));
        let is_listed = lease == 0 && change > folder.oldest_revision;
        Ok(is_listed.then_some(KeyState::Deleted(written, change)))
    }
}
