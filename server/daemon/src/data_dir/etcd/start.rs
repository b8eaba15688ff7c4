//! Prepares the directory at startup, before the member opens it.

use anyhow::{Context as _, Result, bail};
use kvorum_backup::{StoppedEtcd, snapshot_status};
use kvorum_storage::data_dir::IDENTITY;

use super::files;
use super::layout::{EtcdDir, KVORUM_OLD};

/// Staging directory of a takeover.
const TAKING_OVER: &str = "kvorum.new";

impl EtcdDir {
    /// Ensures that the member's data, if any, is in [`Self::data_dir`], by taking over etcd's files or moving those
    /// of `kvorum serve`. `lease_ttl_min_s` is the minimum lease TTL that etcd enforced. `check` can reject a takeover.
    ///
    /// Fails if the files are in use or corrupt, or if there are two sets of data.
    pub(crate) fn prepare(
        &self,
        lease_ttl_min_s: i64,
        check: impl FnOnce(&StoppedEtcd) -> Result<()>,
    ) -> Result<()> {
        let _lock = self.lock()?;
        self.finish_conversion()?;
        self.migrate_native_layout()?;

        let staging = self.member_dir().join(TAKING_OVER);
        let has_member = files::exists(&self.data_dir().join(IDENTITY))?;
        if self.has_etcd_database()? && !has_member {
            self.take_over(lease_ttl_min_s, check)?;
        } else if !has_member && files::exists(&staging.join(IDENTITY))? {
            self.finish_takeover()?;
        }

        self.check_unambiguous()?;
        self.accept_restore()?;
        self.write_database_placeholder()
    }

    fn take_over(
        &self,
        lease_ttl_min_s: i64,
        check: impl FnOnce(&StoppedEtcd) -> Result<()>,
    ) -> Result<()> {
        let root = self.root.display();
        let context = || format!("failed to take over etcd's data in {root}");
        let etcd = StoppedEtcd::open(&self.snap_dir(), &self.wal_dir()).with_context(context)?;

        if !etcd.has_wal() {
            // etcd creates an empty database before it bootstraps.
            let is_empty =
                !snapshot_status(etcd.database()).is_ok_and(|status| status.revision > 0);
            return if is_empty && etcd.auth_revision() <= 1 {
                self.set_etcd_files_aside()
            } else {
                bail!(
                    "{root} has a database file, but {} has no WAL\nSpecify the --wal-dir that etcd used, or create a \
                     member from the file: etcdutl snapshot restore --skip-hash-check {}",
                    self.wal_dir().display(),
                    self.database().display()
                )
            };
        }

        let staging = self.member_dir().join(TAKING_OVER);
        files::remove_dir(&staging)?;
        if let Some(previous) = files::latest_path(&self.member_dir(), KVORUM_OLD)
            && etcd
                .is_unchanged_conversion_of(&previous)
                .with_context(context)?
        {
            files::rename(&previous, &staging)?;
            tracing::warn!(data_dir = %root, "etcd never used the converted files; reverted the conversion");
            return self.finish_takeover();
        }

        check(&etcd).with_context(context)?;
        if let Err(error) = etcd.take_over(&staging, lease_ttl_min_s) {
            files::remove_dir(&staging)?;
            return Err(error).with_context(context);
        }

        self.finish_takeover()?;

        let members = etcd.members().len();
        tracing::info!(data_dir = %root, members, "took over etcd's data; the original files are in member/etcd.old");
        tracing::warn!(
            "member/snap/db is now a placeholder, so a job that copies it saves nothing; back up with `etcdctl snapshot save`"
        );
        if members > 1 {
            tracing::warn!(
                "kvorum and etcd members cannot form one cluster; switch all members to kvorum"
            );
        }

        Ok(())
    }

    fn finish_takeover(&self) -> Result<()> {
        self.set_etcd_files_aside()?;
        self.write_placeholders()?;

        // An earlier start failed before bootstrapping and left a directory without a member.
        if files::exists(&self.data_dir())? {
            files::rename(
                &self.data_dir(),
                &files::unused_path(&self.member_dir(), KVORUM_OLD),
            )?;
        }

        files::rename(&self.member_dir().join(TAKING_OVER), &self.data_dir())
    }

    /// Detects a restore or wipe by a script that touched only etcd's files and left kvorum's in place.
    pub(super) fn check_unambiguous(&self) -> Result<()> {
        let own = self.data_dir();
        let snap = self.snap_dir();
        let wal = self.wal_dir();
        let has_member = files::exists(&own.join(IDENTITY))?;
        let has_etcd_files = self.has_etcd_database()? || !self.etcd_wal_files()?.is_empty();
        let is_wiped = files::list(&snap)?.is_empty() && !files::exists(&self.wal_placeholder())?;

        let own = own.display();
        let snap = snap.display();
        let wal = wal.display();
        match (has_member, has_etcd_files) {
            (true, true) => bail!(
                "{} contains both etcd and kvorum data\nTo use etcd's, move {own} away. To keep kvorum's, empty {snap} \
                 and {wal}, then run: mkdir {snap}/keep",
                self.root.display()
            ),
            (false, true) => bail!(
                "{wal} contains an etcd WAL, but {snap}/db is missing\nRestore that file. To start without data, empty \
                 {wal}"
            ),
            (true, false) if is_wiped => bail!(
                "{snap} and {wal} were emptied, but the data is in {own}\nTo wipe the member, remove that too. To keep \
                 it, run: mkdir -p {snap}/keep"
            ),
            _ => self.check_restore_is_complete(),
        }
    }
}
