//! Ownership of a client's files and their directory.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::Path;

use anyhow::{Context as _, Result};
use kvorum_daemon::host::file_owner;
use kvorum_pki::safe_path;
use rustix::fs::{Dir, OFlags};

/// User ID and group ID. Without a group ID, the group is left unchanged.
pub(crate) type Owner = (u32, Option<u32>);

/// Parses `USER[:GROUP]`, each a name or an ID. A user name implies that user's primary group.
pub(crate) fn parse(text: &str) -> Result<Owner> {
    let (user, group) = text.split_once(':').unwrap_or((text, ""));
    let by_name = file_owner::ids(user).map(|(uid, gid)| (uid, Some(gid)));
    let (uid, gid) = by_name
        .or_else(|| Some((user.parse().ok()?, None)))
        .with_context(|| {
            format!("--owner: user {user:?} not found in /etc/passwd; create it, or specify a numeric ID")
        })?;
    if group.is_empty() {
        return Ok((uid, gid));
    }

    let gid = file_owner::group_id(group)
        .or_else(|| group.parse().ok())
        .with_context(|| {
            format!("--owner: group {group:?} not found in /etc/group; specify a numeric ID")
        })?;
    Ok((uid, Some(gid)))
}

pub(super) fn set(files: &[&Path], (uid, gid): Owner) -> Result<()> {
    files.iter().try_for_each(|path| {
        safe_path::chown(path, uid, gid)
            .with_context(|| format!("failed to change the owner of {}", path.display()))
    })
}

/// Changes the owner of an empty directory to the member's user, so that the member can replace files in it. A
/// non-empty directory is left unchanged.
pub(super) fn give_to_member(dir: &Path, data_dir: &Path) -> Result<()> {
    let context = || format!("failed to access {}", dir.display());
    let member = data_dir.metadata().with_context(|| {
        format!(
            "--managed requires a member on this host: {}",
            data_dir.display()
        )
    })?;

    let handle = safe_path::open(dir, OFlags::RDONLY | OFlags::DIRECTORY).with_context(context)?;
    // An empty directory has the entries `.` and `..`.
    let is_empty = Dir::read_from(&handle).with_context(context)?.count() <= 2;
    if !is_empty || handle.metadata().with_context(context)?.uid() == member.uid() {
        return Ok(());
    }

    let mode = fs::Permissions::from_mode(0o755);
    handle.set_permissions(mode).with_context(context)?;
    fchown(&handle, Some(member.uid()), Some(member.gid())).with_context(context)
}
