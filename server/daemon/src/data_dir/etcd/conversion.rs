//! Converts the directory back to etcd's format.

use std::fs;

use anyhow::{Result, bail};
use kvorum_backup::{ConvertedMember, FIRST_WAL_FILE, convert_to_etcd};
use kvorum_host::durable;
use kvorum_storage::data_dir::IDENTITY;

use super::files::{self, failed};
use super::layout::{EtcdDir, KVORUM_OLD};

/// Staging directory of a conversion. It is complete once kvorum's data directory has been moved aside.
const CONVERTING: &str = "etcd.new";

impl EtcdDir {
    /// Converts a stopped member's files to etcd's format. Returns `None` if they are already converted. After an
    /// error, the member can still be started with kvorum.
    pub fn convert_to_etcd(&self) -> Result<Option<ConvertedMember>> {
        if !self.member_dir().exists() && !self.root.join(IDENTITY).exists() {
            bail!("--data-dir {} contains no member", self.root.display());
        }

        let _lock = self.lock()?;
        self.finish_conversion()?;
        self.migrate_native_layout()?;
        if self.has_etcd_database()? && !files::exists(&self.data_dir())? {
            return Ok(None);
        }

        self.check_unambiguous()?;
        if self.wal_dir.is_none() && !files::exists(&self.wal_placeholder())? {
            bail!(
                "{} is missing\nSpecify the member's --wal-dir",
                self.wal_placeholder().display()
            );
        }

        let staging = self.member_dir().join(CONVERTING);
        files::create_dir(&staging)?;
        let converted = match convert_to_etcd(&self.data_dir(), &staging) {
            Ok(converted) => converted,
            Err(error) => {
                files::remove_dir(&staging)?;
                return Err(error.into());
            }
        };
        durable::sync_dir(&staging).map_err(failed("sync", &staging))?;
        if converted.is_unchanged {
            self.restore_etcd_files()?;
        }

        files::rename(
            &self.data_dir(),
            &files::unused_path(&self.member_dir(), KVORUM_OLD),
        )?;
        self.finish_conversion()?;
        Ok(Some(converted))
    }

    /// Moves the converted files into place, or discards an incomplete set.
    pub(super) fn finish_conversion(&self) -> Result<()> {
        let staging = self.member_dir().join(CONVERTING);
        let database = staging.join("db");
        let wal = staging.join(FIRST_WAL_FILE);

        if files::exists(&database)? && !files::exists(&self.data_dir())? {
            // The WAL may be on another file system.
            let content = fs::read(&wal).map_err(failed("read", &wal))?;
            files::write(&self.wal_dir().join(FIRST_WAL_FILE), &content)?;
            for path in files::list(&staging)? {
                if path.extension().is_some_and(|kind| kind == "snap") {
                    files::move_into(&path, &self.snap_dir())?;
                }
            }

            // Last, because the placeholder is what keeps etcd from starting on incomplete files.
            files::move_into(&database, &self.snap_dir())?;
        }

        files::remove_dir(&staging)
    }
}
