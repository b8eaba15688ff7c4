//! Compares a catalog with a listing of all files.
//!
//! A month of a busy site has a quarter of a million files, so the listing is reduced to the links between them.

use std::collections::{BTreeSet, HashMap, HashSet};

use super::Catalog;
use crate::format::{BackupFile, Entry, EntryKind, SnapshotFile};

/// What a comparison needs to know about the files in a target.
#[derive(Debug)]
pub(crate) struct FileIndex {
    /// Order of the newest entry that was written before the listing. Later ones may or may not be listed.
    last_order: i64,
    /// Order of the last handover. The entries before it are signed with another key.
    handover_order: i64,
    /// Link of each entry, with that of its parent.
    parents: HashMap<u64, u64>,
    snapshots: BTreeSet<SnapshotFile>,
}

/// How the files differ from a catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Comparison {
    Equal,
    /// None is missing, and the catalog lacks some.
    HasMore,
    IsMissingFiles,
}

impl FileIndex {
    /// Returns an empty index, for a listing that starts now.
    pub(crate) fn new(catalog: &Catalog) -> Self {
        let handover = catalog
            .entries()
            .rfind(|entry| entry.kind == EntryKind::Handover);
        Self {
            last_order: catalog.entries().next_back().map_or(0, |last| last.order),
            handover_order: handover.map_or(0, |entry| entry.order),
            parents: HashMap::new(),
            snapshots: BTreeSet::new(),
        }
    }

    /// Adds a listed file. `is_signed` says whether the current key authenticates an entry.
    pub(crate) fn add(&mut self, file: BackupFile, is_signed: impl FnOnce(&Entry) -> bool) {
        match file {
            BackupFile::Snapshot(file) => {
                self.snapshots.insert(file);
            }
            BackupFile::Entry(entry) => {
                let is_trusted = entry.order < self.handover_order || is_signed(&entry);
                if is_trusted && entry.order <= self.last_order {
                    self.parents.insert(entry.link(), entry.parent);
                }
            }
        }
    }

    /// Returns the number of files from `link` back to just after `ancestor`, or `None` if one of them is missing.
    fn distance(&self, mut link: u64, ancestor: u64) -> Option<usize> {
        // Bounded, because names that are not authenticated can form a loop.
        for count in 1..=self.parents.len() {
            link = *self.parents.get(&link)?;
            if link == ancestor {
                return Some(count);
            }
        }
        None
    }
}

impl Catalog {
    /// Compares the files with the entries, including those that a summary has left out.
    pub(crate) fn compare(&self, files: &FileIndex) -> Comparison {
        let links: HashSet<u64> = self.entries().map(Entry::link).collect();
        let mut found = 0;
        let mut has_more = false;

        for entry in self
            .entries()
            .filter(|entry| entry.order <= files.last_order)
        {
            let count = if links.contains(&entry.parent) {
                files.distance(entry.link(), entry.parent)
            } else {
                files.parents.contains_key(&entry.link()).then_some(1)
            };
            let Some(count) = count else {
                return Comparison::IsMissingFiles;
            };
            found += count;

            if entry.kind == EntryKind::Snapshot {
                let file = entry.snapshot_file();
                match (
                    self.snapshots.contains_key(&file),
                    files.snapshots.contains(&file),
                ) {
                    (true, false) => return Comparison::IsMissingFiles,
                    (false, true) => has_more = true,
                    _ => {}
                }
            }
        }

        if has_more || found < files.parents.len() {
            Comparison::HasMore
        } else {
            Comparison::Equal
        }
    }
}
