//! Lets root read backups on an NFS share with `root_squash`, which is the default.
//!
//! Such a server treats root as an anonymous user, and only the member's user may open the folder of a site. The restore
//! needs root for everything else, so only the threads that read the backups become that user.

use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_thread_res_gid, set_thread_res_uid};
use tokio::runtime::{Builder, Runtime};

use super::error::RestoreError;
use crate::backup_target::{BackupTarget, Purpose, SITE_PREFIX, TargetConfig};

/// Opens the backups at `location`, and returns them with the runtime that can read them.
pub(super) fn open_target(
    location: &str,
    purpose: Purpose,
) -> Result<(Runtime, BackupTarget), RestoreError> {
    let runtime = runtime_for(location)?;
    let config = TargetConfig::from_host(location);
    let open = move || BackupTarget::open_for(&config, purpose);

    let opening = runtime.spawn_blocking(open);
    let target = runtime.block_on(opening).map_err(io::Error::from)??;
    Ok((runtime, target))
}

/// Returns a runtime whose blocking threads can read the backups at `location`. All reads of a directory target run on
/// those threads.
fn runtime_for(location: &str) -> io::Result<Runtime> {
    let mut builder = Builder::new_current_thread();

    if geteuid().is_root()
        && let Some(folder) = denied_folder(Path::new(location))
    {
        builder.on_thread_start(move || {
            // If this fails, the first read reports that it is denied.
            let _ = set_thread_res_gid(None, Gid::from_raw(folder.gid()), None);
            let _ = set_thread_res_uid(None, Uid::from_raw(folder.uid()), None);
        });
    }

    builder.enable_all().build()
}

/// Returns a folder on the way to the backups that this process may not read.
fn denied_folder(target: &Path) -> Option<Metadata> {
    let sites = fs::read_dir(target)
        .into_iter()
        .flatten()
        .flatten()
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(SITE_PREFIX))
        .map(|entry| entry.path());

    sites
        .chain(target.ancestors().map(Path::to_owned))
        .filter(|dir| {
            fs::read_dir(dir).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
        })
        .find_map(|dir| dir.metadata().ok())
}
