//! File operations through the descriptor of a directory.
//!
//! Another user may own the folder, and replace any entry with a link at any time. So a path is opened one name at a time, and no
//! link is followed.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::{self, File, Metadata, TryLockError};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::thread;

use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use crate::keys::export::selection::PATH_BYTES_MAX;

/// Number of concurrent syncs. Each waits for the disk, which serves several with one flush.
const SYNC_THREADS: usize = 16;
/// Number of entries above which one sync of the whole file system is faster than a sync of each.
const SINGLE_SYNCS_MAX: usize = 512;
const NO_LINK: OFlags = OFlags::NOFOLLOW.union(OFlags::CLOEXEC);

/// Identity of a file's content and permissions. It survives a rename, and a change of the owner.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stamp {
    inode: u64,
    bytes: u64,
    modified: (i64, i64),
    mode: u32,
}

impl From<&Metadata> for Stamp {
    fn from(metadata: &Metadata) -> Self {
        Self {
            inode: metadata.ino(),
            bytes: metadata.len(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
            mode: metadata.mode(),
        }
    }
}

/// Everything below a directory, by path.
#[derive(Default)]
pub(super) struct Listing {
    /// Everything but directories.
    pub(super) files: BTreeMap<Vec<u8>, Stamp>,
    pub(super) dirs: BTreeSet<Vec<u8>>,
}

/// An open directory. A `name` is one of its entries, and a `path` may have slashes.
pub(super) struct Dir(pub(super) File);

impl Dir {
    pub(super) fn open_dir(&self, path: &[u8]) -> io::Result<Self> {
        let mut dir = self.0.try_clone()?;
        for name in path
            .split(|byte| *byte == b'/')
            .filter(|name| !name.is_empty())
        {
            let flags = OFlags::RDONLY | OFlags::DIRECTORY | NO_LINK;
            dir = rustix::fs::openat(&dir, name, flags, Mode::empty())?.into();
        }
        Ok(Self(dir))
    }

    /// Opens a directory, and creates it for this user if nothing has its name.
    pub(super) fn create_dir(&self, name: &[u8]) -> io::Result<Self> {
        match rustix::fs::mkdirat(&self.0, name, Mode::RWXU) {
            Ok(()) | Err(Errno::EXIST) => self.open_dir(name),
            Err(error) => Err(error.into()),
        }
    }

    /// Locks it against other exporters until it is dropped.
    pub(super) fn lock(&self) -> io::Result<()> {
        self.0.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => io::Error::other("another exporter is running"),
            TryLockError::Error(error) => error,
        })
    }

    /// Opens an entry for reading. It does not block on a pipe.
    pub(super) fn open_file(&self, path: &[u8]) -> io::Result<File> {
        let (parent, name) = split(path);
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | NO_LINK;
        Ok(rustix::fs::openat(self.open_dir(parent)?.0, name, flags, Mode::empty())?.into())
    }

    /// Creates a file that only this user can access. Fails if the name exists.
    pub(super) fn create_file(&self, name: &[u8]) -> io::Result<File> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | NO_LINK;
        Ok(rustix::fs::openat(&self.0, name, flags, Mode::RUSR | Mode::WUSR)?.into())
    }

    /// Adds a hard link to an entry of another directory.
    pub(super) fn link(&self, name: &[u8], from: &Self, from_name: &[u8]) -> io::Result<()> {
        Ok(rustix::fs::linkat(
            &from.0,
            from_name,
            &self.0,
            name,
            AtFlags::empty(),
        )?)
    }

    /// Moves an entry, and replaces a file of the new name. It is durable only after a [`Self::sync`] of both directories.
    pub(super) fn move_entry(&self, name: &[u8], to: &Self, to_name: &[u8]) -> io::Result<()> {
        Ok(rustix::fs::renameat(&self.0, name, &to.0, to_name)?)
    }

    /// Returns the metadata of an entry itself, even of a link; `None` if it does not exist.
    pub(super) fn metadata(&self, name: &[u8]) -> io::Result<Option<Metadata>> {
        match self.join(name).symlink_metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            found => found.map(Some),
        }
    }

    /// Deletes an entry with all that is below it, if it exists.
    pub(super) fn remove(&self, name: &[u8]) -> io::Result<()> {
        match self.metadata(name)? {
            None => Ok(()),
            // This function works through descriptors too.
            Some(metadata) if metadata.is_dir() => fs::remove_dir_all(self.join(name)),
            Some(_) => fs::remove_file(self.join(name)),
        }
    }

    pub(super) fn names(&self) -> io::Result<Vec<Vec<u8>>> {
        let entries = fs::read_dir(path_of(&self.0))?;
        entries
            .map(|entry| Ok(entry?.file_name().as_bytes().to_vec()))
            .collect()
    }

    /// Lists all entries but those for which `is_ignored` holds, and those that are too deep for any key.
    pub(super) fn list(&self, is_ignored: impl Fn(&[u8]) -> bool) -> io::Result<Listing> {
        let mut listing = Listing::default();
        let mut prefixes = vec![Vec::new()];

        while let Some(prefix) = prefixes.pop() {
            let dir = self.open_dir(&prefix)?;
            for entry in fs::read_dir(path_of(&dir.0))? {
                let entry = entry?;
                let path = [&prefix, entry.file_name().as_bytes()].concat();
                if is_ignored(&path) {
                    continue;
                }

                let metadata = entry.metadata()?;
                if metadata.is_dir() && path.len() <= PATH_BYTES_MAX {
                    prefixes.push([&path[..], b"/"].concat());
                    listing.dirs.insert(path);
                } else {
                    listing.files.insert(path, Stamp::from(&metadata));
                }
            }
        }
        Ok(listing)
    }

    /// Syncs files and directories below this one. The empty path is this directory.
    pub(super) fn sync(&self, paths: &[&[u8]]) -> io::Result<()> {
        if paths.len() > SINGLE_SYNCS_MAX {
            return Ok(rustix::fs::syncfs(&self.0)?);
        }

        let sync_one = |path: &&[u8]| match *path {
            [] => self.0.sync_all(),
            path => self.open_file(path)?.sync_all(),
        };
        thread::scope(|scope| {
            let mut threads = Vec::new();
            for share in paths.chunks(paths.len().div_ceil(SYNC_THREADS).max(1)) {
                let sync = || share.iter().try_for_each(sync_one);
                threads.push(thread::Builder::new().spawn_scoped(scope, sync)?);
            }
            threads
                .into_iter()
                .try_for_each(|thread| thread.join().expect("a sync does not panic"))
        })
    }

    fn join(&self, name: &[u8]) -> PathBuf {
        path_of(&self.0).join(OsStr::from_bytes(name))
    }
}

/// Returns a path that leads through a descriptor.
fn path_of(file: &File) -> PathBuf {
    Path::new("/proc/self/fd").join(file.as_raw_fd().to_string())
}

/// Splits a path into its directory, which may be empty, and its name.
pub(super) fn split(path: &[u8]) -> (&[u8], &[u8]) {
    match path.iter().rposition(|byte| *byte == b'/') {
        Some(slash) => (&path[..slash], &path[slash + 1..]),
        None => (b"", path),
    }
}

/// Returns the directories on a path, outermost first.
pub(super) fn parents(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    let slashes = (0..path.len()).filter(move |position| path[*position] == b'/');
    slashes.map(move |position| &path[..position])
}
