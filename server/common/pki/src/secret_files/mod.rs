//! Files with secrets: accessible to the owner only, and written atomically.
//!
//! A file is written under a temporary name without following links, synced, renamed, and then the directory is
//! synced. Before a file is read, its owner and mode are checked; errors contain the command that fixes them.

use std::fs::{File, Metadata};
use std::io::{ErrorKind, Read, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{AtFlags, FileType, Mode, OFlags, XattrFlags};
use rustix::io::Errno;
use zeroize::Zeroizing;

use crate::safe_path;

/// File with the trust domain.
pub const DOMAIN: &str = "domain";
/// File with the trusted root certificates.
pub const CA_PEM: &str = "ca.pem";
/// File with the private key to which the cluster key is encrypted. It never leaves its host.
pub const MEMBER_KEY: &str = "member.key";
/// File with this member's latest envelope of the cluster key, for a restore.
pub const CLUSTER_KEY: &str = "cluster-key.age";
/// File with the member's private key and certificate chain.
pub const MEMBER_PEM: &str = "node.pem";
/// File with the console's private key and certificate chain.
pub const CONSOLE_PEM: &str = "console.pem";
/// File with the administrator's private key and certificate chain.
pub const ADMIN_PEM: &str = "admin.pem";
/// File with the administrator's certificate chain, for etcdctl.
pub const ADMIN_CRT: &str = "admin.crt";
/// File with the administrator's private key, for etcdctl.
pub const ADMIN_KEY: &str = "admin.key";

/// File with the key of a joining host. The join token is bound to this key, so a retry must reuse it.
pub const JOINING_KEY: &str = "joining.key";
/// File with the CA that a new cluster's first member proposes, until it is in the replicated state.
pub const PENDING_CA: &str = "pending-ca";
/// Mode of a file with access for the owner only.
pub const SECRET_MODE: u32 = 0o600;
/// Mode of a file that everyone may read.
pub const PUBLIC_MODE: u32 = 0o644;
const FILE_BYTES_MAX: u64 = 1 << 20;
/// Permission bits of group and others.
const GROUP_AND_OTHERS: u32 = 0o077;

/// Unusable file or directory. The message contains the command that fixes it.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct SecretFileError {
    text: String,
    /// The file or directory is unusable because of its owner.
    pub is_owner_mismatch: bool,
}

fn unusable(text: String) -> SecretFileError {
    SecretFileError {
        text,
        is_owner_mismatch: false,
    }
}

/// Returns a function that converts an I/O error.
pub(crate) fn io_error<E: Into<std::io::Error>>(path: &Path) -> impl Fn(E) -> SecretFileError {
    move |error| {
        let error = error.into();
        let display_path = path.display();
        if error.kind() != ErrorKind::PermissionDenied {
            return unusable(format!("{display_path}: {error}"));
        }

        let uid = uid();
        let quoted = quoted(path);
        SecretFileError {
            text: format!("{display_path}: permission denied for user {uid}: chown {uid} {quoted}"),
            is_owner_mismatch: true,
        }
    }
}

fn uid() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// Quotes a path for a command line.
fn quoted(path: &Path) -> String {
    kvorum_types::shell_quote(&path.to_string_lossy())
}

/// Creates a directory with access for the owner only, unless it exists, and checks it.
pub fn create_dir(dir: &Path) -> Result<(), SecretFileError> {
    match rustix::fs::mkdir(dir, Mode::from_raw_mode(0o700)) {
        Ok(()) | Err(Errno::EXIST) => check_dir(dir),
        Err(error) => Err(io_error(dir)(error)),
    }
}

/// Checks that the directory exists, is not a link, belongs to this user and is not accessible to others.
/// The error contains the command that fixes it.
pub fn check_dir(dir: &Path) -> Result<(), SecretFileError> {
    check_access(dir, &open_dir(dir)?, 0o700)
}

/// Checks the directory and all files in it, by reading them. The error contains the command that fixes it.
pub fn check_all(dir: &Path) -> Result<(), SecretFileError> {
    check_dir(dir)?;
    for entry in std::fs::read_dir(dir).map_err(io_error(dir))? {
        let name = entry.map_err(io_error(dir))?.file_name();
        read_secret(dir, &name.to_string_lossy())?;
    }
    Ok(())
}

/// Removes group and other permissions from a directory of secrets and its files, where this user owns them. Kubernetes
/// grants access to the pod's `fsGroup` at each start. Returns `true` if a mode was changed.
pub fn restrict_all(dir: &Path) -> bool {
    let restrict = |path: &Path| -> Option<()> {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = rustix::fs::open(path, flags, Mode::empty()).ok()?;
        let stat = rustix::fs::fstat(&file).ok()?;
        (stat.st_uid == uid() && stat.st_mode & GROUP_AND_OTHERS != 0).then_some(())?;
        rustix::fs::fchmod(&file, Mode::from_raw_mode(stat.st_mode & 0o700)).ok()
    };

    // Files that remain accessible are reported when they are read.
    let mut is_changed = restrict(dir).is_some();
    if check_dir(dir).is_ok() {
        for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
            is_changed |= restrict(&entry.path()).is_some();
        }
    }

    is_changed
}

