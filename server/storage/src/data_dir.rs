//! Data directory: layout, lock, and identity of the member.
//!
//! | name | content |
//! |---|---|
//! | `lock` | pid of the process that holds the file lock; the kernel releases the lock when the process ends |
//! | `member.json` | identity of the member, and the format version of the directory |
//! | `log/` | Raft log |
//! | `state.redb` | state store |
//! | `history` | recorded figures for the console; may be deleted while the member is stopped |
//! | `state.redb.incoming-*` | incomplete replacement of the state store, left by a crash; removed at the next start |
//! | `rebuild` | marks the files as unreliable, with the reason; the member then gets its state from its peers |
//! | `pki/` | keys and certificates, if the cluster has its own CA; not managed by this crate |
//! | `damaged/` | the last quarantined files |
//! | `restore-report` | what an automatic restore has lost; not managed by this crate |
//! | `snapshot-*.spool` | incomplete snapshot for a client, left by a crash; removed at the next start |

mod identity;

#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

pub use identity::{MemberOrigin, StoredIdentity, StoredMember};
use rustix::fs::OFlags;

use crate::disk::{Disk, RealDisk};
use crate::error::StorageError;

/// Format version that this build writes, and the newest that it can read.
pub const FORMAT: u32 = 1;

pub(crate) const LOCK: &str = "lock";
pub(crate) const LOG: &str = "log";
/// File that says which member this is.
pub const IDENTITY: &str = "member.json";
const STORE: &str = "state.redb";
/// File that exists while a snapshot is restored, and longer if that was interrupted.
pub const RESTORING: &str = "restoring";
const PRIVATE: u32 = 0o700;
/// Time after which a lock belongs to a process that runs.
const LOCK_PATIENCE: Duration = Duration::from_secs(1);

/// Names that may exist before `member.json` does: files left by a crash, the keys of a member that has not started
/// yet, and entries created by file systems.
const LEFTOVERS: [&str; 14] = [
    "admin.sock",
    "client.sock",
    "clock",
    "clock.new",
    "damaged",
    "history",
    "member.json.new",
    "pki",
    "rebuild",
    "rebuild.new",
    RESTORING,
    "state.redb.new",
    "lost+found",
    ".snapshot",
];

fn is_leftover(name: &str) -> bool {
    LEFTOVERS.contains(&name)
        || crate::temp_file::is_temp_file(name)
        || crate::state_store::is_incoming(name)
}

/// Reasons why a data directory cannot be used.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DataDirError {
    /// The path is not a directory.
    #[error("--data-dir {} is not a directory; name a directory, or one that does not exist yet", .0.display())]
    NotADirectory(PathBuf),
    /// Another process holds the lock.
    #[error("another kvorum ({}) is using {}; stop it or use another --data-dir", process(*.pid), path.display())]
    InUse {
        /// Data directory.
        path: PathBuf,
        /// Pid of the other process, if known.
        pid: Option<u32>,
    },
    /// The directory contains files that do not belong to kvorum or to this member.
    #[error("{} holds {found}; {action}", path.display())]
    UnknownFiles {
        /// Data directory.
        path: PathBuf,
        /// Description of the files.
        found: String,
        /// Suggested action.
        action: &'static str,
    },
    /// The directory is not writable.
    #[error("{} cannot be written ({reason}); give this user write access or use another --data-dir", path.display())]
    ReadOnly {
        /// Data directory.
        path: PathBuf,
        /// Error of the operating system.
        reason: Arc<io::Error>,
    },
    /// A file in the directory is damaged or cannot be accessed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl DataDirError {
    /// Returns `true` if the operating system denied access to the directory or a file in it.
    #[must_use]
    pub fn is_permission_denied(&self) -> bool {
        let error = match self {
            Self::ReadOnly { reason, .. } => reason,
            Self::Storage(StorageError::Io { source, .. }) => source,
            _ => return false,
        };
        error.kind() == io::ErrorKind::PermissionDenied
    }

    /// Returns `true` if another process holds the lock.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        matches!(self, Self::InUse { .. })
    }
}

