//! File ownership and permissions.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::process::{Gid, Uid, getegid, geteuid, getgroups};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};

/// Permission bits of users other than the owner.
pub const OTHERS: u32 = 0o077;
/// ID of the group `nogroup`, which owns no files.
const NO_GROUP: u32 = 65_534;

/// Returns the permission bits.
pub fn mode(metadata: &Metadata) -> u32 {
    metadata.mode() & 0o7777
}

/// Returns the name of a user, or its ID if the name is unknown.
pub fn user(uid: u32) -> String {
    name("/etc/passwd", uid)
}

/// Returns the name of a group, or its ID if the name is unknown.
pub fn group(gid: u32) -> String {
    name("/etc/group", gid)
}

/// Returns the user ID and primary group ID of a user.
pub fn ids(name: &str) -> Option<(u32, u32)> {
    let text = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    text.lines().find_map(|line| {
        let fields: Vec<&str> = line.split(':').collect();
        match fields[..] {
            [user, _, uid, gid, ..] if user == name => Some((uid.parse().ok()?, gid.parse().ok()?)),
            _ => None,
        }
    })
}

/// Returns a user ID with its primary group, or with a group without privileges if the user is unknown. The group of one
/// of the user's files would not do, because it can be root's.
pub fn with_own_group(uid: u32) -> (u32, u32) {
    (uid, ids(&user(uid)).map_or(NO_GROUP, |(_, gid)| gid))
}

pub fn group_id(name: &str) -> Option<u32> {
    let text = std::fs::read_to_string("/etc/group").unwrap_or_default();
    text.lines().find_map(|line| {
        let mut fields = line.split(':');
        (fields.next()? == name).then(|| fields.nth(1)?.parse().ok())?
    })
}

/// Returns the supplementary groups of a user.
fn groups_of(uid: u32) -> Vec<Gid> {
    let user = user(uid);
    let text = std::fs::read_to_string("/etc/group").unwrap_or_default();
    let group = |line: &str| match line.split(':').collect::<Vec<_>>()[..] {
        [_, _, gid, members] if members.split(',').any(|member| member == user) => gid.parse().ok(),
        _ => None,
    };
    text.lines().filter_map(group).map(Gid::from_raw).collect()
}

/// Calls `work` with the privileges of another user, which threads that it starts inherit. Requires root.
pub fn as_user<T>((uid, gid): (u32, u32), work: impl FnOnce() -> T) -> std::io::Result<T> {
    let previous_uid = geteuid();
    let previous_gid = getegid();
    let previous_groups = getgroups()?;
    set_thread_groups(&groups_of(uid))?;
    set_thread_res_gid(None, Gid::from_raw(gid), None)?;
    set_thread_res_uid(None, Uid::from_raw(uid), None)?;

    let result = work();

    // The reverse order: changing the group requires root.
    set_thread_res_uid(None, previous_uid, None)?;
    set_thread_res_gid(None, previous_gid, None)?;
    set_thread_groups(&previous_groups)?;
    Ok(result)
}

/// Like [`as_user`], but stays root if `dir` is out of that user's reach, as a copy in root's home directory is.
pub fn as_user_of<T>(dir: &Path, user: (u32, u32), work: impl FnOnce() -> T) -> std::io::Result<T> {
    if as_user(user, || dir.exists())? {
        as_user(user, work)
    } else {
        Ok(work())
    }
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
