//! `kvorum keys export --follow`: the file exporter, which keeps a folder equal to the keys with a prefix.
//!
//! ```text
//! feed -> draft -> audit -> staged copy -> --check -> update -> --exec -> report
//! ```
//!
//! A step that fails is repeated, unless its error cannot pass by itself. The only state that outlasts the process is the folder,
//! an update that has begun, and whether `--exec` is due.

mod access;
mod audit;
mod dir;
mod draft;
mod error;
mod exporter;
mod folder;
mod hook;
mod report;
mod retry;
mod update;
mod work_dir;

use std::ffi::OsString;
use std::path::Path;

use anyhow::{Context as _, Result};
use clap::Args;
use kvorum_ctl::Signals;
use kvorum_daemon::host::allocator::release_unused_memory;
use tokio::signal::unix::{SignalKind, signal};

use super::selection::Selection;
use crate::client::EndpointArgs;
use crate::credentials::ownership;
use access::Access;
use exporter::{Exporter, Job};
use hook::Hooks;

#[derive(Debug, Args)]
#[group(conflicts_with_all = ["json", "revision"])]
pub(super) struct FollowArgs {
    /// Keep running, and replace the files of the directory after each change
    #[arg(long, requires = "out_dir")]
    pub(super) follow: bool,
    /// Shell command that validates the new files in $KVORUM_DIR; if it fails, the old files stay
    #[arg(long, value_name = "COMMAND", requires = "follow")]
    check: Option<OsString>,
    /// Shell command to run after each replacement; it is repeated until it succeeds
    #[arg(long, value_name = "COMMAND", requires = "follow")]
    exec: Option<OsString>,
    /// Permissions of the files, such as 640 for the group or 644 for all users. A file that starts with #! is also executable
    #[arg(long, default_value = "600", value_parser = Access::parse_mode, requires = "follow")]
    mode: u32,
    /// Owner of the files, as names or IDs [default: the exporter's user]
    #[arg(long, value_name = "USER[:GROUP]", requires = "follow")]
    owner: Option<String>,
}

impl FollowArgs {
    /// Follows the keys until SIGTERM or SIGINT.
    pub(super) fn run(
        &self,
        selection: Selection,
        dir: &Path,
        cluster: &EndpointArgs,
    ) -> Result<()> {
        let job = Job {
            selection,
            // This drops a final slash.
            dir: std::path::absolute(dir)?.components().collect(),
            access: Access {
                mode: self.mode,
                owner: self.owner.as_deref().map(ownership::parse).transpose()?,
            },
            hooks: Hooks::new(self.check.as_deref(), self.exec.as_deref()),
            endpoints: cluster.resolve()?,
            user: cluster.credentials()?,
        };

        crate::block_on(async {
            let failed = "failed to register a signal handler";
            let mut signals = Signals::listen().context(failed)?;
            let mut exporter = Exporter::new(&job, signal(SignalKind::hangup()).context(failed)?);
            tokio::spawn(release_unused_memory());

            tokio::select! {
                () = signals.next() => Ok(()),
                Err(error) = exporter.run() => Err(error),
            }
        })
    }
}
