//! Paths in etcd's layout, and the placeholders for etcd's files.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use kvorum_backup::{FIRST_WAL_FILE, PLACEHOLDER, StoppedEtcd, is_placeholder};
use kvorum_pki::secret_files::DOMAIN;
use kvorum_storage::data_dir::{IDENTITY, PKI};

use super::files::{self, failed};

const ETCD_OLD: &str = "etcd.old";
pub(super) const KVORUM_OLD: &str = "kvorum.old";

/// Returns kvorum's data directory for `dir`, in either layout.
pub fn member_data_dir(dir: &Path) -> PathBuf {
    let nested = EtcdDir::new(dir, None).data_dir();
    if nested.is_dir() {
        nested
    } else {
        dir.to_owned()
    }
}

/// The directories of etcd's `--data-dir` and `--wal-dir`.
#[derive(Clone, Debug)]
pub struct EtcdDir {
    pub(super) root: PathBuf,
    pub(super) wal_dir: Option<PathBuf>,
}

impl EtcdDir {
    pub fn new(root: &Path, wal_dir: Option<PathBuf>) -> Self {
        Self {
            root: root.to_owned(),
            wal_dir,
        }
    }

    pub(super) fn member_dir(&self) -> PathBuf {
        self.root.join("member")
    }

    /// Returns kvorum's data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.member_dir().join("kvorum")
    }

    pub fn snap_dir(&self) -> PathBuf {
        self.member_dir().join("snap")
    }

    pub fn wal_dir(&self) -> PathBuf {
        self.wal_dir
            .clone()
            .unwrap_or_else(|| self.member_dir().join("wal"))
    }

    pub(super) fn database(&self) -> PathBuf {
        self.snap_dir().join("db")
    }

    /// Creates the `member` directory and locks out other starts and conversions until the result is dropped.
    pub(super) fn lock(&self) -> Result<File> {
        let dir = self.member_dir();
        files::create_dir(&dir)?;
        let file = File::open(&dir).map_err(failed("open", &dir))?;
        match file.try_lock() {
            Err(std::fs::TryLockError::WouldBlock) => bail!(
                "another kvorum process is converting {}; wait for it to finish",
                self.root.display()
            ),
            // Some network file systems cannot lock a directory. The data directory has a lock of its own.
            _ => Ok(file),
        }
    }

    /// Returns `true` if there is an etcd or kvorum member, in any layout.
    pub(crate) fn has_member(&self) -> bool {
        let candidates = [self.data_dir(), self.root.clone()];
        candidates.iter().any(|dir| dir.join(IDENTITY).exists())
            || self.etcd_wal_files().is_ok_and(|files| !files.is_empty())
    }

    /// Returns `true` if the member has certificates from a cluster CA, in any layout.
    pub(crate) fn has_cluster_ca(&self) -> bool {
        let candidates = [self.data_dir(), self.root.clone()];
        candidates
            .iter()
            .any(|dir| dir.join(PKI).join(DOMAIN).exists())
    }

    /// Returns the directory of a self-signed certificate, `client` or `peer`. Scripts read it there.
    pub(crate) fn fixtures_dir(&self, kind: &str) -> PathBuf {
        self.root.join("fixtures").join(kind)
    }

    /// Returns `true` if `member/snap/db` is a real database rather than a placeholder.
    pub(super) fn has_etcd_database(&self) -> Result<bool> {
        is_etcd_file(&self.database())
    }

    /// Returns the WAL files, excluding placeholders.
    pub(super) fn etcd_wal_files(&self) -> Result<Vec<PathBuf>> {
        let mut found = Vec::new();
        for path in files::list(&self.wal_dir())? {
            if path.extension().is_some_and(|kind| kind == "wal") && is_etcd_file(&path)? {
                found.push(path);
            }
        }
        Ok(found)
    }

    /// Moves etcd's files aside, starting with the database.
    pub(super) fn set_etcd_files_aside(&self) -> Result<()> {
        let aside = files::unused_path(&self.member_dir(), ETCD_OLD);
        if self.has_etcd_database()? {
            files::create_dir(&aside)?;
            files::move_into(&self.snap_dir(), &aside)?;
            self.write_database_placeholder()?;
        }

        // Files cannot be renamed out of a WAL directory that is a mount point.
        let within = files::unused_path(&self.wal_dir(), ETCD_OLD);
        for file in self.etcd_wal_files()? {
            if self.wal_dir.is_some() || files::move_into(&file, &aside.join("wal")).is_err() {
                files::move_into(&file, &within)?;
            }
        }

        // etcd preallocates its next file under this name.
        let preallocated = files::list(&self.wal_dir())?.into_iter();
        for file in preallocated.filter(|path| path.ends_with("0.tmp") || path.ends_with("1.tmp")) {
            std::fs::remove_file(&file).map_err(failed("remove", &file))?;
        }

        Ok(())
    }

    /// Undoes [`Self::set_etcd_files_aside`], the database last.
    pub(super) fn restore_etcd_files(&self) -> Result<()> {
        let aside = files::latest_path(&self.member_dir(), ETCD_OLD).unwrap_or_default();
        let wal_aside = match files::latest_path(&self.wal_dir(), ETCD_OLD) {
            Some(within) if files::list(&aside.join("wal"))?.is_empty() => within,
            _ => aside.join("wal"),
        };

        // Files from an earlier takeover would lack entries that this member has acknowledged.
        let etcd = StoppedEtcd::open(&aside.join("snap"), &wal_aside);
        if !etcd.is_ok_and(|etcd| matches!(etcd.is_origin_of(&self.data_dir()), Ok(true))) {
            bail!(
                "this member has not reached its cluster since the takeover, and {ETCD_OLD} is missing\nIf the other \
                 members run etcd, replace this one with `etcdctl member remove` and `member add`. Otherwise, start it \
                 once more together with them"
            );
        }

        files::remove_file(&self.wal_placeholder())?;
        for file in files::list(&wal_aside)? {
            files::move_into(&file, &self.wal_dir())?;
        }

        files::remove_dir(&self.snap_dir())?;
        files::move_into(&aside.join("snap"), &self.member_dir())?;
        files::remove_dir(&aside)
    }

    pub(super) fn wal_placeholder(&self) -> PathBuf {
        self.wal_dir().join(FIRST_WAL_FILE)
    }

    pub(super) fn write_database_placeholder(&self) -> Result<()> {
        write_placeholder(&self.database())
    }

    /// Writes both placeholders. Scripts treat the WAL placeholder as proof that the member belongs to a cluster.
    pub(crate) fn write_placeholders(&self) -> Result<()> {
        self.write_database_placeholder()?;
        write_placeholder(&self.wal_placeholder())
    }
}

fn is_etcd_file(path: &Path) -> Result<bool> {
    if !files::exists(path)? {
        return Ok(false);
    }
    let file = File::open(path).map_err(failed("open", path))?;
    Ok(!is_placeholder(&file))
}

fn write_placeholder(path: &Path) -> Result<()> {
    if files::exists(path)? {
        Ok(())
    } else {
        files::write(path, PLACEHOLDER.as_bytes())
    }
}
