//! `kvorum migrate convert-to-etcd`: converts a stopped member's data directory to etcd's format.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::Args;
use kvorum_daemon::data_dir::etcd::{EtcdDir, member_data_dir};
use kvorum_daemon::host::file_owner::as_user;
use kvorum_pki::safe_path;
use rustix::process::geteuid;

const AFTER_HELP: &str = "\
Stop all members, convert each one, and start etcd with the same directories and URLs. Keys,
revisions, leases, users and member IDs are preserved. The cluster CA and console data are not.";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct ConvertArgs {
    /// Data directory of the member
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Dedicated WAL directory, if etcd will be started with --wal-dir
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<PathBuf>,
}

impl ConvertArgs {
    pub(super) fn run(self) -> Result<String> {
        let root = self.data_dir;
        let dir = EtcdDir::new(&root, self.wal_dir);

        // etcd must be able to open the new files, even if its user exists only in a container.
        let owner = match safe_path::metadata(&member_data_dir(&root)) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            found => Some(found.with_context(|| format!("failed to access {}", root.display()))?),
        };
        let converted = match owner.filter(|owner| geteuid().is_root() && owner.uid() != 0) {
            Some(owner) => as_user((owner.uid(), owner.gid()), || dir.convert_to_etcd())
                .context("failed to switch to the owner of the data directory")?,
            None => dir.convert_to_etcd(),
        };
        let Some(converted) = converted? else {
            return Ok(format!(
                "{} is already an etcd data directory.\n",
                root.display()
            ));
        };

        let note = if converted.is_unchanged {
            "The member never reached its cluster after the takeover, so etcd's original files were restored.\n"
                .to_owned()
        } else if converted.members == 1 {
            String::new()
        } else {
            format!(
                "Convert all {} members before you start etcd.\n",
                converted.members
            )
        };
        Ok(format!(
            "Converted member {:x} of cluster {:x} at revision {}. kvorum's files are in {}/member/kvorum.old.\n{note}",
            converted.member_id.0,
            converted.cluster_id.0,
            converted.revision,
            root.display(),
        ))
    }
}