fn process(pid: Option<u32>) -> String {
    pid.map_or_else(|| "pid unknown".to_owned(), |pid| format!("pid {pid}"))
}

/// Open data directory. The lock is held until this value is dropped or the process ends.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    identity: Option<StoredIdentity>,
    warnings: Vec<String>,
    /// Holds the file lock.
    _lock: File,
}

impl DataDir {
    /// Opens the directory at `path`, or creates it with mode 0700.
    ///
    /// # Errors
    /// Returns an error if the directory is locked, contains unknown files, is not writable or damaged, or was written
    /// by a newer version.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, DataDirError> {
        let path = path.as_ref();
        let mut warnings = Vec::new();
        let path = create_dir(path)?;
        reject_unknown_files(&path)?;
        restrict_permissions(&path, &mut warnings)?;

        let lock = lock(&path)?;
        make_private_dir(&path.join(LOG))?;
        let disk = RealDisk::new(&path);
        crate::temp_file::remove_leftovers(&disk)?;
        disk.sync_dir()
            .map_err(|e| StorageError::io(&path, "sync", e))?;

        let identity = StoredIdentity::load(&disk, IDENTITY)?;
        if identity.is_none()
            && disk
                .exists(STORE)
                .map_err(|e| StorageError::io(&path, "read", e))?
        {
            return Err(StorageError::Corrupt {
                file: path.join(IDENTITY),
                offset: None,
                first_missing: None,
                what: format!("the file is missing, but {STORE} is there"),
                action: "if a restore into this directory was interrupted, run it again; \
                         otherwise put the file back from a backup, as it says which member this is",
            }
            .into());
        }

        Ok(Self {
            path,
            identity,
            warnings,
            _lock: lock,
        })
    }

    /// Returns the canonical path, without symbolic links.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the identity of the member; `None` in a new directory.
    #[must_use]
    pub fn identity(&self) -> Option<&StoredIdentity> {
        self.identity.as_ref()
    }

    /// Writes the identity atomically. Must be called before the state store is created.
    ///
    /// # Errors
    /// Returns an error if the write fails or the directory belongs to another member.
    pub fn set_identity(&mut self, identity: StoredIdentity) -> Result<(), DataDirError> {
        if let Some(old) = self.identity.as_ref()
            && (old.cluster_id, old.member_id) != (identity.cluster_id, identity.member_id)
        {
            return Err(DataDirError::UnknownFiles {
                path: self.path.clone(),
                found: format!(
                    "member {:016x} of cluster {:016x}",
                    old.member_id.0, old.cluster_id.0
                ),
                action: "use another --data-dir for another member",
            });
        }

        identity.save(&RealDisk::new(&self.path), IDENTITY)?;
        self.identity = Some(identity);
        Ok(())
    }

    /// Replaces the identity by that of another member or cluster, atomically. Only for recovery and replacement: the
    /// previous member must never rejoin its cluster.
    ///
    /// # Errors
    /// Returns an error if the write fails.
    pub fn replace_identity(&mut self, identity: StoredIdentity) -> Result<(), DataDirError> {
        identity.save(&RealDisk::new(&self.path), IDENTITY)?;
        self.identity = Some(identity);
        Ok(())
    }

    /// Returns warnings about problems that were repaired or need the operator, one line each.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns the free space for this user in the file system of `path`, bytes; `None` if unknown.
    #[must_use]
    pub fn free_bytes(path: &Path) -> Option<u64> {
        let fs = file_system(path)?;
        Some(fs.f_bavail.saturating_mul(fs.f_frsize))
    }

    /// Returns the size of the file system of `path`, bytes; `None` if unknown.
    #[must_use]
    pub fn file_system_bytes(path: &Path) -> Option<u64> {
        let fs = file_system(path)?;
        Some(fs.f_blocks.saturating_mul(fs.f_frsize))
    }

    /// Returns the directory of the state store.
    #[must_use]
    pub fn state_disk(&self) -> Arc<dyn Disk> {
        Arc::new(RealDisk::new(&self.path))
    }

    /// Returns the directory of the Raft log.
    #[must_use]
    pub fn log_disk(&self) -> Arc<dyn Disk> {
        Arc::new(RealDisk::new(self.path.join(LOG)))
    }
}

