//! File ownership and permissions.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::process::{Gid, Uid, getegid, geteuid};
use rustix::thread::{set_thread_res_gid, set_thread_res_uid};

/// Permission bits of users other than the owner.
pub(crate) const OTHERS: u32 = 0o077;

/// Returns the permission bits.
pub(crate) fn mode(metadata: &Metadata) -> u32 {
    metadata.mode() & 0o7777
}

/// Returns the name of a user, or its ID if the name is unknown.
pub(crate) fn user(uid: u32) -> String {
    name("/etc/passwd", uid)
}

/// Returns the name of a group, or its ID if the name is unknown.
pub(crate) fn group(gid: u32) -> String {
    name("/etc/group", gid)
}

/// Returns the user ID and primary group ID of a user.
pub(crate) fn ids(name: &str) -> Option<(u32, u32)> {
    let text = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    text.lines().find_map(|line| {
        let fields: Vec<&str> = line.split(':').collect();
        match fields[..] {
            [user, _, uid, gid, ..] if user == name => Some((uid.parse().ok()?, gid.parse().ok()?)),
            _ => None,
        }
    })
}

pub(crate) fn group_id(name: &str) -> Option<u32> {
    let text = std::fs::read_to_string("/etc/group").unwrap_or_default();
    text.lines().find_map(|line| {
        let mut fields = line.split(':');
        (fields.next()? == name).then(|| fields.nth(1)?.parse().ok())?
    })
}

/// Calls `work` with this thread's effective user and group set to the given IDs. Requires root.
pub(crate) fn as_user<T>((uid, gid): (u32, u32), work: impl FnOnce() -> T) -> std::io::Result<T> {
    let previous_uid = geteuid();
    let previous_gid = getegid();
    set_thread_res_gid(None, Gid::from_raw(gid), None)?;
    set_thread_res_uid(None, Uid::from_raw(uid), None)?;

    let result = work();

    // The reverse order: changing the group requires root.
    set_thread_res_uid(None, previous_uid, None)?;
    set_thread_res_gid(None, previous_gid, None)?;
    Ok(result)
}

/// Looks up an ID in `/etc/passwd` or `/etc/group`. In both, the name is the first field and the ID the third.
fn name(table: impl AsRef<Path>, id: u32) -> String {
    let text = std::fs::read_to_string(table).unwrap_or_default();
    let found = text.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)?.parse() == Ok(id)).then(|| name.to_owned())
    });
    found.unwrap_or_else(|| id.to_string())
}
