//! Restores a snapshot into etcd's layout.

use std::fs;
use std::path::PathBuf;

use anyhow::{Result, bail};
use kvorum_backup::{RestoreOptions, RestoredMember, restore};
use kvorum_storage::data_dir::{IDENTITY, LOG, Marker};

use super::files;
use super::layout::EtcdDir;

impl EtcdDir {
    /// Restores a snapshot. `options.data_dir` must be [`Self::data_dir`].
    ///
    /// A failed restore leaves no `member` directory behind, because scripts treat its existence as a sign of data.
    pub fn restore(&self, options: &RestoreOptions) -> Result<RestoredMember> {
        let is_used = !files::list(&self.member_dir())?.is_empty()
            || !self.etcd_wal_files()?.is_empty()
            || self.root.join(IDENTITY).exists();
        if is_used && !Marker::Restoring.is_set(&self.data_dir()) {
            bail!(
                "data-dir {:?} not empty or could not be read",
                self.root.display().to_string()
            );
        }

        let is_new = !self.root.exists();
        let restored = restore(options);
        if let Ok(member) = &restored {
            let id = format!("{:x}\n", member.cluster_id.0);
            Marker::NotStarted.set(&self.data_dir(), "")?;
            Marker::RestoredAs.set(&self.data_dir(), &id)?;
            // The copy next to the database placeholder shows if only etcd's part of the layout is moved.
            files::create_dir(&self.snap_dir())?;
            Marker::RestoredAs.set(&self.snap_dir(), &id)?;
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
        let id_in = |dir: PathBuf| Marker::RestoredAs.describe(&dir);
        let lacks_data =
            id_in(self.snap_dir()).is_some_and(|id| Some(id) != id_in(self.data_dir()));
        let has_older_log = Marker::NotStarted.is_set(&self.data_dir())
            && !files::list(&self.data_dir().join(LOG))?.is_empty();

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
        Ok(Marker::NotStarted.clear(&self.data_dir())?)
    }
}
