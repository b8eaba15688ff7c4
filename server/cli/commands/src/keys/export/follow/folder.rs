//! The exported folder on disk, and the work directory beside it.
//!
//! ```text
//! nginx/                  the current version, with the marker that shows who created it
//! .nginx.kvorum/7         a new value
//! .nginx.kvorum/8/        the next version, or an earlier one
//! .nginx.kvorum/exec-due  exists from before a switch until --exec has succeeded
//! ```
//!
//! A version consists of hard links, is synced, and then trades places with the current one. No file is ever modified.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ffi::{OsStr, OsString};
use std::fs::{self, DirBuilder, File, Metadata, Permissions, TryLockError};
use std::io::{self, ErrorKind, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{
    DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _,
};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use kvorum_pki::safe_path;
use rustix::fs::{Mode, OFlags, RenameFlags};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid};

/// Empty file in each version. Its name is hidden, so no key can have it.
const MARKER: &str = ".kvorum-export";
const EXEC_DUE: &str = "exec-due";
/// Time for which a replaced version stays, for the readers that have it open.
const RETENTION: Duration = Duration::from_secs(10);
/// Number of concurrent syncs. Each waits for the disk, which serves several with one flush.
const SYNC_THREADS: usize = 16;
/// Number of files and directories above which one sync of the whole file system is faster than a sync of each.
const SINGLE_SYNCS_MAX: usize = 512;
const SET_GROUP_ID: u32 = 0o2000;
const WRITABLE_BY_OTHERS: u32 = 0o022;

/// An open directory. Its paths go through the descriptor, so a user who may rename the directory cannot redirect root.
struct Dir(File);

impl Dir {
    /// Opens a directory in `parent` that only this user may change. Returns `None` if the name is anything else.
    fn open_own(parent: &Self, name: &OsStr) -> io::Result<Option<Self>> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let dir = match rustix::fs::openat(&parent.0, name, flags, Mode::empty()) {
            Err(Errno::NOTDIR | Errno::LOOP) => return Ok(None),
            opened => File::from(opened?),
        };

        let metadata = dir.metadata()?;
        let is_own =
            metadata.uid() == geteuid().as_raw() && metadata.mode() & WRITABLE_BY_OTHERS == 0;
        Ok(is_own.then_some(Self(dir)))
    }

    fn join(&self, name: impl AsRef<Path>) -> PathBuf {
        Path::new(&format!("/proc/self/fd/{}", self.0.as_raw_fd())).join(name)
    }
}

/// Identity of a file's content. All hard links of a file have the same.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Stamp {
    inode: u64,
    bytes: u64,
    modified: (i64, i64),
    mode: u32,
    group: u32,
}

impl From<Metadata> for Stamp {
    fn from(metadata: Metadata) -> Self {
        Self {
            inode: metadata.ino(),
            bytes: metadata.len(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
            mode: metadata.mode(),
            group: metadata.gid(),
        }
    }
}

/// The version that the folder has now, or had when this was opened. It has no files if the folder does not exist.
pub(super) struct Current {
    dir: Option<Dir>,
    /// Everything but directories and the marker, by path.
    pub(super) files: BTreeMap<Vec<u8>, Stamp>,
}

impl Current {
    fn path(&self, name: &[u8]) -> Option<PathBuf> {
        Some(self.dir.as_ref()?.join(OsStr::from_bytes(name)))
    }
}

/// A file or directory in the work directory, which is deleted on drop.
pub(super) struct Temporary {
    work: Rc<Dir>,
    name: String,
}

impl Temporary {
    fn path(&self) -> PathBuf {
        self.work.join(&self.name)
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        // The next start deletes what remains.
        let _ = remove(&self.path());
    }
}

/// The exported folder, locked against other exporters.
pub(super) struct Folder {
    work_path: PathBuf,
    name: OsString,
    parent: Dir,
    work: Rc<Dir>,
    file_mode: u32,
    dir_mode: u32,
    /// Group that new files get.
    group: u32,
    last_number: u64,
    /// Earlier versions, oldest first, with the time of their replacement.
    replaced: VecDeque<(Instant, Temporary)>,
}

impl Folder {
    /// Opens or prepares the folder at an absolute path. Needs no disk space if the folder exists.
    pub(super) fn open(path: &Path, file_mode: u32) -> Result<Self> {
        let (parent_path, name) = path
            .parent()
            .zip(path.file_name())
            .context("the path must end with the name of a directory")?;
        safe_path::create_dir_all(parent_path)?;
        let parent = Dir(safe_path::open(
            parent_path,
            OFlags::RDONLY | OFlags::DIRECTORY,
        )?);
        // Before anything is created beside a foreign directory.
        open_current(&parent, name)?;

        let work_name = OsString::from_iter([OsStr::new("."), name, OsStr::new(".kvorum")]);
        let work_path = parent_path.join(&work_name);
        let work = lock_work_dir(&parent, &work_name)
            .with_context(|| format!("failed to use {}", work_path.display()))?;

        // Whoever may read the files may enter the directories. A parent with the set-group-ID bit chooses their group.
        let metadata = work.0.metadata()?;
        let inherited = metadata.mode() & SET_GROUP_ID;
        let dir_mode = 0o700 | file_mode | (file_mode & 0o044) >> 2 | inherited;
        work.0.set_permissions(Permissions::from_mode(dir_mode))?;

        Ok(Self {
            work_path,
            name: name.to_owned(),
            parent,
            work: Rc::new(work),
            file_mode,
            dir_mode,
            group: match inherited {
                0 => getegid().as_raw(),
                _ => metadata.gid(),
            },
            last_number: 0,
            replaced: VecDeque::new(),
        })
    }

