//! The exported folder. It is one directory for its whole life, so that watchers and mounts keep working. Its files are replaced
//! by renames, and never modified.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs::{File, Permissions};
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use kvorum_admin_api::display::escaped;
use kvorum_key_files::is_script;
use kvorum_pki::safe_path;
use rustix::fs::OFlags;
use rustix::process::geteuid;

use super::access::Access;
use super::dir::{Dir, Listing, Stamp, split};
use super::error::Outdated;
use super::update::{Update, discard_incoming, is_incoming};
use super::work_dir::{Temporary, WRITABLE_BY_OTHERS, WorkDir};
use crate::keys::export::selection::LOST_AND_FOUND;

/// File that the first update adds. Its name is hidden, so no key can have it. It is empty if the exporter has also created the
/// folder.
const MARKER: &[u8] = b".kvorum-export";
/// Content of the marker in a folder whose owner and permissions someone else has chosen.
const PREPARED: &[u8] = b"prepared\n";

/// The folder as it was when it was listed. It has no files if it does not exist.
pub(super) struct Current {
    dir: Option<Dir>,
    pub(super) listing: Listing,
}

impl Current {
    /// Opens a file, unless it has changed since it had this stamp.
    fn open(&self, path: &[u8], stamp: Stamp) -> Result<File> {
        let file = self.dir.as_ref().and_then(|dir| dir.open_file(path).ok());
        let has_stamp = |file: &File| {
            file.metadata()
                .is_ok_and(|found| Stamp::from(&found) == stamp)
        };
        Ok(file
            .filter(has_stamp)
            .ok_or_else(|| Outdated(escaped(path)))?)
    }
}

/// Content of a file.
pub(super) enum Content {
    /// The folder has it.
    Current(Stamp),
    New {
        value: Temporary,
        is_script: bool,
    },
}

/// All that the folder should have, by path.
pub(super) struct Version<'a> {
    pub(super) files: BTreeMap<&'a [u8], &'a Content>,
    pub(super) dirs: BTreeSet<&'a [u8]>,
}

/// The exported folder, locked against other exporters.
pub(super) struct Folder {
    name: Vec<u8>,
    parent: Dir,
    access: Access,
    /// Two containers can share the folder without sharing the work directory.
    _lock: Option<Dir>,
    pub(super) work: WorkDir,
}

impl Folder {
    /// Opens the folder at an absolute path, which need not exist. Needs no disk space if an exporter has written it.
    pub(super) fn open(path: &Path, access: Access) -> Result<Self> {
        ensure!(Path::new("/proc/self/fd").exists(), "/proc must be mounted");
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
        let found = open_folder(&parent, name.as_bytes())?;
        found.as_ref().map(Dir::lock).transpose()?;

        let work_name = OsString::from_iter([OsStr::new("."), name, OsStr::new(".kvorum")]);
        let is_work_new = parent.metadata(work_name.as_bytes())?.is_none();
        let work_path = parent_path.join(work_name);
        let work = WorkDir::open(&parent, &work_path)
            .with_context(|| format!("failed to use {}", work_path.display()))?;

        // A container was replaced during an update, and its list is lost. An empty one cannot be completed.
        if let Some(dir) = found.as_ref().filter(|_| is_work_new)
            && dir.names()?.iter().any(|name| is_incoming(name))
        {
            work.begin_update(b"", true)?;
        }

        Ok(Self {
            _lock: found,
            name: name.as_bytes().to_vec(),
            parent,
            access,
            work,
        })
    }

    /// Completes an update that was interrupted. After an error, the folder stays between two revisions until the next one.
    pub(super) fn recover(&self) -> Result<()> {
        let Some(dir) = open_folder(&self.parent, &self.name)? else {
            return Ok(());
        };

        if let Some(saved) = self.work.read_update()? {
            let update: Update = serde_json::from_slice(&saved)
                .ok()
                .context("its list of files is lost")?;
            update.complete(&dir, self.access)?;
            self.work.end_update()?;
        }
        Ok(discard_incoming(&dir)?)
    }

    /// Returns `true` if an exporter has written the folder.
    pub(super) fn is_written(&self) -> Result<bool> {
        let dir = open_folder(&self.parent, &self.name)?;
        Ok(dir.map(|dir| has_marker(&dir)).transpose()? == Some(true))
    }