/// Writes a file atomically, with access for the owner only. If that fails, the previous content is unchanged.
pub fn write_secret(dir: &Path, name: &str, bytes: &[u8]) -> Result<(), SecretFileError> {
    write_files(dir, &[(name, bytes)], SECRET_MODE)
}

/// Writes files that belong together, such as a certificate and its key. All files are written and synced before the
/// first is renamed, so that a concurrent reader sees a mismatched set only between two renames, and can try again.
/// If that fails, all files are unchanged, unless a rename failed.
pub fn write_files(dir: &Path, files: &[(&str, &[u8])], mode: u32) -> Result<(), SecretFileError> {
    write_with(dir, files, mode, |_| Ok(()))
}

/// Writes a client's key or password atomically. If it replaces a file, it gets that file's owner, group, mode and ACL, so
/// that the same users can read it. Otherwise only the owner has access.
///
/// # Errors
/// Fails without a change if this user may not set that owner or group.
pub fn replace_secret(dir: &Path, name: &str, bytes: &[u8]) -> Result<(), SecretFileError> {
    let path = dir.join(name);
    write_with(dir, &[(name, bytes)], SECRET_MODE, |file| {
        match path.symlink_metadata() {
            Ok(old) if old.is_file() => copy_access(&path, &old, file),
            _ => Ok(()),
        }
    })
}

