//! Moves a member that `kvorum serve` created in `DATA` itself into etcd's layout, for `kvorum etcd` or a conversion.

use std::ffi::OsStr;
use std::fs::File;
use std::path::Path;

use anyhow::{Result, bail};
use kvorum_backup::{StoppedEtcd, snapshot_status};
use kvorum_pki::secret_files::DOMAIN;
use kvorum_storage::data_dir::{IDENTITY, LOCK, PKI, is_own_entry};

use super::files::{self, failed};
use super::layout::EtcdDir;
use crate::data_dir::files::check_restored;

/// Staging directory of a migration.
const MIGRATING: &str = "kvorum.moving";

impl EtcdDir {
    pub(super) fn migrate_native_layout(&self) -> Result<()> {
        let staging = self.member_dir().join(MIGRATING);
        let data_dir = self.data_dir();
        if !files::exists(&self.root.join(IDENTITY))? && !files::exists(&staging)? {
            return check_restored(&self.root);
        }
        if files::exists(&data_dir)? {
            bail!(
                "both {} and {} contain a kvorum member\nMove one of them away",
                self.root.display(),
                data_dir.display()
            );
        }

        let _lock = lock(&self.root)?;
        let _etcd = self.check_etcd_is_empty()?;
        self.set_etcd_files_aside()?;
        self.write_placeholders()?;

        self.move_own_entries(&staging)?;
        files::rename(&staging, &data_dir)?;
        tracing::info!(from = %self.root.display(), to = %data_dir.display(), "moved the data directory");
        Ok(())
    }

    /// Checks that etcd's files, if any, contain no data.
    fn check_etcd_is_empty(&self) -> Result<Option<StoppedEtcd>> {
        if !self.has_etcd_database()? {
            return Ok(None);
        }

        let etcd = StoppedEtcd::open(&self.snap_dir(), &self.wal_dir())?;
        let revision = snapshot_status(etcd.database())?.revision;
        if etcd.unapplied_changes()? == 0 && revision <= 1 && etcd.auth_revision() == 1 {
            return Ok(Some(etcd));
        }

        bail!(
            "{} contains both etcd and kvorum data\nTo keep kvorum's, move {} away. To use etcd's, move {IDENTITY}, \
             state.redb and log away",
            self.root.display(),
            self.member_dir().display(),
        )
    }

    fn move_own_entries(&self, staging: &Path) -> Result<()> {
        let mut entries = files::list(&self.root)?;
        entries.retain(|path| {
            let name = path.file_name().and_then(OsStr::to_str);
            name.is_some_and(|name| name != PKI && is_own_entry(name))
        });

        // Move the identity first and the lock last, so that `kvorum serve` cannot start on a partial set of files.
        entries.sort_by_key(|path| (!path.ends_with(IDENTITY), path.ends_with(LOCK)));
        for path in entries {
            files::move_into(&path, staging)?;
        }

        // Leave a symlink behind, because local clients may be configured with the CA certificate's path.
        let pki = self.root.join(PKI);
        if pki.join(DOMAIN).exists() {
            files::move_into(&pki, staging)?;
            let target = Path::new("member/kvorum").join(PKI);
            std::os::unix::fs::symlink(target, &pki).map_err(failed("create", &pki))?;
        }

        Ok(())
    }
}

/// Acquires the data directory lock, which a running member holds.
fn lock(dir: &Path) -> Result<File> {
    let path = dir.join(LOCK);
    let file = File::options()
        .create(true)
        .append(true)
        .open(&path)
        .map_err(failed("open", &path))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(error) => bail!(
            "{} is in use by another kvorum process: {error}",
            dir.display()
        ),
    }
}
