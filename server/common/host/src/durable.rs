//! File operations whose effect survives a power failure once they have returned.
//!
//! A file's content and its name are stored separately: syncing the file persists the content, and only syncing the
//! directory persists a new, changed or removed name. Every function here does both where both are needed. A missing
//! sync changes nothing that an ordinary test can observe, so `tests/architecture` keeps renames and syncs out of other
//! code, and `tests/it/storage/durability` checks the system calls of this code.
//!
//! After an error, the operation may or may not have taken effect.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// Mode of created files: accessible only to their owner.
const FILE_MODE: u32 = 0o600;

/// Creates or overwrites a file. A power failure during the call can leave it incomplete; [`replace`] prevents that.
pub fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    write_content(path, content)?;
    sync_parent(path)
}

/// Creates or replaces a file atomically, by writing to `temporary` and renaming that. After a crash, `path` has its old
/// or its new content, and `temporary` may remain.
pub fn replace(path: &Path, temporary: &Path, content: &[u8]) -> io::Result<()> {
    write_content(temporary, content)?;
    rename(temporary, path)
}

/// Copies a file, with its permissions.
pub fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::copy(from, to)?;
    sync_file(&File::open(to)?, to)
}

/// Renames a file or directory whose content is already durable. An existing file at `to` is replaced.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;

    // The new name first: a crash between the syncs then leaves two names instead of none.
    sync_parent(to)?;
    if parent(from) != parent(to) {
        sync_parent(from)?;
    }
    Ok(())
}

/// Persists the content and the name of a file that the caller has created at `path` and written.
pub fn sync_file(file: &File, path: &Path) -> io::Result<()> {
    file.sync_all()?;
    sync_parent(path)
}

/// Like [`sync_file`], for a file that a command writes where its user chooses.
///
/// That may be a directory that cannot be synced: one that the user may write but not read, or one on a shared folder.
/// The file is as safe there as it can be, so that is no error.
pub fn sync_output(file: &File, path: &Path) -> io::Result<()> {
    file.sync_all()?;
    sync_parent_if_possible(path)
}

/// Like [`rename`] within one directory, for a file that [`sync_output`] has synced.
pub fn rename_output(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_parent_if_possible(to)
}

/// Persists that `path` was created or removed.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    sync_dir(parent(path))
}

/// Persists the names that were created, changed or removed in a directory.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    // With the dot, opening anything but a directory fails. A named pipe in its place would block.
    File::open(dir.join("."))?.sync_all()
}

fn sync_parent_if_possible(path: &Path) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};

    match sync_parent(path) {
        Err(error) if matches!(error.kind(), InvalidInput | PermissionDenied | Unsupported) => {
            Ok(())
        }
        synced => synced,
    }
}

fn write_content(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut options = File::options();
    options.write(true).create(true).truncate(true);

    let mut file = options.mode(FILE_MODE).open(path)?;
    file.write_all(content)?;
    file.sync_all()
}

fn parent(path: &Path) -> &Path {
    // The parent of a bare file name is the empty path, which cannot be opened.
    let parent = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}