/// Returns the usage of a file system, unless it reports no size, as ramfs and many FUSE file systems do.
fn file_system(path: &Path) -> Option<rustix::fs::StatVfs> {
    rustix::fs::statvfs(path).ok().filter(|fs| fs.f_blocks > 0)
}

/// Creates the directory if necessary and resolves symbolic links; the data directory itself may be a link to another
/// volume.
fn create_dir(path: &Path) -> Result<PathBuf, DataDirError> {
    match fs::metadata(path) {
        Ok(found) if found.is_dir() => {}
        Ok(_) => return Err(DataDirError::NotADirectory(path.to_path_buf())),
        Err(e) if e.kind() == io::ErrorKind::NotADirectory => {
            return Err(DataDirError::NotADirectory(path.to_path_buf()));
        }
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            let made = DirBuilder::new().recursive(true).mode(PRIVATE).create(path);
            made.map_err(|e| unwritable(path, "create", e))?;
            sync_parent(path)?;
        }
        Err(e) => return Err(StorageError::io(path, "look at", e).into()),
    }
    Ok(fs::canonicalize(path).map_err(|e| StorageError::io(path, "resolve", e))?)
}

fn sync_parent(path: &Path) -> Result<(), StorageError> {
    let parent = path
        .parent()
        .filter(|p| !p.as_os_str().is_empty())
        .unwrap_or(Path::new("."));
    let synced = File::open(parent).and_then(|dir| dir.sync_all());
    synced.map_err(|e| StorageError::io(parent, "sync", e))
}

fn unwritable(path: &Path, op: &'static str, error: io::Error) -> DataDirError {
    match error.kind() {
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
            DataDirError::ReadOnly {
                path: path.to_path_buf(),
                reason: Arc::new(error),
            }
        }
        _ => StorageError::io(path, op, error).into(),
    }
}

/// Rejects a directory with files that are neither kvorum's nor created by a file system.
fn reject_unknown_files(path: &Path) -> Result<(), DataDirError> {
    let entries = fs::read_dir(path).map_err(|e| StorageError::io(path, "list", e))?;
    let names: Result<Vec<OsString>, _> = entries.map(|e| e.map(|e| e.file_name())).collect();
    let mut names = names.map_err(|e| StorageError::io(path, "list", e))?;
    names.sort_unstable();
    if names.iter().any(|n| n == "member") && path.join("member/snap").is_dir() {
        return Err(DataDirError::UnknownFiles {
            path: path.to_path_buf(),
            found: "the data of an etcd member (member/snap)".to_owned(),
            action: "kvorum does not change it: use another --data-dir, and take the data over with `kvorum import`",
        });
    }

    let ours = names.iter().any(|n| n == IDENTITY);
    for name in &names {
        let name = name.to_string_lossy();
        let known = [LOCK, LOG, IDENTITY, STORE].contains(&name.as_ref());
        if known {
            check_file_type(path, &name)?;
        } else if !ours && !is_leftover(&name) {
            return Err(DataDirError::UnknownFiles {
                path: path.to_path_buf(),
                found: format!("files that are not kvorum's, such as {name:?}"),
                action: "use an empty directory",
            });
        }
    }

    Ok(())
}

