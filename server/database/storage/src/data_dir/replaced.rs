//! The files of a host's earlier members, in `replaced/`.
//!
//! `kept-N` may hold writes that the cluster lacks, so only an administrator removes it. `last` is known to hold none. Its
//! successor takes its place, and it is deleted if the member needs its space.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use kvorum_host::durable;

use super::layout::CORRUPT;
use super::marker::{Marker, may_exist};
use super::{
    DIR_MODE, DataDir, DataDirError, IDENTITY, LOG, REPLACED, STATE, is_host_entry, is_own_entry,
};
use crate::error::StorageError;

const KEPT_PREFIX: &str = "kept-";
const LAST: &str = "last";
/// Empty file in a `last` that may be deleted for its space. It is written after the move, and deleted after the files.
const EXPENDABLE: &str = "expendable";

impl DataDir {
    /// Moves the files of the member into a new directory below `replaced/`, and returns that. They are a data directory
    /// of their own there. Unless `is_kept`, they are deleted when the next such member is set aside, or by
    /// [`delete_expendable`].
    ///
    /// After a crash, the files are divided between both directories. All are kept, and neither part can start.
    ///
    /// # Errors
    /// Fails if a file cannot be moved.
    pub fn set_aside(self, is_kept: bool) -> Result<PathBuf, StorageError> {
        let moved = move_member(&self.path, is_kept);
        let replaced = self.path.join(REPLACED);
        moved.map_err(|error| StorageError::io(&replaced, "move the member's files into", error))
    }

    /// Like [`set_aside`](Self::set_aside), for a member that needs its identity and its keys until it has new ones: moves
    /// the log and the state store, and copies the identity. Returns `None` if there is nothing to move.
    ///
    /// After a crash, a second call completes the move, and the files are kept.
    ///
    /// # Errors
    /// Fails if a file cannot be moved.
    pub fn set_data_aside(&self, is_kept: bool) -> io::Result<Option<PathBuf>> {
        let dir = &self.path;
        let names = data_entries(dir)?;
        if names.is_empty() {
            return Ok(None);
        }

        if let Some(kept) = interrupted_move(dir, &names) {
            return move_entries(dir, &names, kept, true).map(Some);
        }

        let kept = create_kept(dir)?;
        if may_exist(&dir.join(IDENTITY)) {
            durable::copy(&dir.join(IDENTITY), &kept.join(IDENTITY))?;
        }
        move_entries(dir, &names, kept, is_kept).map(Some)
    }

    /// Copies the state store into a new `kept-N`, and returns that directory.
    ///
    /// # Errors
    /// Fails if the disk has no space for the copy.
    pub fn keep_state_copy(&self) -> io::Result<PathBuf> {
        let kept = create_kept(&self.path)?;
        durable::copy(&self.path.join(STATE), &kept.join(STATE))?;
        Ok(kept)
    }

    /// Reverses [`set_aside`](Self::set_aside) for the directory `source`. The current member is set aside and kept.
    /// Returns its directory; `None` if there was no member, or an interrupted call has moved it already.
    ///
    /// After a crash, the data directory counts as an interrupted restore, and a second call completes the move.
    ///
    /// # Errors
    /// Fails if `source` has no member or is in use, or if a file cannot be moved.
    pub fn reinstate(&self, source: &Path) -> Result<Option<PathBuf>, DataDirError> {
        let failed = |error| StorageError::io(source, "reinstate", error);
        let source_text = source.display().to_string();

        let interrupted = Marker::Restoring.read(&self.path).map_err(failed)?;
        let is_resumed = interrupted.as_ref() == Some(&source_text);
        if !is_resumed && !source.join(IDENTITY).exists() {
            return Err(DataDirError::UnknownFiles {
                path: source.to_owned(),
                found: format!("no {IDENTITY}"),
                action: "specify a directory that `kvorum status` names",
            });
        }
        let _source_lock = super::lock(source)?;

        let mut displaced = None;
        if !is_resumed {
            if !member_entries(&self.path).map_err(failed)?.is_empty() {
                displaced = Some(move_member(&self.path, true).map_err(failed)?);
            }
            Marker::Restoring
                .set(&self.path, &source_text)
                .map_err(failed)?;
        }

        move_back(source, &self.path).map_err(failed)?;
        Ok(displaced)
    }
}

/// Returns the entries of a directory that belong to its member. The identity is first, because the rest counts as
/// corrupt without it, and the fence is last.
fn member_entries(dir: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir)? {
        names.extend(entry?.file_name().into_string());
    }

    names.retain(|name| is_own_entry(name) && !is_host_entry(name));
    names.sort_by_key(|name| (name != IDENTITY, name == Marker::Fenced.name()));
    Ok(names)
}

