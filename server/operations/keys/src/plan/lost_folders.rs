//! Protects the folder that a mistyped exclusion was meant for.
//!
//! An exclusion that matches no key is normal: the folder that an application writes is empty on every new site. But it
//! may also be a typo, and pruning would then delete that folder. The source has no key in such a folder, which
//! distinguishes it from the folders whose keys a deployment removes one by one.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hasher as _};

use kvorum_admin_api::changes::common_folder;
use kvorum_member::AdminError;

use crate::text::quote;

/// Number of folders that are remembered. Any further ones count as missing from the source, which errs toward caution.
const FOLDERS_MAX: usize = 50_000;

/// The folders in which the source has a key, as hashes, so that their memory does not depend on the length of the keys.
#[derive(Default)]
pub(super) struct SourceFolders(HashSet<u64>);

impl SourceFolders {
    /// Remembers all folders that contain a key of the source.
    pub(super) fn add(&mut self, key: &[u8]) {
        let free = FOLDERS_MAX.saturating_sub(self.0.len());
        self.0.extend(folder_hashes(key).take(free));
    }

    /// Rejects pruning `key` if the source has nothing in its folder. `unmatched` is an exclusion that matches no key.
    pub(super) fn check_deletion(&self, key: &[u8], unmatched: &[u8]) -> Result<(), AdminError> {
        let own_folder = folder_hashes(key).last();
        if own_folder.is_none_or(|folder| self.0.contains(&folder)) {
            return Ok(());
        }

        let (folder, unmatched) = (quote(common_folder(key, key)), quote(unmatched));
        Err(AdminError::unprocessable(format!(
            "this would delete the whole folder {folder}, while the exclusion {unmatched} matches no key. To keep the \
             folder, exclude it by its full name with the final slash. To delete it, omit that exclusion this time"
        )))
    }
}

/// Returns a hash for each folder that contains `key`, outermost first.
fn folder_hashes(key: &[u8]) -> impl Iterator<Item = u64> {
    let mut hasher = DefaultHasher::new();
    let names = common_folder(key, key).split_inclusive(|byte| *byte == b'/');
    names.map(move |name| {
        hasher.write(name);
        hasher.finish()
    })
}