    /// Lists the folder.
    pub(super) fn current(&self) -> Result<Current> {
        self.work.check_path()?;

        let dir = open_folder(&self.parent, &self.name)?;
        let listing = dir.as_ref().map(|dir| dir.list(is_ignored)).transpose()?;
        Ok(Current {
            dir,
            listing: listing.unwrap_or_default(),
        })
    }

    /// Returns the current file at `path` if it needs no change, or else keeps the value for a later update.
    pub(super) fn content(
        &self,
        current: &Current,
        path: &[u8],
        value: &[u8],
    ) -> io::Result<Content> {
        if let Some(stamp) = self.find(current, path, value) {
            return Ok(Content::Current(stamp));
        }

        let is_script = is_script(value);
        let (value, file) = self.work.write(value)?;
        self.access.staged().set_on_file(&file, is_script)?;
        Ok(Content::New { value, is_script })
    }

    fn find(&self, current: &Current, path: &[u8], value: &[u8]) -> Option<Stamp> {
        let stamp = *current.listing.files.get(path)?;
        let file = current.open(path, stamp).ok()?;
        let (metadata, folder) = (
            file.metadata().ok()?,
            current.dir.as_ref()?.0.metadata().ok()?,
        );
        if !metadata.is_file() || metadata.len() != value.len() as u64 {
            return None;
        }

        let mut found = Vec::with_capacity(value.len());
        file.take(metadata.len()).read_to_end(&mut found).ok()?;
        (found == value && self.access.is_set_on(&metadata, is_script(value), &folder))
            .then_some(stamp)
    }

    /// Builds a copy of a version in the work directory.
    pub(super) fn stage(&self, current: &Current, version: &Version<'_>) -> Result<Temporary> {
        let staged = self.work.temporary();
        let (work, name) = staged.location();
        let root = work.create_dir(name)?;
        self.access.staged().set_on_dir(&root.0)?;

        // In sorted order, a directory precedes those in it.
        for (parent, name) in version.dirs.iter().copied().map(split) {
            let dir = root.open_dir(parent)?.create_dir(name)?;
            self.access.staged().set_on_dir(&dir.0)?;
        }

        let mut paths = Vec::from_iter(version.files.keys().copied());
        paths.sort_by_key(|path| split(path));
        for paths in paths.chunk_by(|one, other| split(one).0 == split(other).0) {
            let (parent, _) = split(paths[0]);
            let dir = root.open_dir(parent)?;
            // The files of another owner are copied anyway.
            let source = current.dir.as_ref().filter(|_| self.access.owner.is_none());
            let source = source.and_then(|folder| folder.open_dir(parent).ok());

            for path in paths {
                let (_, name) = split(path);
                match version.files[path] {
                    Content::New { value, .. } => {
                        let (work, value) = value.location();
                        dir.link(name, work, value)?;
                    }
                    Content::Current(stamp) => {
                        if !link_own(&dir, source.as_ref(), name, *stamp)? {
                            copy(&dir, name, current.open(path, *stamp)?)?;
                        }
                    }
                }
            }
        }
        Ok(staged)
    }

    /// Makes the folder equal to a version, durably. Returns the stamps of the new files.
    ///
    /// With `needs_exec`, it first records that the command is due, so that no crash can lose it.
    pub(super) fn update(
        &self,
        current: &Current,
        version: &Version<'_>,
        needs_exec: bool,
    ) -> Result<Vec<(Vec<u8>, Stamp)>> {
        let found = open_folder(&self.parent, &self.name)?;
        let inode = |dir: &Option<Dir>| Some(dir.as_ref()?.0.metadata().ok()?.ino());
        ensure!(
            inode(&found) == inode(&current.dir),
            Outdated("the folder".to_owned())
        );

        let dir = self.parent.create_dir(&self.name)?;
        let is_prepared = match dir.metadata(MARKER)? {
            Some(marker) => marker.len() > 0,
            None => found.is_some(),
        };
        if !is_prepared {
            self.access.set_on_dir(&dir.0)?;
        }
        if found.is_none() {
            self.parent.sync(&[b""])?;
        }

        discard_incoming(&dir)?;
        let mut update = Update::default();
        let stamps = self.write_files(&dir, version, is_prepared, &mut update);
        let stamps = stamps.inspect_err(|_| drop(discard_incoming(&dir)))?;
        for path in removed(&current.listing, version) {
            update.remove(path);
        }

        self.work
            .begin_update(&serde_json::to_vec(&update)?, needs_exec)?;
        update.complete(&dir, self.access)?;
        self.work.end_update()?;
        Ok(stamps)
    }

