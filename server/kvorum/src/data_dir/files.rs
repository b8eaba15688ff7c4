//! Files in a data directory.

use std::path::Path;

use anyhow::{Result, bail};
use kvorum_backup::RESTORING;

/// Subdirectory of a data directory with keys and certificates.
pub(crate) const PKI: &str = "pki";

/// File in a data directory with the identity of its member.
pub(crate) const MEMBER: &str = "member.json";

/// Rejects a directory with an interrupted restore, which would otherwise start as an empty member.
pub(crate) fn check_restored(data_dir: &Path) -> Result<()> {
    if data_dir.join(RESTORING).exists() && !data_dir.join(MEMBER).exists() {
        bail!(
            "a restore or import into {} was interrupted; run it again or delete the directory",
            data_dir.display()
        )
    } else {
        Ok(())
    }
}