/// Returns the log unless it is empty, and the state store if it exists. The log is first, because without it, the rest
/// is never considered expendable.
fn data_entries(dir: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    if may_exist(&dir.join(LOG)) && fs::read_dir(dir.join(LOG))?.next().is_some() {
        names.push(LOG.to_owned());
    }
    if may_exist(&dir.join(STATE)) {
        names.push(STATE.to_owned());
    }
    Ok(names)
}

/// Returns the directory that has a copy of this member's identity, but none of the entries `names` yet.
fn interrupted_move(dir: &Path, names: &[String]) -> Option<PathBuf> {
    let identity = fs::read(dir.join(IDENTITY)).ok()?;
    kept_directories(dir).into_iter().find(|kept| {
        fs::read(kept.join(IDENTITY)).is_ok_and(|copy| copy == identity)
            && !names.iter().any(|name| may_exist(&kept.join(name)))
    })
}

fn move_member(dir: &Path, is_kept: bool) -> io::Result<PathBuf> {
    move_entries(dir, &member_entries(dir)?, create_kept(dir)?, is_kept)
}

/// Turns the directory [`CORRUPT`] into a `kept-N`, if it exists.
pub(super) fn adopt_corrupt_directory(dir: &Path) -> io::Result<()> {
    let corrupt = dir.join(CORRUPT);
    if !corrupt.is_dir() {
        return Ok(());
    }

    create_dir(&dir.join(REPLACED))?;
    durable::rename(&corrupt, &next_kept(dir))
}

/// Creates the first `kept-N` that does not exist.
fn create_kept(dir: &Path) -> io::Result<PathBuf> {
    let kept = next_kept(dir);
    create_dir(&kept)?;
    durable::sync_dir(dir)?;
    Ok(kept)
}

fn next_kept(dir: &Path) -> PathBuf {
    let replaced = dir.join(REPLACED);
    let mut numbered = (1..).map(|number: u64| replaced.join(format!("{KEPT_PREFIX}{number}")));
    numbered
        .find(|path| !path.exists())
        .expect("the sequence has no end")
}

fn create_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new()
        .recursive(true)
        .mode(DIR_MODE)
        .create(path)?;
    durable::sync_parent(path)
}

/// Moves entries of `dir` into `kept`, which then becomes `last` unless `is_kept`. Returns where they are.
fn move_entries(dir: &Path, names: &[String], kept: PathBuf, is_kept: bool) -> io::Result<PathBuf> {
    for name in names {
        durable::rename(&dir.join(name), &kept.join(name))?;
    }
    if is_kept {
        return Ok(kept);
    }

    let last = dir.join(REPLACED).join(LAST);
    if may_exist(&last) {
        fs::remove_dir_all(&last)?;
    }
    durable::rename(&kept, &last)?;
    durable::write(&last.join(EXPENDABLE), &[])?;
    Ok(last)
}

fn move_back(source: &Path, dir: &Path) -> io::Result<()> {
    for name in member_entries(source)?.iter().rev() {
        durable::rename(&source.join(name), &dir.join(name))?;
    }
    Marker::Restoring.clear(dir)?;

    // Files that an administrator has put there stay, and so does their directory.
    for name in [super::LOCK, EXPENDABLE] {
        if may_exist(&source.join(name)) {
            fs::remove_file(source.join(name))?;
        }
    }
    match fs::remove_dir(source) {
        Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(()),
        removed => removed,
    }
}

/// Deletes the earlier files that hold no write that the cluster lacks. Returns their directory, if there was one.
///
/// # Errors
/// Fails if a file cannot be deleted.
pub fn delete_expendable(data_dir: &Path) -> io::Result<Option<PathBuf>> {
    let last = data_dir.join(REPLACED).join(LAST);
    if !last.join(EXPENDABLE).exists() {
        return Ok(None);
    }

    // The mark goes last, so that the next call completes an interrupted one.
    for name in member_entries(&last)? {
        let path = last.join(name);
        if path.symlink_metadata()?.is_dir() {
            fs::remove_dir_all(path)?;
        } else {
            fs::remove_file(path)?;
        }
    }
    fs::remove_dir_all(&last)?;
    Ok(Some(last))
}

/// Returns all directories with earlier files, sorted by name.
#[must_use]
pub fn replaced_directories(data_dir: &Path) -> Vec<PathBuf> {
    let mut paths = kept_directories(data_dir);
    paths.extend(last_directory(data_dir));
    paths
}

/// Returns the directory `last`, if it exists.
#[must_use]
pub fn last_directory(data_dir: &Path) -> Option<PathBuf> {
    Some(data_dir.join(REPLACED).join(LAST)).filter(|last| last.exists())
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
