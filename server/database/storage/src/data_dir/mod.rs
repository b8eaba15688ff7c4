//! The data directory: the one module that names a member's files and reads what they show.
//!
//! `layout` has the names, and [`Marker`] the files whose presence records a fact. [`DataDir`] locks a directory, and
//! keeps its identity. [`MemberFiles`] opens the rest.

mod identity;
mod layout;
mod marker;
mod member_files;
mod replaced;

#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_host::durable;

pub use identity::{MemberOrigin, StoredIdentity, StoredMember};
pub use layout::{
    ACME, BACKUP_SPOOL, CLOCK, FILE_SYSTEM_ENTRIES, IDENTITY, KEPT_SUFFIX, LOCK, LOG,
    METRICS_HISTORY, PEER_ADDRESSES, PEER_HISTORY, PKI, REPLACED, SECTIONS, STATE, is_host_entry,
    is_own_entry,
};
pub use marker::{Marker, may_exist};
pub use member_files::{
    IndexLimits, MemberFiles, OpenError, OpenLog, OpenOptions, OpenState, build_index,
};
pub use replaced::{delete_expendable, kept_directories, last_directory, replaced_directories};
use rustix::fs::OFlags;

use kvorum_core::start_decision::{FileState, IdentityFile, StartEvidence};

use crate::disk::{Disk, RealDisk};
use crate::error::StorageError;

/// Format version that this build reads and writes.
pub const FORMAT: u32 = 3;

const DIR_MODE: u32 = 0o700;
/// How long to wait for the lock before concluding that a running process holds it.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// Error from opening a data directory.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DataDirError {
    #[error("--data-dir {} is not a directory; specify a directory or a path that does not exist yet", .0.display())]
    NotADirectory(PathBuf),
    /// Another process holds the lock.
    #[error("another kvorum ({}) is using {}; stop it or use another --data-dir", format_pid(*.pid), path.display())]
    InUse {
        path: PathBuf,
        /// PID of the other process, if known.
        pid: Option<u32>,
    },
    /// The directory contains files that do not belong to kvorum or to this member.
    #[error("{} contains {found}; {action}", path.display())]
    UnknownFiles {
        path: PathBuf,
        /// Description of the files.
        found: String,
        /// Suggested action.
        action: &'static str,
    },
    #[error("{} is not writable ({reason}); grant this user write access or use another --data-dir", path.display())]
    ReadOnly {
        path: PathBuf,
        reason: Arc<io::Error>,
    },
    /// A file in the directory is corrupt or cannot be accessed.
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

    /// Returns `true` if the directory is locked, as it is while a member runs on it.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        matches!(self, Self::InUse { .. })
    }
}

fn format_pid(pid: Option<u32>) -> String {
    pid.map_or_else(|| "pid unknown".to_owned(), |pid| format!("pid {pid}"))
}

