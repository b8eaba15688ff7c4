//! Durable file operations whose errors name the path.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::Result;
use kvorum_host::durable;
use kvorum_host::durable::sync_parent;

/// Returns a `map_err` adapter that adds the context "failed to `action` `path`".
pub(super) fn failed(action: &str, path: &Path) -> impl FnOnce(io::Error) -> anyhow::Error + use<> {
    let context = format!("failed to {action} {}", path.display());
    move |error| anyhow::Error::new(error).context(context)
}

/// Returns `true` if the path exists. An unreadable directory is an error, as it may hold data.
pub(super) fn exists(path: &Path) -> Result<bool> {
    path.try_exists().map_err(failed("read", path))
}

/// Returns the entries of a directory; none if it is missing.
pub(super) fn list(dir: &Path) -> Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(failed("read", dir))?,
    };
    let paths: io::Result<_> = entries.map(|entry| Ok(entry?.path())).collect();
    paths.map_err(failed("read", dir))
}

pub(super) fn create_dir(dir: &Path) -> Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
    created
        .and_then(|()| sync_parent(dir))
        .map_err(failed("create", dir))
}

pub(super) fn remove_dir(dir: &Path) -> Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed
            .and_then(|()| sync_parent(dir))
            .map_err(failed("remove", dir)),
    }
}

pub(super) fn rename(from: &Path, to: &Path) -> Result<()> {
    durable::rename(from, to).map_err(failed("move", from))
}

/// Moves a file or directory into `dir`, which is created if necessary.
pub(super) fn move_into(path: &Path, dir: &Path) -> Result<()> {
    create_dir(dir)?;
    rename(path, &dir.join(path.file_name().unwrap_or_default()))
}

/// Creates or replaces a file atomically, with its directory.
pub(super) fn write(path: &Path, content: &[u8]) -> Result<()> {
    path.parent().map_or(Ok(()), create_dir)?;
    durable::replace(path, &path.with_extension("tmp"), content).map_err(failed("write", path))
}

/// Returns `dir/name`, or `dir/name.2` and so on if that exists.
pub(super) fn unused_path(dir: &Path, name: &str) -> PathBuf {
    let mut path = dir.join(name);
    let mut number = 1;
    while path.exists() {
        number += 1;
        path = dir.join(format!("{name}.{number}"));
    }
    path
}

/// Returns the most recent existing path in the sequence of [`unused_path`].
pub(super) fn latest_path(dir: &Path, name: &str) -> Option<PathBuf> {
    let numbered = (2..).map(|number: u64| dir.join(format!("{name}.{number}")));
    let paths = [dir.join(name)].into_iter().chain(numbered);
    paths.take_while(|path| path.exists()).last()
}

pub(super) fn remove_file(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed
            .and_then(|()| sync_parent(path))
            .map_err(failed("remove", path)),
    }
}
