//! Files in a data directory.

use std::path::Path;

use anyhow::{Result, bail};
use kvorum_backup::check_not_reinstating;
use kvorum_storage::data_dir::{IDENTITY, Marker};

/// Rejects a directory with an interrupted restore, which would otherwise start as an empty member.
pub(crate) fn check_restored(data_dir: &Path) -> Result<()> {
    if Marker::Restoring.is_set(data_dir) && !data_dir.join(IDENTITY).exists() {
        bail!(interrupted_restore(data_dir))
    } else {
        Ok(())
    }
}

/// Describes a directory with an interrupted restore, and what to do.
pub(crate) fn interrupted_restore(data_dir: &Path) -> String {
    if let Err(error) = check_not_reinstating(data_dir) {
        return error.to_string();
    }

    format!(
        "a restore or import into {} was interrupted; run it again or delete the directory",
        data_dir.display()
    )
}
