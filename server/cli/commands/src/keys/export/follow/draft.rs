//! The files that the folder should have. Their values are on disk, so memory depends only on the number of keys.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use kvorum_admin_api::display::escaped;
use kvorum_proto::mvccpb::event::EventType;
use kvorum_proto::mvccpb::{Event, KeyValue};

use super::folder::{Current, Folder, Stamp, Temporary};
use crate::keys::export::selection::{Selection, invalid_name, omission};

/// Longest path below the folder, in bytes. It leaves space for the folder's own path, and limits the depth.
const PATH_BYTES_MAX: usize = 1024;

struct DraftFile {
    stamp: Stamp,
    /// `None` if the folder already has this file.
    new: Option<Temporary>,
}

/// Result of comparing a draft with the folder.
pub(super) enum Prepared {
    /// No key is a file.
    Empty,
    Unchanged,
    Version(Temporary),
}

pub(super) struct Draft<'a> {
    selection: &'a Selection,
    current: Current,
    files: BTreeMap<Vec<u8>, DraftFile>,
    /// The existing keys that have been reported as skipped, by name.
    skipped: BTreeSet<Vec<u8>>,
}

impl<'a> Draft<'a> {
    /// Creates a draft without files.
    pub(super) fn new(selection: &'a Selection, folder: &Folder) -> Result<Self> {
        Ok(Self {
            selection,
            current: folder.current()?,
            files: BTreeMap::new(),
            skipped: BTreeSet::new(),
        })
    }

    /// Applies the change of a key. Returns `true` if that key was or is a file.
    pub(super) fn apply(&mut self, event: &Event, folder: &mut Folder) -> Result<bool> {
        let Some(kv) = &event.kv else {
            return Ok(false);
        };
        let Some(name) = self.selection.name(&kv.key) else {
            return Ok(false);
        };

        let was_file = self.files.remove(name).is_some();
        let was_skipped = self.skipped.remove(name);
        if event.r#type() == EventType::Delete {
            return Ok(was_file);
        }

        if let Some(reason) = reason_to_skip(name, kv) {
            if !was_skipped {
                self.warn_of_skipped(name, reason);
            }
            self.skipped.insert(name.to_vec());
            return Ok(was_file);
        }

        let (stamp, new) = match folder.find(&self.current, name, &kv.value) {
            Some(stamp) => (stamp, None),
            None => {
                let (stamp, new) = folder.write(&kv.value)?;
                (stamp, Some(new))
            }
        };
        self.files.insert(name.to_vec(), DraftFile { stamp, new });
        Ok(true)
    }

    /// Builds the next version of the folder, if the draft differs from it.
    ///
    /// # Errors
    /// Fails if the folder lacks a file whose value the draft does not have either. All keys must then be read again.
    pub(super) fn prepare(&mut self, folder: &mut Folder) -> Result<Prepared> {
        if self.files.is_empty() {
            return Ok(Prepared::Empty);
        }
        self.current = folder.current()?;

        let names = self.files.keys();
        let dirs: BTreeSet<&[u8]> = names.flat_map(|name| parents(name)).collect();
        let mut files = Vec::new();
        for (name, file) in &self.files {
            if dirs.contains(name.as_slice()) {
                self.warn_of_skipped(name, "other keys need a directory of that name");
                continue;
            }

            ensure!(
                file.new.is_some() || self.current.files.get(name) == Some(&file.stamp),
                "{} is missing or modified",
                escaped(name)
            );
            files.push((name.as_slice(), file.new.as_ref()));
        }

        let has_new_values = files.iter().any(|(_, new)| new.is_some());
        if !has_new_values && files.len() == self.current.files.len() {
            return Ok(Prepared::Unchanged);
        }
        let version = folder.build(&self.current, &dirs, &files)?;
        Ok(Prepared::Version(version))
    }

    /// Notes that the folder has switched to the prepared version.
    pub(super) fn commit(&mut self, folder: &Folder) -> Result<()> {
        self.current = folder.current()?;
        for (name, file) in &mut self.files {
            // A file that has given way to a directory keeps its value here.
            if self.current.files.contains_key(name) {
                file.new = None;
            }
        }
        Ok(())
    }

    fn warn_of_skipped(&self, name: &[u8], reason: &str) {
        let key = [&self.selection.prefix[..], name].concat();
        eprintln!("warning: skipped {} ({reason})", escaped(&key));
    }
}

fn reason_to_skip(name: &[u8], kv: &KeyValue) -> Option<&'static str> {
    let too_long = (name.len() > PATH_BYTES_MAX).then_some("its name is too long");
    omission(name, kv.lease).or(invalid_name(name)).or(too_long)
}

/// Returns the directories on the path of a file.
fn parents(name: &[u8]) -> impl Iterator<Item = &[u8]> {
    let slashes = (0..name.len()).filter(move |position| name[*position] == b'/');
    slashes.map(move |position| &name[..position])
}
