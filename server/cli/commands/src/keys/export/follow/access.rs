//! The owner and the permissions of the exported files.

use std::fs::{File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};

use rustix::process::{getegid, geteuid};

use crate::credentials::ownership::Owner;

const SET_GROUP_ID: u32 = 0o2000;
const MODE_BITS: u32 = 0o7777;

#[derive(Clone, Copy)]
pub(super) struct Access {
    /// Permissions of a file that is no script.
    pub(super) mode: u32,
    /// `None` for the exporter's user.
    pub(super) owner: Option<Owner>,
}

impl Access {
    /// Access for the exporter's user alone.
    pub(super) const PRIVATE: Self = Self {
        mode: 0o600,
        owner: None,
    };

    /// Parses permissions with which the exporter can read the files, and no other user can change them.
    pub(super) fn parse_mode(text: &str) -> Result<u32, &'static str> {
        u32::from_str_radix(text, 8)
            .ok()
            .filter(|mode| mode & 0o400 != 0 && mode & !0o755 == 0)
            .ok_or(
                "expected octal permissions that let only the owner write, such as 600, 640 or 644",
            )
    }

    /// Returns the access of a staged copy, which no other user may change.
    pub(super) const fn staged(self) -> Self {
        Self {
            owner: None,
            ..self
        }
    }

    /// Whoever may read a script may run it.
    const fn file_mode(self, is_script: bool) -> u32 {
        if is_script {
            self.mode | (self.mode & 0o444) >> 2
        } else {
            self.mode
        }
    }

    pub(super) fn set_on_file(self, file: &File, is_script: bool) -> io::Result<()> {
        self.set(file, &file.metadata()?, self.file_mode(is_script))
    }

    /// Whoever may read the files may enter the directories. The set-group-ID bit stays, because it chooses their group.
    pub(super) fn set_on_dir(self, dir: &File) -> io::Result<()> {
        let metadata = dir.metadata()?;
        let mode = 0o700 | self.file_mode(true) | metadata.mode() & SET_GROUP_ID;
        self.set(dir, &metadata, mode)
    }

    /// Returns `true` if a file in the directory `folder` needs no other owner or permissions.
    pub(super) fn is_set_on(self, file: &Metadata, is_script: bool, folder: &Metadata) -> bool {
        let has_owner = match self.owner {
            Some(owner) => is_owned_by(file, owner),
            // The command of `--exec` has given the file away.
            None if file.uid() != geteuid().as_raw() => true,
            None if folder.mode() & SET_GROUP_ID != 0 => file.gid() == folder.gid(),
            None => file.gid() == getegid().as_raw(),
        };
        has_owner && file.mode() & MODE_BITS == self.file_mode(is_script)
    }

    fn set(self, file: &File, metadata: &Metadata, mode: u32) -> io::Result<()> {
        if metadata.mode() & MODE_BITS != mode {
            // Unlike the mode of a new file, this does not depend on the umask.
            file.set_permissions(Permissions::from_mode(mode))?;
        }

        match self.owner {
            Some((uid, gid)) if !is_owned_by(metadata, (uid, gid)) => fchown(file, Some(uid), gid),
            // The exporter's group has changed.
            None if metadata.is_dir() && is_of_other_group(metadata) => {
                fchown(file, None, Some(getegid().as_raw()))
            }
            _ => Ok(()),
        }
    }
}

fn is_owned_by(metadata: &Metadata, (uid, gid): Owner) -> bool {
    metadata.uid() == uid && gid.is_none_or(|gid| metadata.gid() == gid)
}

/// Returns `true` for an own directory with another group than a new one would get.
fn is_of_other_group(dir: &Metadata) -> bool {
    dir.uid() == geteuid().as_raw()
        && dir.mode() & SET_GROUP_ID == 0
        && dir.gid() != getegid().as_raw()
}