    fn write_files(
        &self,
        dir: &Dir,
        version: &Version<'_>,
        is_prepared: bool,
        update: &mut Update,
    ) -> Result<Vec<(Vec<u8>, Stamp)>> {
        // It comes first, because files without it would make the folder a foreign one.
        if !has_marker(dir)? {
            let content = if is_prepared { PREPARED } else { b"" };
            update.add_file(dir, MARKER, content, |file| {
                self.access.staged().set_on_file(file, false)
            })?;
        }

        let mut stamps = Vec::new();
        for (path, content) in &version.files {
            if let Content::New { value, is_script } = content {
                let set_access = |file: &File| self.access.set_on_file(file, *is_script);
                let stamp = update.add_file(dir, path, value.open()?, set_access);
                let stamp = stamp.with_context(|| format!("failed to write {}", escaped(path)))?;
                stamps.push((path.to_vec(), stamp));
            }
        }
        update.sync_files(dir)?;
        Ok(stamps)
    }
}

/// Links a file of the folder into a staged directory. Returns `false` if the file has changed, if another user could change it,
/// or if the folder is a mount point.
fn link_own(staged: &Dir, source: Option<&Dir>, name: &[u8], stamp: Stamp) -> io::Result<bool> {
    if source.is_none_or(|source| staged.link(name, source, name).is_err()) {
        return Ok(false);
    }

    let linked = staged.metadata(name)?;
    let is_own =
        linked.is_some_and(|file| Stamp::from(&file) == stamp && file.uid() == geteuid().as_raw());
    if !is_own {
        staged.remove(name)?;
    }
    Ok(is_own)
}

fn copy(staged: &Dir, name: &[u8], mut file: File) -> io::Result<()> {
    let mut copy = staged.create_file(name)?;
    io::copy(&mut file, &mut copy)?;
    copy.set_permissions(Permissions::from_mode(file.metadata()?.mode() & 0o755))
}

/// Returns the outermost paths that a version has no use for. The renames replace a file with a directory, and the reverse.
fn removed<'a>(current: &'a Listing, version: &Version<'_>) -> Vec<&'a [u8]> {
    let paths = current.files.keys().chain(&current.dirs).map(Vec::as_slice);
    let is_removed = |path: &&[u8]| {
        let (parent, _) = split(path);
        (parent.is_empty() || version.dirs.contains(parent))
            && !version.dirs.contains(path)
            && !version.files.contains_key(path)
    };
    paths.filter(is_removed).collect()
}

/// Returns `true` for the entries of the folder that stand for no key.
fn is_ignored(path: &[u8]) -> bool {
    path == MARKER || path == LOST_AND_FOUND || is_incoming(path)
}

/// In a directory that several users may write, only the marker of its owner or of this user counts.
fn has_marker(dir: &Dir) -> io::Result<bool> {
    let folder = dir.0.metadata()?;
    let is_trusted = |uid| {
        folder.mode() & WRITABLE_BY_OTHERS == 0 || [geteuid().as_raw(), folder.uid()].contains(&uid)
    };

    let marker = dir.metadata(MARKER)?;
    Ok(marker.is_some_and(|marker| marker.is_file() && is_trusted(marker.uid())))
}

/// Opens the folder if it exists, and fails unless it is empty or an exporter has written it.
fn open_folder(parent: &Dir, name: &[u8]) -> Result<Option<Dir>> {
    match parent.metadata(name)? {
        None => return Ok(None),
        Some(found) if found.is_symlink() => bail!("it is a link; use the real path"),
        Some(_) => {}
    }

    let dir = parent.open_dir(name)?;
    ensure!(
        has_marker(&dir)? || dir.names()?.iter().all(|name| is_ignored(name)),
        "it has files, but was not created by --follow\nEmpty it, or choose a new directory."
    );
    Ok(Some(dir))
}
