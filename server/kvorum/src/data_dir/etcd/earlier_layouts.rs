//! Migrates members whose files are outside `member`: in `DATA` itself (kvorum's native layout), or in `DATA/kvorum`
//! (where earlier versions put them after a takeover).

use std::fs::{self, File};
use std::path::Path;

use anyhow::{Result, anyhow, bail};
use kvorum_backup::{StoppedEtcd, snapshot_status};
use kvorum_pki::secret_files::DOMAIN;

use super::files::{self, failed};
use super::layout::EtcdDir;
use crate::data_dir::files::{MEMBER, PKI, check_restored};

/// Staging directory of a migration.
const MIGRATING: &str = "kvorum.moving";
/// File in which earlier versions recorded etcd's applied index, revision and auth revision at the takeover.
const TAKEN_OVER: &str = "taken-over";
/// kvorum's entries in a data directory, besides the identity and the keys. Others may belong to an installer.
const OWN_ENTRIES: [&str; 15] = [
    "state.redb",
    "log",
    "acme",
    "admin.sock",
    "backup",
    "client.sock",
    "clock",
    "damaged",
    "history",
    "rebuild",
    "refused",
    "restore-report",
    "restored",
    "restoring",
    "lock",
];

impl EtcdDir {
    pub(super) fn migrate_earlier_layout(&self) -> Result<()> {
        let staging = self.member_dir().join(MIGRATING);
        let nested = self.root.join("kvorum");
        let is_flat = files::exists(&self.root.join(MEMBER))? || files::exists(&staging)?;
        let old = match (is_flat, nested.join(MEMBER).exists()) {
            (false, false) => return check_restored(&self.root),
            (true, false) => &self.root,
            (false, true) => &nested,
            (true, true) => return Err(two_members(&self.root, &nested)),
        };
        if files::exists(&self.data_dir())? {
            return Err(two_members(old, &self.data_dir()));
        }

        let _lock = lock(old)?;
        let _etcd = self.check_etcd_is_stale(old)?;
        self.set_etcd_files_aside()?;
        self.write_placeholders()?;

        if is_flat {
            self.move_own_entries(&staging)?;
        }
        files::rename(if is_flat { &staging } else { &nested }, &self.data_dir())?;
        tracing::info!(from = %old.display(), to = %self.data_dir().display(), "moved the data directory");
        Ok(())
    }

    /// Checks that etcd's files, if any, contain no changes that the member in `old` lacks.
    fn check_etcd_is_stale(&self, old: &Path) -> Result<Option<StoppedEtcd>> {
        if !self.has_etcd_database()? {
            return Ok(None);
        }

        let etcd = StoppedEtcd::open(&self.snap_dir(), &self.wal_dir())?;
        let revision = snapshot_status(etcd.database())?.revision;
        let unapplied = etcd.unapplied_changes()?;

        // Without that file, etcd's data is stale only if it is empty.
        let taken_over = fs::read_to_string(old.join(TAKEN_OVER)).unwrap_or_default();
        let expected = taken_over
            .lines()
            .next()
            .and_then(|line| line.split_once(' '));
        let found = format!("{} {}", revision.max(1), etcd.auth_revision());
        if unapplied == 0 && found == expected.map_or("1 1", |(_, revisions)| revisions) {
            return Ok(Some(etcd));
        }

        let kvorum_files = if old == self.root {
            format!("{MEMBER}, state.redb and log")
        } else {
            old.display().to_string()
        };
        bail!(
            "{} contains both etcd and kvorum data\nTo keep kvorum's, move {} away. To use etcd's, move {kvorum_files} away",
            self.root.display(),
            self.member_dir().display(),
        )
    }

    fn move_own_entries(&self, staging: &Path) -> Result<()> {
        // Move the identity first, so that an earlier version cannot start on a partial set of files.
        for name in [MEMBER].into_iter().chain(OWN_ENTRIES) {
            let path = self.root.join(name);
            if path.symlink_metadata().is_ok() {
                files::move_into(&path, staging)?;
            }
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

fn two_members(one: &Path, other: &Path) -> anyhow::Error {
    anyhow!(
        "both {} and {} contain a kvorum member\nMove one of them away",
        one.display(),
        other.display()
    )
}

/// Acquires the data directory lock, which a running member holds.
fn lock(dir: &Path) -> Result<File> {
    let path = dir.join("lock");
    let file = File::options().create(true).append(true).open(&path);
    let file = file.map_err(failed("open", &path))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(error) => bail!(
            "{} is in use by another kvorum process: {error}",
            dir.display()
        ),
    }
}
