//! What a start does with the directory before the member opens it.

use kvorum_member::offline::{StoppedEtcd, snapshot_status};

use super::files;
use super::layout::{EtcdDir, KVORUM_OLD};
use crate::data_dir::files::MEMBER;

/// Staging directory of a takeover.
const TAKING_OVER: &str = "kvorum.new";

impl EtcdDir {
    /// Leaves the member's data, if there is any, in [`Self::data_dir`]: takes over the files of an etcd, or moves those
    /// of an earlier kvorum version. `lease_ttl_min_s` is the TTL to which that etcd raised shorter ones.
    ///
    /// # Errors
    /// Returns an error if the files are in use or corrupt, or if it is not clear which data is meant.
    pub(crate) fn prepare(&self, lease_ttl_min_s: i64) -> Result<(), String> {
        let _lock = self.lock()?;
        self.finish_conversion()?;
        self.migrate_earlier_layout()?;

        let staging = self.member_dir().join(TAKING_OVER);
        let has_member = files::exists(&self.data_dir().join(MEMBER))?;
        if self.has_etcd_database()? && !has_member {
            self.take_over(lease_ttl_min_s)?;
        } else if !has_member && files::exists(&staging.join(MEMBER))? {
            self.finish_takeover()?;
        }

        self.check_unambiguous()?;
        self.accept_restore()?;
        self.write_database_placeholder()
    }

    fn take_over(&self, lease_ttl_min_s: i64) -> Result<(), String> {
        let root = self.root.display();
        let failed = |error| format!("failed to take over the etcd in {root}: {error}");
        let etcd = StoppedEtcd::open(&self.snap_dir(), &self.wal_dir()).map_err(failed)?;

        if !etcd.has_wal() {
            // etcd creates an empty database before it bootstraps.
            let is_empty =
                !snapshot_status(etcd.database()).is_ok_and(|status| status.revision > 0);
            return if is_empty && etcd.auth_revision() <= 1 {
                self.set_etcd_files_aside()
            } else {
                Err(format!(
                    "{root} has a database file, but {} has no WAL\nGive the --wal-dir that etcd used, or create a \
                     member from the file: etcdutl snapshot restore --skip-hash-check {}",
                    self.wal_dir().display(),
                    self.database().display()
                ))
            };
        }

        let staging = self.member_dir().join(TAKING_OVER);
        files::remove_dir(&staging)?;
        if let Some(previous) = files::newest_path(&self.member_dir(), KVORUM_OLD)
            && etcd.is_unchanged_conversion_of(&previous).map_err(failed)?
        {
            files::rename(&previous, &staging)?;
            tracing::warn!(data_dir = %root, "etcd has not used the converted files; undid the conversion");
            return self.finish_takeover();
        }

        if let Err(error) = etcd.take_over(&staging, lease_ttl_min_s) {
            files::remove_dir(&staging)?;
            return Err(failed(error));
        }

        self.finish_takeover()?;

        let members = etcd.members().len();
        tracing::info!(data_dir = %root, members, "took over the data of etcd; its files are in member/etcd.old");
        if members > 1 {
            tracing::warn!(
                "kvorum and etcd members cannot form one cluster; switch all members to kvorum"
            );
        }

        Ok(())
    }

    fn finish_takeover(&self) -> Result<(), String> {
        self.set_etcd_files_aside()?;
        self.write_placeholders()?;

        // A start that failed before its bootstrap has left a directory without a member.
        if files::exists(&self.data_dir())? {
            files::rename(
                &self.data_dir(),
                &files::unused_path(&self.member_dir(), KVORUM_OLD),
            )?;
        }

        files::rename(&self.member_dir().join(TAKING_OVER), &self.data_dir())
    }

    /// Rejects the result of a restore or wipe that replaced only the files that etcd has.
    pub(super) fn check_unambiguous(&self) -> Result<(), String> {
        let own = self.data_dir();
        let snap = self.snap_dir();
        let wal = self.wal_dir();
        let has_member = files::exists(&own.join(MEMBER))?;
        let has_etcd_files = self.has_etcd_database()? || !self.etcd_wal_files()?.is_empty();
        let is_wiped = files::list(&snap)?.is_empty() && !files::exists(&self.wal_placeholder())?;

        let own = own.display();
        let snap = snap.display();
        let wal = wal.display();
        match (has_member, has_etcd_files) {
            (true, true) => Err(format!(
                "{} has data of both etcd and kvorum\nTo use etcd's, move {own} away. To keep kvorum's, empty {snap} \
                 and {wal}, then: mkdir {snap}/keep",
                self.root.display()
            )),
            (false, true) => Err(format!(
                "{wal} has the WAL of an etcd, but {snap}/db is missing\nRestore that file. To start without data, \
                 empty {wal}"
            )),
            (true, false) if is_wiped => Err(format!(
                "{snap} and {wal} were emptied, but the data is in {own}\nTo wipe the member, remove that, too. To keep \
                 it: mkdir -p {snap}/keep"
            )),
            _ => self.check_restore_is_whole(),
        }
    }
}