    pub(super) fn exists(&self) -> Result<bool> {
        Ok(open_current(&self.parent, &self.name)?.is_some())
    }

    /// Lists the folder.
    pub(super) fn current(&self) -> Result<Current> {
        ensure!(
            fs::metadata(&self.work_path)?.ino() == self.work.0.metadata()?.ino(),
            "its parent directory was replaced"
        );

        let dir = open_current(&self.parent, &self.name)?;
        let mut files = BTreeMap::new();
        if let Some(dir) = &dir {
            list(&dir.join("."), b"", &mut files)?;
            files.remove(MARKER.as_bytes());
        }
        Ok(Current { dir, files })
    }

    /// Returns the stamp of the current file with this name, if it is what [`Self::write`] would write for `value`.
    pub(super) fn find(&self, current: &Current, name: &[u8], value: &[u8]) -> Option<Stamp> {
        let stamp = *current.files.get(name)?;
        let is_candidate = stamp.bytes == value.len() as u64
            && stamp.mode == rustix::fs::FileType::RegularFile.as_raw_mode() | self.file_mode
            && stamp.group == self.group;

        (is_candidate && fs::read(current.path(name)?).ok()? == value).then_some(stamp)
    }

    /// Writes a value for a later version.
    pub(super) fn write(&mut self, value: &[u8]) -> io::Result<(Stamp, Temporary)> {
        let temporary = self.temporary();
        let mut file = self.create_file(&temporary.path())?;
        file.write_all(value)?;
        Ok((file.metadata()?.into(), temporary))
    }

    /// Builds a durable version. Each file is a new value, or else the current file of that name.
    pub(super) fn build(
        &mut self,
        current: &Current,
        dirs: &BTreeSet<&[u8]>,
        files: &[(&[u8], Option<&Temporary>)],
    ) -> io::Result<Temporary> {
        let version = self.temporary();
        let root = version.path();
        let below = |name: &[u8]| root.join(OsStr::from_bytes(name));

        // In sorted order, a directory precedes those in it.
        let mut unsynced = vec![root.clone()];
        unsynced.extend(dirs.iter().map(|dir| below(dir)));
        for dir in &unsynced {
            DirBuilder::new().mode(0o700).create(dir)?;
            fs::set_permissions(dir, Permissions::from_mode(self.dir_mode))?;
        }

        self.create_file(&root.join(MARKER))?;
        unsynced.push(root.join(MARKER));
        for (name, new) in files {
            let source = new.map(Temporary::path).or_else(|| current.path(name));
            fs::hard_link(source.ok_or(ErrorKind::NotFound)?, below(name))?;
            unsynced.extend(new.map(Temporary::path));
        }

        if unsynced.len() > SINGLE_SYNCS_MAX {
            rustix::fs::syncfs(&self.work.0)?;
        } else {
            sync_each(&unsynced)?;
        }
        Ok(version)
    }

    /// Returns the path of a version for other processes.
    pub(super) fn path_of(&self, version: &Temporary) -> PathBuf {
        self.work_path.join(&version.name)
    }