/// Gives `file` the access rights of the file at `path`, whose metadata is `old`.
fn copy_access(path: &Path, old: &Metadata, file: &File) -> std::io::Result<()> {
    const ACL: &str = "system.posix_acl_access";
    const GROUP: u32 = 0o070;

    // The service's sandbox denies every `chown`, even one that changes nothing.
    let new = file.metadata()?;
    let group = Some(old.gid()).filter(|gid| old.mode() & GROUP != 0 && *gid != new.gid());
    if old.uid() != new.uid() || group.is_some() {
        std::os::unix::fs::fchown(file, Some(old.uid()), group).map_err(|error| {
            let owner = format!("{}:{}", old.uid(), old.gid());
            std::io::Error::other(format!("failed to keep the owner {owner}: {error}"))
        })?;
    }
    rustix::fs::fchmod(file, Mode::from_raw_mode(old.mode() & 0o666))?;

    let mut acl = [0; 4096];
    match rustix::fs::lgetxattr(path, ACL, &mut acl[..]) {
        Ok(length) => Ok(rustix::fs::fsetxattr(
            file,
            ACL,
            &acl[..length],
            XattrFlags::empty(),
        )?),
        Err(Errno::NODATA | Errno::NOTSUP) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Like [`write_files`]. `prepare` is called with each new file before it has any content.
fn write_with(
    dir: &Path,
    files: &[(&str, &[u8])],
    mode: u32,
    prepare: impl Fn(&File) -> std::io::Result<()>,
) -> Result<(), SecretFileError> {
    // A slash would lead out of the directory.
    if let Some((name, _)) = files.iter().find(|(name, _)| name.contains('/')) {
        return Err(unusable(format!("invalid file name {name:?}")));
    }

    let handle = open_dir(dir)?;
    let write = || {
        for (name, bytes) in files {
            let path = dir.join(temp_name(name));
            let mut file = create_new(&handle, name, mode).map_err(io_error(&path))?;
            prepare(&file).map_err(io_error(&dir.join(name)))?;
            let written = file.write_all(bytes).and_then(|()| file.sync_all());
            written.map_err(io_error(&path))?;
        }
        for (name, _) in files {
            let renamed = rustix::fs::renameat(&handle, temp_name(name), &handle, *name);
            renamed.map_err(io_error(dir))?;
        }
        handle.sync_all().map_err(io_error(dir))
    };
    let written = write();
    if written.is_err() {
        for (name, _) in files {
            // The file may contain part of a secret. Ignore a failed removal and report the write error.
            let _ = rustix::fs::unlinkat(&handle, temp_name(name), AtFlags::empty());
        }
    }

    written
}

/// Returns the temporary name of a file.
fn temp_name(name: &str) -> String {
    format!(".{name}.new")
}

/// Creates the temporary file that will replace `target`, with the owner of that file where this user may set it.
fn create_new(dir: &File, target: &str, mode: u32) -> std::io::Result<File> {
    let name = &temp_name(target);
    match rustix::fs::unlinkat(dir, name, AtFlags::empty()) {
        // A process may have died while writing.
        Ok(()) | Err(Errno::NOENT) => {}
        Err(error) => return Err(error.into()),
    }

    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = rustix::fs::openat(dir, name, flags, Mode::from_raw_mode(mode))?;

    // The umask of a service would hide a public file from its readers.
    rustix::fs::fchmod(&file, Mode::from_raw_mode(mode))?;
    if let Ok(old) = rustix::fs::statat(dir, target, AtFlags::SYMLINK_NOFOLLOW)
        && uid() == 0
    {
        std::os::unix::fs::fchown(&file, Some(old.st_uid), Some(old.st_gid))?;
    }

    Ok(file.into())
}

/// Reads a file if it exists and is not accessible to others. The error contains the command that fixes it.
pub fn read_secret(dir: &Path, name: &str) -> Result<Option<Zeroizing<Vec<u8>>>, SecretFileError> {
    let path = &dir.join(name);
    let Some(file) = open(path, FileType::RegularFile, "regular file")? else {
        return Ok(None);
    };

    check_access(path, &file, SECRET_MODE)?;
    let length = file.metadata().map_err(io_error(path))?.len();
    if length > FILE_BYTES_MAX {
        let display_path = path.display();
        let quoted = quoted(path);
        return Err(unusable(format!(
            "{display_path} is larger than {FILE_BYTES_MAX} bytes, too large for a key or certificate; move it aside: mv \
             {quoted} {quoted}.old"
        )));
    }

    // Preallocated, so that no reallocation leaves a copy of the secret in memory.
    let capacity = usize::try_from(length).unwrap_or_default() + 64;
    let mut bytes = Zeroizing::new(Vec::with_capacity(capacity));
    let read = file.take(FILE_BYTES_MAX).read_to_end(&mut bytes);
    read.map_err(io_error(path))?;
    Ok(Some(bytes))
}

/// Reads a regular file of any owner, without following a link or blocking on a pipe.
pub fn read_public(dir: &Path, name: &str) -> Result<Vec<u8>, SecretFileError> {
    let path = &dir.join(name);
    let file = open(path, FileType::RegularFile, "regular file")?
        .ok_or_else(|| io_error(path)(Errno::NOENT))?;

    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX)
        .read_to_end(&mut bytes)
        .map_err(io_error(path))?;
    Ok(bytes)
}

/// Removes a file of the directory, if it exists.
pub fn remove(dir: &Path, name: &str) -> Result<(), SecretFileError> {
    let handle = open_dir(dir)?;
    match rustix::fs::unlinkat(&handle, name, AtFlags::empty()) {
        Ok(()) => handle.sync_all().map_err(io_error(dir)),
        Err(Errno::NOENT) => Ok(()),
        Err(error) => Err(io_error(&dir.join(name))(error)),
    }
}

fn open_dir(dir: &Path) -> Result<File, SecretFileError> {
    let opened = open(dir, FileType::Directory, "directory")?;
    opened.ok_or_else(|| {
        let display_path = dir.display();
        let quoted = quoted(dir);
        unusable(format!(
            "{display_path} does not exist: mkdir -m 700 {quoted}"
        ))
    })
}

/// Opens a file or directory if it exists. Links are not followed, as they could point to any file.
fn open(path: &Path, kind: FileType, expected: &str) -> Result<Option<File>, SecretFileError> {
    let display_path = path.display();
    let quoted = quoted(path);
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let handle = match safe_path::open(path, flags) {
        Ok(handle) => handle,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) if Errno::from_io_error(&error) == Some(Errno::LOOP) => {
            return Err(unusable(format!(
                "{display_path} is a symbolic link, which is not allowed for secrets; replace it with its target: rm {quoted}"
            )));
        }
        Err(error) => return Err(io_error(path)(error)),
    };
    let stat = rustix::fs::fstat(&handle).map_err(io_error(path))?;

    if FileType::from_raw_mode(stat.st_mode) == kind {
        Ok(Some(handle))
    } else {
        Err(unusable(format!(
            "{display_path} is not a {expected}; move it aside: mv {quoted} {quoted}.old"
        )))
    }
}

/// Checks owner and mode. Root may own a secret, because it can read all files anyway, and systemd provides
/// credentials that way.
fn check_access(path: &Path, file: &File, expected: u32) -> Result<(), SecretFileError> {
    let stat = rustix::fs::fstat(file).map_err(io_error(path))?;
    let uid = uid();
    let display_path = path.display();
    let quoted = quoted(path);
    if stat.st_uid != uid && stat.st_uid != 0 {
        let owner = stat.st_uid;
        return Err(SecretFileError {
            text: format!(
                "{display_path} belongs to user {owner}, but kvorum runs as user {uid}: chown {uid} {quoted}"
            ),
            is_owner_mismatch: true,
        });
    }

    match stat.st_mode & 0o7777 {
        mode if mode & GROUP_AND_OTHERS == 0 => Ok(()),
        mode => Err(unusable(format!(
            "{display_path} is accessible to other users (mode {mode:04o}): chmod {expected:o} {quoted}"
        ))),
    }
}

#[cfg(test)]
mod tests;
