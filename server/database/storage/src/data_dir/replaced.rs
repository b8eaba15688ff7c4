//! The files of a host's earlier members, in `replaced/`.
//!
//! `kept-N` may hold writes that the cluster lacks, so only an administrator removes it. `last` is known to hold none, and
//! its successor takes its place.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use kvorum_host::durable;

use super::marker::{Marker, may_exist};
use super::{DIR_MODE, DataDir, IDENTITY, REPLACED, is_host_entry, is_own_entry};
use crate::error::StorageError;

const KEPT_PREFIX: &str = "kept-";
const LAST: &str = "last";

impl DataDir {
    /// Moves the files of the member into a new directory below `replaced/`, and returns that. They are a data directory
    /// of their own there. Unless `is_kept`, they are deleted when the next such member is set aside.
    ///
    /// After a crash, the files are divided between both directories. All are kept, and neither part can start.
    ///
    /// # Errors
    /// Fails if a file cannot be moved.
    pub fn set_aside(self, is_kept: bool) -> Result<PathBuf, StorageError> {
        let replaced = self.path.join(REPLACED);
        let moved = move_member(&self.path, &replaced, is_kept);
        moved.map_err(|error| StorageError::io(&replaced, "move the member's files into", error))
    }
}

fn move_member(dir: &Path, replaced: &Path, is_kept: bool) -> io::Result<PathBuf> {
    let mut numbered = (1..).map(|number: u64| replaced.join(format!("{KEPT_PREFIX}{number}")));
    let kept = numbered
        .find(|path| !path.exists())
        .expect("the sequence has no end");
    DirBuilder::new()
        .recursive(true)
        .mode(DIR_MODE)
        .create(&kept)?;
    durable::sync_dir(replaced)?;
    durable::sync_dir(dir)?;

    let mut names = Vec::new();
    for entry in fs::read_dir(dir)? {
        names.extend(entry?.file_name().into_string());
    }
    names.retain(|name| is_own_entry(name) && !is_host_entry(name));

    // Without the identity, the rest counts as corrupt.
    names.sort_by_key(|name| (name != IDENTITY, name == Marker::Fenced.name()));
    for name in names {
        durable::rename(&dir.join(&name), &kept.join(&name))?;
    }
    if is_kept {
        return Ok(kept);
    }

    let last = replaced.join(LAST);
    if may_exist(&last) {
        fs::remove_dir_all(&last)?;
    }
    durable::rename(&kept, &last)?;
    Ok(last)
}

/// Returns the directories with earlier files that only an administrator may remove, sorted by name.
#[must_use]
pub fn kept_directories(data_dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(data_dir.join(REPLACED))
        .into_iter()
        .flatten()
        .flatten();
    let kept = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(KEPT_PREFIX));
    let mut paths: Vec<_> = kept.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}