    /// Makes a version the folder, atomically and durably.
    pub(super) fn switch(&mut self, version: Temporary) -> Result<()> {
        let flags = if self.exists()? {
            RenameFlags::EXCHANGE
        } else {
            RenameFlags::NOREPLACE
        };
        let (work, parent) = (&self.work.0, &self.parent.0);
        match rustix::fs::renameat_with(work, &version.name, parent, &self.name, flags) {
            Err(Errno::INVAL | Errno::NOSYS | Errno::XDEV | Errno::BUSY) => bail!(
                "it cannot be replaced atomically; use a local file system, and a directory that is not a mount point"
            ),
            renamed => renamed?,
        }

        // From here on, the temporary name is that of the earlier version.
        self.replaced.push_back((Instant::now(), version));
        Ok(parent.sync_all()?)
    }

    /// Returns the time at which the oldest of the earlier versions is to be deleted.
    pub(super) fn next_deletion(&self) -> Option<Instant> {
        let (replaced, _) = self.replaced.front()?;
        Some(*replaced + RETENTION)
    }

    /// Deletes the earlier versions that have been retained for long enough.
    pub(super) fn delete_old_versions(&mut self) {
        self.replaced
            .retain(|(replaced, _)| replaced.elapsed() < RETENTION);
    }

    pub(super) fn is_exec_due(&self) -> bool {
        self.work.join(EXEC_DUE).exists()
    }

    /// Records durably that the command has to run.
    pub(super) fn set_exec_due(&self) -> io::Result<()> {
        if !self.is_exec_due() {
            self.create_file(&self.work.join(EXEC_DUE))?;
        }
        self.work.0.sync_all()
    }

    /// Records that the command has run. After a power failure it may run again, which does no harm.
    pub(super) fn clear_exec_due(&self) -> io::Result<()> {
        fs::remove_file(self.work.join(EXEC_DUE))
    }

    fn temporary(&mut self) -> Temporary {
        self.last_number += 1;
        Temporary {
            work: Rc::clone(&self.work),
            name: self.last_number.to_string(),
        }
    }

    fn create_file(&self, path: &Path) -> io::Result<File> {
        let mut options = File::options();
        let file = options
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)?;

        // Unlike the mode of a new file, this does not depend on the umask.
        file.set_permissions(Permissions::from_mode(self.file_mode))?;
        Ok(file)
    }
}

/// Opens the folder if it exists, and fails unless an exporter of this user has created it.
fn open_current(parent: &Dir, name: &OsStr) -> Result<Option<Dir>> {
    let dir = match Dir::open_own(parent, name) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };

    let dir = dir.filter(|dir| dir.join(MARKER).is_file()).context(
        "it already exists, but was not created by --follow as this user, or other users may write it\n\
         Move it away, or choose a new directory.",
    )?;
    Ok(Some(dir))
}

/// Creates or opens the work directory, locks it, and deletes the temporary files of an earlier run.
fn lock_work_dir(parent: &Dir, name: &OsStr) -> Result<Dir> {
    match rustix::fs::mkdirat(&parent.0, name, Mode::RWXU) {
        Err(Errno::EXIST) => {}
        created => created?,
    }
    let work = Dir::open_own(parent, name)?.context("another user owns it or may write it")?;

    match work.0.try_lock() {
        Err(TryLockError::WouldBlock) => bail!("another exporter is running"),
        locked => locked?,
    }

    for entry in fs::read_dir(work.join(".")).context("/proc must be mounted")? {
        let entry = entry?;
        if entry.file_name().as_bytes().iter().all(u8::is_ascii_digit) {
            remove(&entry.path())?;
        }
    }
    Ok(work)
}

/// Syncs files and directories, of which there must be at least one.
fn sync_each(paths: &[PathBuf]) -> io::Result<()> {
    let sync = |share: &[PathBuf]| {
        share
            .iter()
            .try_for_each(|path| File::open(path)?.sync_all())
    };

    thread::scope(|scope| {
        let mut threads = Vec::new();
        for share in paths.chunks(paths.len().div_ceil(SYNC_THREADS)) {
            threads.push(thread::Builder::new().spawn_scoped(scope, move || sync(share))?);
        }
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().expect("a sync does not panic"))
    })
}

fn list(dir: &Path, prefix: &[u8], files: &mut BTreeMap<Vec<u8>, Stamp>) -> io::Result<()> {
    // Collected first, so that a deep tree does not keep a descriptor open for each level.
    let mut dirs = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = [prefix, entry.file_name().as_bytes()].concat();
        let metadata = entry.metadata()?;
        if metadata.is_dir() {
            dirs.push((entry.path(), name));
        } else {
            files.insert(name, metadata.into());
        }
    }

    for (path, name) in dirs {
        list(&path, &[&name[..], b"/"].concat(), files)?;
    }
    Ok(())
}

fn remove(path: &Path) -> io::Result<()> {
    if path.symlink_metadata()?.is_dir() {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    }
}
