//! Lets the group of a declared application read its key.
//!
//! A member that may change the key's group does so itself. The service's sandbox forbids that, so its unit calls
//! [`give_dir_to_group`] as root beforehand, and new keys inherit the group of their directory.
//!
//! The member's user controls these paths, and could make them lead to any file. **Root therefore changes only what that
//! user owns**, and checks and changes each file through one descriptor.

use std::fs::{File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::Path;

use kvorum_pki::safe_path;
use rustix::fs::OFlags;

use crate::process::KeyGroup;

const KEY_MODE: u32 = 0o640;
const GROUP_BITS: u32 = 0o070;
const GROUP_READ: u32 = 0o040;
/// Set-group-ID, and read and search permission for the group.
const DIR_GROUP_BITS: u32 = 0o2050;

/// Gives an existing directory and the key of the application `name` in it to `group`, also for later keys.
///
/// # Errors
/// Fails if the group does not exist, or if the user `owner` does not own the directory or a key that needs a change.
pub fn give_dir_to_group(dir: &Path, name: &str, group: &KeyGroup, owner: u32) -> io::Result<()> {
    let gid = id_of(group)?;
    let handle = safe_path::open(dir, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW)?;
    let mode = handle.metadata()?.mode() & 0o777;
    let mode = (mode & !GROUP_BITS) | DIR_GROUP_BITS;
    change(&handle, owner, gid, mode)?;

    match give_key_to_group(dir, name, group, owner) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        shared => shared,
    }
}

/// Makes the key of the application `name` readable by `group`, unless it is already.
pub(super) fn give_key_to_group(
    dir: &Path,
    name: &str,
    group: &KeyGroup,
    owner: u32,
) -> io::Result<()> {
    let gid = id_of(group)?;
    let path = dir.join(format!("{name}.key"));

    // Not opened yet, because a key that belongs to the application may be unreadable for the member.
    let current = safe_path::metadata(&path)?;
    if current.gid() == gid && current.mode() & GROUP_READ != 0 {
        return Ok(());
    }

    let key = safe_path::open(&path, OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOFOLLOW)?;
    if !key.metadata()?.is_file() {
        return Err(io::Error::other("the key is not a regular file"));
    }
    change(&key, owner, gid, KEY_MODE)
}

fn id_of(group: &KeyGroup) -> io::Result<u32> {
    group
        .id
        .ok_or_else(|| io::Error::other("/etc/group has no such group"))
}

fn change(file: &File, owner: u32, gid: u32, mode: u32) -> io::Result<()> {
    let uid = file.metadata()?.uid();
    if uid != owner {
        return Err(io::Error::other(format!(
            "it belongs to user {uid}, not to the member's user {owner}"
        )));
    }

    fchown(file, None, Some(gid))?;
    file.set_permissions(Permissions::from_mode(mode))
}
