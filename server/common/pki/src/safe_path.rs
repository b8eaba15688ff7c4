//! File access by root below directories that other users control.
//!
//! **Root follows another user's symbolic link only to something that this user owns.** A link therefore leads root
//! nowhere that its owner could not go. Paths are resolved one component at a time, through descriptors, so replacing a
//! component meanwhile does not bypass the check. Other users have no privileges to abuse, and follow all links.
//!
//! Code that opens many paths itself must run as the owner of its directory instead.

use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, PROC_SUPER_MAGIC};
use rustix::io::Errno;

use crate::text_file;

/// The kernel's limit on the links in one path (`path_resolution(7)`).
const LINKS_MAX: u32 = 40;
const LOOKUP: OFlags = OFlags::PATH.union(OFlags::CLOEXEC);

/// Returns a descriptor that identifies a file or directory (`O_PATH`).
pub fn resolve(path: &Path) -> io::Result<OwnedFd> {
    open_at(CWD, path, LOOKUP, &mut 0)
}

/// Like [`std::fs::metadata`].
pub fn metadata(path: &Path) -> io::Result<Metadata> {
    File::from(resolve(path)?).metadata()
}

/// Opens an existing file or directory.
pub fn open(path: &Path, flags: OFlags) -> io::Result<File> {
    let flags = flags | OFlags::NOCTTY | OFlags::CLOEXEC;
    open_at(CWD, path, flags, &mut 0).map(File::from)
}

/// Like [`text_file::read`], for a file that the user has named, which may be a pipe.
pub fn read_any(path: &Path) -> io::Result<Vec<u8>> {
    text_file::read_from(open(path, OFlags::RDONLY)?)
}

/// Like [`text_file::read`], for a regular file. It does not block on a pipe.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    let file = open(path, OFlags::RDONLY | OFlags::NONBLOCK)?;
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    text_file::read_from(file)
}

/// Like [`read`], for a file that must be text.
pub fn read_to_string(path: &Path) -> io::Result<String> {
    text_file::into_string(read(path)?)
}

/// Creates a file that only its owner can access. Fails if the name exists, even as a link.
pub fn create_new(path: &Path) -> io::Result<File> {
    let (parent, name) = split(path)?;
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    Ok(rustix::fs::openat(parent, name, flags, Mode::RUSR | Mode::WUSR)?.into())
}

/// Like [`std::fs::create_dir`].
pub fn create_dir(path: &Path) -> io::Result<()> {
    let (parent, name) = split(path)?;
    let mode = Mode::from_raw_mode(0o777);
    Ok(rustix::fs::mkdirat(parent, name, mode)?)
}

/// Like [`std::fs::create_dir_all`].
pub fn create_dir_all(path: &Path) -> io::Result<()> {
    let absolute = std::path::absolute(path)?;
    let mut dirs: Vec<&Path> = absolute.ancestors().collect();
    dirs.reverse();

    for dir in dirs {
        match open(dir, OFlags::PATH | OFlags::DIRECTORY) {
            Err(error) if error.kind() == ErrorKind::NotFound => create_dir(dir)?,
            existing => drop(existing?),
        }
    }
    Ok(())
}

/// Like [`std::fs::remove_file`].
pub fn remove_file(path: &Path) -> io::Result<()> {
    let (parent, name) = split(path)?;
    Ok(rustix::fs::unlinkat(parent, name, AtFlags::empty())?)
}

/// Changes the owner of a file or directory durably. Without `gid`, the group is left unchanged.
pub fn chown(path: &Path, uid: u32, gid: Option<u32>) -> io::Result<()> {
    let file = open(path, OFlags::RDONLY | OFlags::NONBLOCK)?;
    std::os::unix::fs::fchown(&file, Some(uid), gid)?;

    match file.sync_all() {
        // Some shared folders cannot sync a directory.
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported
            ) =>
        {
            Ok(())
        }
        synced => synced,
    }
}

/// Returns the directory of a file, and its name there.
fn split(path: &Path) -> io::Result<(OwnedFd, &OsStr)> {
    let name = path.file_name().ok_or(Errno::INVAL)?;
    let parent = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    Ok((resolve(parent.unwrap_or(Path::new(".")))?, name))
}

/// Opens `path` relative to `start`. `links` counts the links that were followed.
fn open_at(start: impl AsFd, path: &Path, flags: OFlags, links: &mut u32) -> io::Result<OwnedFd> {
    if !rustix::process::geteuid().is_root() {
        return Ok(rustix::fs::openat(start, path, flags, Mode::empty())?);
    }

    let mut names = path.iter();
    let last = names.next_back().ok_or(Errno::NOENT)?;
    let mut dir: Option<OwnedFd> = None;
    for name in names {
        let parent = dir.as_ref().map_or(start.as_fd(), AsFd::as_fd);
        dir = Some(open_entry(parent, name, LOOKUP, links)?);
    }
    let parent = dir.as_ref().map_or(start.as_fd(), AsFd::as_fd);
    open_entry(parent, last, flags, links)
}

/// Opens one entry of a directory.
fn open_entry(
    dir: BorrowedFd<'_>,
    name: &OsStr,
    flags: OFlags,
    links: &mut u32,
) -> io::Result<OwnedFd> {
    let open = |flags| rustix::fs::openat(dir, name, flags, Mode::empty());
    let entry = open(LOOKUP | OFlags::NOFOLLOW)?;
    let stat = rustix::fs::fstat(&entry)?;
    let is_link = FileType::from_raw_mode(stat.st_mode) == FileType::Symlink;
    if !is_link && flags == LOOKUP {
        return Ok(entry);
    }
    if !is_link || flags.contains(OFlags::NOFOLLOW) {
        return Ok(open(flags | OFlags::NOFOLLOW)?);
    }

    // No user can create links in /proc, and the text of one such as /proc/PID/root is not its target.
    if rustix::fs::fstatfs(&entry)?.f_type == PROC_SUPER_MAGIC {
        return Ok(open(flags)?);
    }

    *links += 1;
    if *links > LINKS_MAX {
        return Err(Errno::LOOP.into());
    }
    let text = rustix::fs::readlinkat(&entry, "", Vec::new())?;
    let target = Path::new(OsStr::from_bytes(text.as_bytes()));

    let check = |opened: OwnedFd| {
        if stat.st_uid == 0 || rustix::fs::fstat(&opened)?.st_uid == stat.st_uid {
            return Ok(opened);
        }
        Err(io::Error::other(format!(
            "{name:?} is a symbolic link of user {} to {target:?}, which that user does not own; root does not follow it",
            stat.st_uid
        )))
    };
    // Opening a device can have effects, so the target is checked before it is opened, and again in case it changed.
    let located = check(open_at(dir, target, LOOKUP, links)?)?;
    if flags == LOOKUP {
        Ok(located)
    } else {
        check(open_at(dir, target, flags, links)?)
    }
}
