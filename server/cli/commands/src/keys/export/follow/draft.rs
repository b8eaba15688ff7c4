//! The files that the folder should have. Their values are on disk, so memory depends only on the number of keys.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use kvorum_admin_api::display::escaped;
use kvorum_proto::mvccpb::Event;
use kvorum_proto::mvccpb::event::EventType;

use super::dir::{Stamp, parents};
use super::error::Outdated;
use super::folder::{Content, Current, Folder, Version};
use crate::keys::export::selection::{Selection, reason_to_skip};

/// Result of comparing a draft with the folder.
pub(super) enum Prepared<'a> {
    /// No key is a file, and the history does not show that the folder's files were deleted. The cluster may be a wrong one.
    NoKeys,
    Unchanged,
    Changed(&'a Current, Version<'a>),
}

pub(super) struct Draft<'a> {
    selection: &'a Selection,
    current: Current,
    files: BTreeMap<Vec<u8>, Content>,
    /// The existing keys that have been reported as skipped, by name.
    skipped: BTreeSet<Vec<u8>>,
    /// The files of the folder whose key no event has named. Empty once any key has been a file.
    unexplained: BTreeSet<Vec<u8>>,
}

impl<'a> Draft<'a> {
    /// Creates a draft without files.
    pub(super) fn new(selection: &'a Selection, folder: &Folder) -> Result<Self> {
        let current = folder.current()?;
        let names = current.listing.files.keys();
        Ok(Self {
            selection,
            unexplained: names
                .filter(|name| selection.can_be_file(name))
                .cloned()
                .collect(),
            current,
            files: BTreeMap::new(),
            skipped: BTreeSet::new(),
        })
    }

    /// Applies the change of a key. Returns `true` if that key was or is a file.
    pub(super) fn apply(&mut self, event: &Event, folder: &Folder) -> Result<bool> {
        let Some(kv) = &event.kv else {
            return Ok(false);
        };
        let Some(name) = self.selection.name(&kv.key) else {
            return Ok(false);
        };

        let was_file = self.files.remove(name).is_some() || self.unexplained.remove(name);
        let was_skipped = self.skipped.remove(name);
        if event.r#type() == EventType::Delete {
            return Ok(was_file);
        }

        if let Some(reason) = reason_to_skip(name, kv.lease) {
            if !was_skipped {
                self.warn_of_skipped(name, reason);
            }
            self.skipped.insert(name.to_vec());
            return Ok(was_file);
        }

        let content = folder.content(&self.current, name, &kv.value)?;
        self.files.insert(name.to_vec(), content);
        self.unexplained.clear();
        Ok(true)
    }

    /// Compares the draft with the folder.
    ///
    /// # Errors
    /// Fails if the folder lacks a file whose value the draft does not have either. All keys must then be read again.
    pub(super) fn prepare(&mut self, folder: &Folder) -> Result<Prepared<'_>> {
        self.current = folder.current()?;
        let existing = &self.current.listing.files;
        if self
            .unexplained
            .iter()
            .any(|name| existing.contains_key(name))
        {
            return Ok(Prepared::NoKeys);
        }

        let names = self.files.keys();
        let dirs: BTreeSet<&[u8]> = names.flat_map(|name| parents(name)).collect();
        let mut files = BTreeMap::new();
        let mut has_new_values = false;
        for (name, content) in &self.files {
            if dirs.contains(name.as_slice()) {
                self.warn_of_skipped(name, "other keys need a directory of that name");
                continue;
            }

            match content {
                Content::Current(stamp) => {
                    ensure!(existing.get(name) == Some(stamp), Outdated(escaped(name)))
                }
                Content::New { .. } => has_new_values = true,
            }
            files.insert(name.as_slice(), content);
        }

        let is_complete = folder.is_written()? && !folder.work.is_updating();
        if is_complete && !has_new_values && files.len() == existing.len() {
            return Ok(Prepared::Unchanged);
        }
        Ok(Prepared::Changed(&self.current, Version { files, dirs }))
    }

    /// Notes that the folder has these new files.
    pub(super) fn commit(&mut self, written: Vec<(Vec<u8>, Stamp)>, folder: &Folder) -> Result<()> {
        for (name, stamp) in written {
            self.files.insert(name, Content::Current(stamp));
        }
        self.current = folder.current()?;
        Ok(())
    }

    fn warn_of_skipped(&self, name: &[u8], reason: &str) {
        let key = [&self.selection.prefix[..], name].concat();
        eprintln!("warning: skipped {} ({reason})", escaped(&key));
    }
}
