//! Restores a snapshot into etcd's layout.

use std::fs;
use std::path::PathBuf;

use anyhow::{Result, bail};
use kvorum_backup::{RESTORING, RestoreOptions, RestoredMember, restore};

use super::files;
use super::layout::EtcdDir;
use crate::data_dir::files::MEMBER;

/// File with the restored cluster's ID, written both next to the database placeholder and in the data directory.
const RESTORED_AS: &str = "restored-as";
/// Marker in the data directory from a restore until the first start.
const NOT_STARTED: &str = "not-started";

impl EtcdDir {
    /// Restores a snapshot. `options.data_dir` must be [`Self::data_dir`].
    ///
    /// A failed restore leaves no `member` directory behind, because scripts treat its existence as a sign of data.
    pub(crate) fn restore(&self, options: &RestoreOptions) -> Result<RestoredMember> {
        let is_used = !files::list(&self.member_dir())?.is_empty()
            || !self.etcd_wal_files()?.is_empty()
            || self.root.join(MEMBER).exists();
        if is_used && !self.data_dir().join(RESTORING).exists() {
            bail!(
                "data-dir {:?} not empty or could not be read",
                self.root.display().to_string()
            );
        }

        let is_new = !self.root.exists();
        let restored = restore(options);
        if let Ok(member) = &restored {
            let id = format!("{:x}\n", member.cluster_id.0);
            files::write(&self.data_dir().join(NOT_STARTED), b"")?;
            files::write(&self.data_dir().join(RESTORED_AS), id.as_bytes())?;
            files::write(&self.snap_dir().join(RESTORED_AS), id.as_bytes())?;
            self.write_placeholders()?;
        } else {
            // Both fail if the directory is missing or has other files.
            let _ = fs::remove_dir(self.member_dir());
            let _ = is_new.then(|| fs::remove_dir(&self.root));
        }

        Ok(restored?)
    }

    /// Rejects a restored member if only its `snap` and `wal` were moved here, or if it was copied over another member.
    pub(super) fn check_restore_is_complete(&self) -> Result<()> {
        let id_in = |dir: PathBuf| fs::read(dir.join(RESTORED_AS)).ok();
        let lacks_data =
            id_in(self.snap_dir()).is_some_and(|id| Some(id) != id_in(self.data_dir()));
        let has_older_log = files::exists(&self.data_dir().join(NOT_STARTED))?
            && !files::list(&self.data_dir().join("log"))?.is_empty();

        if lacks_data || has_older_log {
            bail!(
                "{} contains a partially restored member, or files of two members\nMove it away and replace it with \
                 the complete restored `member` directory",
                self.member_dir().display()
            );
        }

        Ok(())
    }

    /// Must precede the first start after a restore, which creates the log.
    pub(super) fn accept_restore(&self) -> Result<()> {
        files::remove_file(&self.data_dir().join(NOT_STARTED))
    }
}
