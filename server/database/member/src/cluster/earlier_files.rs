//! The space that the files of this host's earlier members take, once the current member lacks it.

use std::path::Path;

use kvorum_storage::data_dir::{delete_expendable, replaced_directories};

/// Deletes the earlier files that hold no write that the cluster lacks. Call it only if the member's data does not fit
/// otherwise. Returns `true` if there were any.
pub(crate) fn free_space(data_dir: &Path) -> bool {
    match delete_expendable(data_dir) {
        Ok(Some(directory)) => {
            let directory = directory.display();
            tracing::warn!(%directory, "deleted the files of the earlier member to free disk space");
            true
        }
        Ok(None) => false,
        Err(error) => {
            // This is repeated for as long as the disk is full, and the health check names the directory.
            tracing::debug!(%error, "failed to delete the files of the earlier member");
            false
        }
    }
}

/// Returns a clause that names the earlier files on a full disk and says what to do; `None` if there are none.
#[must_use]
pub fn space_advice(data_dir: &Path) -> Option<String> {
    let directories: Vec<_> = replaced_directories(data_dir)
        .into_iter()
        .map(|path| path.display().to_string())
        .collect();
    (!directories.is_empty()).then(|| {
        format!(
            "the files of an earlier member take space in {}; they may hold writes that the cluster lacks, so move them to \
             another disk, or remove them if no one needs those",
            directories.join(" and ")
        )
    })
}
