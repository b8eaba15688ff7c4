//! The renames and deletions that take the folder from one revision to the next.
//!
//! Each new file first gets a hidden name in the folder itself. It thereby inherits the folder's security label and default ACL,
//! and can be renamed even if the folder is a mount point. The list is saved before the first rename, so that the exporter can
//! complete it after a crash, without a cluster.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read};

use anyhow::{Context as _, Result, ensure};
use kvorum_admin_api::display::escaped;
use serde::{Deserialize, Serialize};

use super::access::Access;
use super::dir::{Dir, Stamp, parents, split};
use super::error::Outdated;

/// Start of the hidden names. Programs that watch a directory ignore a name with a leading dot and an unknown extension.
const INCOMING: &str = ".kvorum-new.";

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Update {
    /// Path and content of each new file. Its position is the number in its hidden name.
    files: Vec<(Vec<u8>, Stamp)>,
    /// Paths to delete, with all that is below them.
    removed: Vec<Vec<u8>>,
}

impl Update {
    /// Writes a file under its hidden name.
    pub(super) fn add_file(
        &mut self,
        folder: &Dir,
        path: &[u8],
        mut content: impl Read,
        set_access: impl FnOnce(&File) -> io::Result<()>,
    ) -> io::Result<Stamp> {
        // A file without a name would not do: dnsmasq gets an event for it, and logs an error.
        let mut file = folder.create_file(&incoming(self.files.len()))?;
        io::copy(&mut content, &mut file)?;
        set_access(&file)?;

        let stamp = Stamp::from(&file.metadata()?);
        self.files.push((path.to_vec(), stamp));
        Ok(stamp)
    }

    pub(super) fn remove(&mut self, path: &[u8]) {
        self.removed.push(path.to_vec());
    }

    /// Makes the new files durable under their hidden names.
    pub(super) fn sync_files(&self, folder: &Dir) -> io::Result<()> {
        let names = Vec::from_iter((0..self.files.len()).map(incoming));
        let paths = names.iter().map(Vec::as_slice).chain([&b""[..]]);
        folder.sync(&Vec::from_iter(paths))
    }

    /// Performs the steps that are still to do, durably. Changes nothing if a new file is lost.
    pub(super) fn complete(&self, folder: &Dir, access: Access) -> Result<()> {
        let mut renames = Vec::new();
        for (number, (path, stamp)) in self.files.iter().enumerate() {
            let has_stamp = |path: &[u8]| {
                let metadata = folder.open_file(path).and_then(|file| file.metadata());
                metadata.is_ok_and(|metadata| Stamp::from(&metadata) == *stamp)
            };
            if has_stamp(&incoming(number)) {
                renames.push((incoming(number), path));
            } else {
                ensure!(has_stamp(path), Outdated(escaped(path)));
            }
        }

        let failed = |path: &[u8]| format!("failed to replace {}", escaped(path));
        for (name, path) in renames {
            rename(folder, &name, path, access).with_context(|| failed(path))?;
        }
        for path in &self.removed {
            let (parent, name) = split(path);
            let removed = folder.open_dir(parent).and_then(|dir| dir.remove(name));
            removed.with_context(|| failed(path))?;
        }

        let changed = self.files.iter().map(|(path, _)| path).chain(&self.removed);
        let dirs = changed.flat_map(|path| parents(path)).chain([&b""[..]]);
        Ok(folder.sync(&Vec::from_iter(BTreeSet::from_iter(dirs)))?)
    }
}

fn incoming(number: usize) -> Vec<u8> {
    format!("{INCOMING}{number}").into_bytes()
}

/// Returns `true` for the hidden name of a new file.
pub(super) fn is_incoming(path: &[u8]) -> bool {
    path.starts_with(INCOMING.as_bytes())
}

/// Deletes the new files that have not been renamed.
pub(super) fn discard_incoming(folder: &Dir) -> io::Result<()> {
    let names = folder.names()?.into_iter();
    names
        .filter(|name| is_incoming(name))
        .try_for_each(|name| folder.remove(&name))
}

/// Moves an entry of the folder to a path. Whatever is in the way is deleted: a file or link in place of a directory, or a
/// directory in place of the file.
fn rename(folder: &Dir, from: &[u8], path: &[u8], access: Access) -> io::Result<()> {
    let mut dir = folder.open_dir(b"")?;
    for (_, name) in parents(path).map(split) {
        if dir.metadata(name)?.is_some_and(|found| !found.is_dir()) {
            dir.remove(name)?;
        }
        dir = dir.create_dir(name)?;
        access.set_on_dir(&dir.0)?;
    }

    let (_, name) = split(path);
    if dir.metadata(name)?.is_some_and(|found| found.is_dir()) {
        dir.remove(name)?;
    }
    folder.move_entry(from, &dir, name)
}
