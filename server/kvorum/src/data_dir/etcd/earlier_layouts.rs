//! Migration of members whose files are not below `member`: in `DATA` itself, where kvorum keeps them under its own
//! name, or in `DATA/kvorum`, where earlier versions put them after a takeover.

use std::fs::{self, File};
use std::path::Path;

use kvorum_member::offline::{StoppedEtcd, snapshot_status};
use kvorum_pki::secret_files::DOMAIN;

use super::files::{self, failed};
use super::layout::EtcdDir;
use crate::data_dir::files::{MEMBER, PKI, check_restored};

/// Staging directory of a migration.
const MIGRATING: &str = "kvorum.moving";
/// File of earlier versions with applied index, revision and auth revision of the etcd that was taken over.
const TAKEN_OVER: &str = "taken-over";
/// Entries of a data directory, besides the identity and the keys. Others may belong to an installer.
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
    pub(super) fn migrate_earlier_layout(&self) -> Result<(), String> {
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

    /// Checks that etcd's files, if there are any, have nothing that the member in `old` lacks.
    fn check_etcd_is_stale(&self, old: &Path) -> Result<Option<StoppedEtcd>, String> {
        if !self.has_etcd_database()? {
            return Ok(None);
        }

        let etcd =
            StoppedEtcd::open(&self.snap_dir(), &self.wal_dir()).map_err(|e| e.to_string())?;
        let revision = snapshot_status(etcd.database())
            .map_err(|e| e.to_string())?
            .revision;
        let unapplied = etcd.unapplied_changes().map_err(|e| e.to_string())?;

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

        Err(format!(
            "{} has data of both etcd and kvorum\nTo keep kvorum's, move {} away. To use etcd's, move {} away",
            self.root.display(),
            self.member_dir().display(),
            match old == self.root {
                true => format!("{MEMBER}, state.redb and log"),
                false => old.display().to_string(),
            }
        ))
    }

    fn move_own_entries(&self, staging: &Path) -> Result<(), String> {
        // The identity goes first: an earlier version refuses to start with a part of the files.
        for name in [MEMBER].into_iter().chain(OWN_ENTRIES) {
            let path = self.root.join(name);
            if path.symlink_metadata().is_ok() {
                files::move_into(&path, staging)?;
            }
        }

        // Clients on this host may have been given the path of the CA certificate.
        let pki = self.root.join(PKI);
        if pki.join(DOMAIN).exists() {
            files::move_into(&pki, staging)?;
            let target = Path::new("member/kvorum").join(PKI);
            std::os::unix::fs::symlink(target, &pki).map_err(failed("create", &pki))?;
        }

        Ok(())
    }
}

fn two_members(one: &Path, other: &Path) -> String {
    format!(
        "both {} and {} have the files of a kvorum member\nMove those of one of them away",
        one.display(),
        other.display()
    )
}

/// Takes the lock of a data directory, which a running member holds.
fn lock(dir: &Path) -> Result<File, String> {
    let path = dir.join("lock");
    let file = File::options().create(true).append(true).open(&path);
    let file = file.map_err(failed("open", &path))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(error) => Err(format!(
            "another kvorum is using {}; stop it: {error}",
            dir.display()
        )),
    }
}