/// Checks the type of one of kvorum's files. Rejects symbolic links, which could redirect writes.
fn check_file_type(dir: &Path, name: &str) -> Result<(), DataDirError> {
    let path = dir.join(name);
    let found = fs::symlink_metadata(&path).map_err(|e| StorageError::io(&path, "look at", e))?;
    let right = if name == LOG {
        found.is_dir()
    } else {
        found.is_file()
    };
    if right {
        return Ok(());
    }

    let kind = if found.is_symlink() {
        "a symbolic link"
    } else if found.is_dir() {
        "a directory"
    } else {
        "no directory"
    };

    Err(DataDirError::UnknownFiles {
        path: dir.to_path_buf(),
        found: format!("{name:?}, which is {kind}"),
        action: "move it away, or use another --data-dir; the directory itself may be a link, its content may not",
    })
}

/// Restricts the directory to its owner. Adds a warning instead if another user owns it.
fn restrict_permissions(path: &Path, warnings: &mut Vec<String>) -> Result<(), DataDirError> {
    let found = fs::metadata(path).map_err(|e| StorageError::io(path, "look at", e))?;
    let mode = found.permissions().mode() & 0o7777;
    let owner = rustix::process::geteuid().as_raw();
    if found.uid() != owner && found.uid() != 0 && mode & 0o077 == 0 {
        warnings.push(format!(
            "{} belongs to uid {}, who can put other files in it, and this process is uid {owner}; run it as that \
             user, or make all of it uid {owner}'s by chown -R",
            path.display(),
            found.uid()
        ));
    }

    if mode & 0o077 == 0 {
        return Ok(());
    }

    if found.uid() == owner && fs::set_permissions(path, PermissionsExt::from_mode(PRIVATE)).is_ok()
    {
        warnings.push(format!(
            "{} was open to other users (mode {mode:04o}); it has mode 0700 now",
            path.display()
        ));
    } else {
        warnings.push(format!(
            "{} is open to other users (mode {mode:04o}) and belongs to uid {}; run chown and chmod 0700 on it",
            path.display(),
            found.uid()
        ));
    }

    Ok(())
}

fn make_private_dir(path: &Path) -> Result<(), DataDirError> {
    match DirBuilder::new().mode(PRIVATE).create(path) {
        Err(e) if e.kind() != io::ErrorKind::AlreadyExists => Err(unwritable(path, "create", e)),
        _ => Ok(()),
    }
}

/// Locks the open lock file of a directory. Waits shortly: the kernel frees the lock of a killed process once its memory is
/// gone, and a process that another thread starts has a copy of this one until it calls `exec`.
pub(crate) fn take_lock(file: &mut File, dir: &Path) -> Result<(), DataDirError> {
    let begin = Instant::now();
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(()),
            Err(TryLockError::Error(e)) => {
                return Err(StorageError::io(dir.join(LOCK), "lock", e).into());
            }
            Err(TryLockError::WouldBlock) if begin.elapsed() < LOCK_PATIENCE => {
                std::thread::sleep(LOCK_PATIENCE / 100);
            }
            Err(TryLockError::WouldBlock) => break,
        }
    }

    let mut text = String::new();
    // Without the pid, only the error message is less specific.
    let _ = file.read_to_string(&mut text);
    Err(DataDirError::InUse {
        path: dir.to_path_buf(),
        pid: text.trim().parse().ok(),
    })
}

fn lock(dir: &Path) -> Result<File, DataDirError> {
    let path = dir.join(LOCK);
    let mut options = OpenOptions::new();
    options
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600);
    options.custom_flags(OFlags::NOFOLLOW.bits().cast_signed());

    let mut file = options
        .open(&path)
        .map_err(|e| unwritable(dir, "open the lock of", e))?;
    take_lock(&mut file, dir)?;

    let written = file
        .set_len(0)
        .and_then(|()| file.rewind())
        .and_then(|()| file.write_all(format!("{}\n", std::process::id()).as_bytes()));
    written.map_err(|e| StorageError::io(&path, "write", e))?;
    Ok(file)
}