/// Open data directory. The lock is held until this value is dropped or the process exits.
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
    /// Returns an error if the directory is locked, read-only or corrupt, contains unknown files, or has another
    /// format.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, DataDirError> {
        let path = path.as_ref();
        let mut warnings = Vec::new();
        let path = create_dir(path)?;
        reject_unknown_files(&path)?;
        restrict_permissions(&path, &mut warnings)?;

        let lock = lock(&path)?;
        create_private_dir(&path.join(LOG))?;
        let disk = RealDisk::new(&path);
        crate::temp_file::remove_leftovers(&disk)?;
        if let Err(error) = replaced::adopt_corrupt_directory(&path) {
            let corrupt = path.join(layout::CORRUPT);
            warnings.push(format!(
                "failed to move {} into {REPLACED}/: {error}",
                corrupt.display()
            ));
        }
        disk.sync_dir()
            .map_err(|e| StorageError::io(&path, "sync", e))?;

        let identity = StoredIdentity::load(&disk, IDENTITY)?;
        if identity.is_none()
            && disk
                .exists(STATE)
                .map_err(|e| StorageError::io(&path, "read", e))?
        {
            return Err(StorageError::Corrupt {
                file: path.join(IDENTITY),
                offset: None,
                first_missing: None,
                reason: format!("the file is missing, but {STATE} exists"),
                action: "if a restore into this directory was interrupted, run it again; \
                         otherwise move this directory aside, and either remove this member from its cluster and \
                         add it again, or restore a backup".into(),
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

    /// Returns what the names in the directory at `path` and its identity show, without locking or changing it. A state
    /// store or a log that exists counts as usable. The caller adds the certificates and the settings.
    ///
    /// # Errors
    /// Fails if the directory or its identity cannot be read, or has another format.
    pub fn inspect(path: &Path) -> Result<(StartEvidence, Option<StoredIdentity>), DataDirError> {
        match fs::read_dir(path) {
            Err(error) if marker::is_absent(&error) => return Ok(Default::default()),
            listed => listed.map_err(|error| StorageError::io(path, "list", error))?,
        };

        let (identity, stored) = match StoredIdentity::load(&RealDisk::new(path), IDENTITY) {
            Ok(Some(stored)) => (stored.origin.into(), Some(stored)),
            Ok(None) => (IdentityFile::Missing, None),
            Err(error) if error.is_corruption() => (IdentityFile::Corrupt, None),
            Err(error) => return Err(error.into()),
        };
        let has_log = match fs::read_dir(path.join(LOG)) {
            Ok(mut segments) => segments.next().is_some(),
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        };
        let presence = |exists| {
            if exists {
                FileState::Present
            } else {
                FileState::Missing
            }
        };

        let evidence = StartEvidence {
            identity,
            state: presence(may_exist(&path.join(STATE))),
            log: presence(has_log),
            is_fenced: Marker::Fenced.is_set(path),
            is_marked_unusable: Marker::Replacement.is_set(path),
            is_restoring: Marker::Restoring.is_set(path),
            ..StartEvidence::default()
        };
        Ok((evidence, stored))
    }

    /// Locks a directory whose identity is lost or unusable, so that it can get a new one.
    ///
    /// # Errors
    /// Fails if the directory is in use or read-only, or has the data of etcd.
    pub fn open_without_identity(path: &Path) -> Result<Self, DataDirError> {
        let path = create_dir(path)?;
        reject_etcd_files(&path)?;
        Ok(Self {
            _lock: lock(&path)?,
            path,
            identity: None,
            warnings: Vec::new(),
        })
    }

    /// Returns the canonical path, without symbolic links.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the member identity, or `None` in a new directory.
    #[must_use]
    pub fn identity(&self) -> Option<&StoredIdentity> {
        self.identity.as_ref()
    }

    /// Writes the identity atomically. Must be called before the state store is created.
    ///
    /// # Errors
    /// Returns an error if the write fails or the directory belongs to another member.
    pub fn set_identity(&mut self, identity: StoredIdentity) -> Result<(), DataDirError> {
        if let Some(current) = self.identity.as_ref()
            && (current.cluster_id, current.member_id) != (identity.cluster_id, identity.member_id)
        {
            return Err(DataDirError::UnknownFiles {
                path: self.path.clone(),
                found: format!(
                    "member {:016x} of cluster {:016x}",
                    current.member_id.0, current.cluster_id.0
                ),
                action: "use another --data-dir for another member",
            });
        }

        identity.save(&RealDisk::new(&self.path), IDENTITY)?;
        self.identity = Some(identity);
        Ok(())
    }

    /// Atomically replaces the identity with that of another member or cluster. Only for recovery and member
    /// replacement: the previous member must never rejoin its cluster.
    ///
    /// # Errors
    /// Returns an error if the identity file cannot be written and synced. It then has either the old or the new
    /// identity.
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

    /// Returns the bytes available to this user on the file system of `path`, or `None` if unknown.
    #[must_use]
    pub fn free_bytes(path: &Path) -> Option<u64> {
        let fs = file_system(path)?;
        Some(fs.f_bavail.saturating_mul(fs.f_frsize))
    }

    /// Returns the size in bytes of the file system of `path`, or `None` if unknown.
    #[must_use]
    pub fn file_system_bytes(path: &Path) -> Option<u64> {
        let fs = file_system(path)?;
        Some(fs.f_blocks.saturating_mul(fs.f_frsize))
    }

    /// Returns the number of inodes that are available to this user on the file system of `path`, and the total number.
    /// Returns `None` if they are unknown, or if the file system has no fixed number, as Btrfs and FAT.
    #[must_use]
    pub fn inodes(path: &Path) -> Option<(u64, u64)> {
        let fs = file_system(path).filter(|fs| fs.f_files > 0)?;
        Some((fs.f_favail, fs.f_files))
    }

    /// Returns the highest index that the Raft log is known to have reached, even if it is corrupt; `None` if unknown.
    #[must_use]
    pub fn last_log_index(&self) -> Option<u64> {
        crate::raft_log::last_known_index(&*self.log_disk())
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
        Ok(metadata) if metadata.is_dir() => {}
        Ok(_) => return Err(DataDirError::NotADirectory(path.to_path_buf())),
        Err(e) if e.kind() == io::ErrorKind::NotADirectory => {
            return Err(DataDirError::NotADirectory(path.to_path_buf()));
        }
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            let created = DirBuilder::new()
                .recursive(true)
                .mode(DIR_MODE)
                .create(path);
            created.map_err(|e| unwritable(path, "create", e))?;
            let synced = durable::sync_parent(path);
            synced.map_err(|e| StorageError::io(path, "sync the directory of", e))?;
        }
        Err(e) => return Err(StorageError::io(path, "stat", e).into()),
    }
    Ok(fs::canonicalize(path).map_err(|e| StorageError::io(path, "resolve", e))?)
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

fn reject_etcd_files(path: &Path) -> Result<(), DataDirError> {
    if path.join("member/snap").is_dir() {
        return Err(DataDirError::UnknownFiles {
            path: path.to_path_buf(),
            found: "the data of an etcd member (member/snap)".to_owned(),
            action: "kvorum does not modify it: use another --data-dir, and import the data with `kvorum migrate import`",
        });
    }
    Ok(())
}

/// Rejects a directory with files that are neither kvorum's nor created by a file system.
fn reject_unknown_files(path: &Path) -> Result<(), DataDirError> {
    let entries = fs::read_dir(path).map_err(|e| StorageError::io(path, "list", e))?;
    let mut names = entries
        .map(|e| e.map(|e| e.file_name()))
        .collect::<Result<Vec<OsString>, _>>()
        .map_err(|e| StorageError::io(path, "list", e))?;
    names.sort_unstable();
    reject_etcd_files(path)?;

    // Other files may be added once the directory is known to be kvorum's.
    let is_claimed = names.iter().any(|n| n == IDENTITY || n == REPLACED);
    for name in &names {
        let name = name.to_string_lossy();
        let known = [LOCK, LOG, IDENTITY, STATE].contains(&name.as_ref());
        if known {
            check_file_type(path, &name)?;
        } else if !is_claimed && !layout::may_precede_identity(&name) {
            return Err(DataDirError::UnknownFiles {
                path: path.to_path_buf(),
                found: format!("files that do not belong to kvorum, such as {name:?}"),
                action: "use an empty directory",
            });
        }
    }

    Ok(())
}

/// Checks the type of one of kvorum's files. Rejects symbolic links, which could redirect writes.
fn check_file_type(dir: &Path, name: &str) -> Result<(), DataDirError> {
    let path = dir.join(name);
    let metadata = fs::symlink_metadata(&path).map_err(|e| StorageError::io(&path, "stat", e))?;
    let has_expected_type = if name == LOG {
        metadata.is_dir()
    } else {
        metadata.is_file()
    };
    if has_expected_type {
        return Ok(());
    }

    let kind = if metadata.is_symlink() {
        "a symbolic link"
    } else if metadata.is_dir() {
        "a directory"
    } else {
        "not a directory"
    };

    Err(DataDirError::UnknownFiles {
        path: dir.to_path_buf(),
        found: format!("{name:?}, which is {kind}"),
        action: "move it elsewhere or use another --data-dir; only the data directory itself may be a symbolic link",
    })
}

/// Restricts the directory to its owner. Adds a warning instead if another user owns it.
fn restrict_permissions(path: &Path, warnings: &mut Vec<String>) -> Result<(), DataDirError> {
    let metadata = fs::metadata(path).map_err(|e| StorageError::io(path, "stat", e))?;
    let mode = metadata.permissions().mode() & 0o7777;
    let uid = rustix::process::geteuid().as_raw();
    if metadata.uid() != uid && metadata.uid() != 0 && mode & 0o077 == 0 {
        warnings.push(format!(
            "{} is owned by uid {}, which can modify its files, but this process runs as uid {uid}; run kvorum as \
             the owner, or transfer the directory to uid {uid} with chown -R",
            path.display(),
            metadata.uid()
        ));
    }

    if mode & 0o077 == 0 {
        return Ok(());
    }

    if metadata.uid() == uid
        && fs::set_permissions(path, PermissionsExt::from_mode(DIR_MODE)).is_ok()
    {
        warnings.push(format!(
            "{} was accessible to other users (mode {mode:04o}); changed its mode to 0700",
            path.display()
        ));
    } else {
        warnings.push(format!(
            "{} is accessible to other users (mode {mode:04o}) and is owned by uid {}; run chown and chmod 0700 on it",
            path.display(),
            metadata.uid()
        ));
    }

    Ok(())
}

fn create_private_dir(path: &Path) -> Result<(), DataDirError> {
    match DirBuilder::new().mode(DIR_MODE).create(path) {
        Err(e) if e.kind() != io::ErrorKind::AlreadyExists => Err(unwritable(path, "create", e)),
        _ => Ok(()),
    }
}

/// Acquires the lock on the open lock file of `dir`.
///
/// Retries briefly, because the lock can outlive its owner: the kernel releases the lock of a killed process only after
/// freeing its memory, and a child process shares the file descriptor until it calls `exec`.
pub(crate) fn acquire_lock(file: &mut File, dir: &Path) -> Result<(), DataDirError> {
    let start = Instant::now();
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(()),
            Err(TryLockError::Error(e)) => {
                return Err(StorageError::io(dir.join(LOCK), "lock", e).into());
            }
            Err(TryLockError::WouldBlock) if start.elapsed() < LOCK_TIMEOUT => {
                std::thread::sleep(LOCK_TIMEOUT / 100);
            }
            Err(TryLockError::WouldBlock) => break,
        }
    }

    let mut text = String::new();
    // The PID only improves the error message.
    let _ = file.read_to_string(&mut text);
    Err(DataDirError::InUse {
        path: dir.to_path_buf(),
        pid: text.trim().parse().ok(),
    })
}

fn lock(dir: &Path) -> Result<File, DataDirError> {
    let path = dir.join(LOCK);
    let mut options = File::options();
    options
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600);
    options.custom_flags(OFlags::NOFOLLOW.bits().cast_signed());

    let mut file = options
        .open(&path)
        .map_err(|e| unwritable(dir, "open the lock file in", e))?;
    acquire_lock(&mut file, dir)?;

    // The PID only improves the error of a second process, so a full disk must not prevent the start.
    let _ = file
        .set_len(0)
        .and_then(|()| file.rewind())
        .and_then(|()| file.write_all(format!("{}\n", std::process::id()).as_bytes()));
    Ok(file)
}
