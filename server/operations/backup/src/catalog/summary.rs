//! Condenses the part of a catalog that only restores need.
//!
//! A busy site writes thousands of files a day. The writer needs the names of those from its last snapshot on. Of the
//! earlier ones, the inventory and the retention depend only on a few *summary entries*, such as snapshots and forks. The
//! other entries are left out, and each summary entry is linked to the one before it. The timelines then keep their IDs,
//! their ranges and their snapshots.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::io::{Read as _, Write as _};
use std::ops::Range;

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;

use super::{Catalog, Timeline};
use crate::format::{BackupFile, Entry, EntryKind};

/// What a member must know to list only the recent files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CatalogSummary {
    /// Order of the first recent entry.
    pub(crate) recent_from: i64,
    /// The summary entries, and the recent entries whose parents are not recent.
    entries: Vec<Entry>,
}

impl CatalogSummary {
    /// Returns `recent_from` and the names, one per line, compressed with gzip.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut lines = vec![self.recent_from.to_string()];
        lines.extend(self.entries.iter().map(Entry::to_string));

        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        let written = encoder.write_all(lines.join("\n").as_bytes());
        written
            .and_then(|()| encoder.finish())
            .expect("writes to memory")
    }

    /// Returns `None` if the summary is incomplete or corrupt. Bytes after its end are ignored.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut text = String::new();
        GzDecoder::new(bytes).read_to_string(&mut text).ok()?;

        let mut lines = text.lines();
        let recent_from = lines.next()?.parse().ok()?;
        let entries = lines.map(|name| match BackupFile::parse(name)? {
            BackupFile::Entry(entry) => Some(entry),
            BackupFile::Snapshot(_) => None,
        });
        Some(Self {
            recent_from,
            entries: entries.collect::<Option<_>>()?,
        })
    }

    /// Adds the summary entries to a catalog of the recent files.
    ///
    /// Returns `None` if those files do not attach to the summary entries as they did: some have been deleted, the target is
    /// another one, or a writer has continued an earlier entry. Only a full listing then shows the timelines.
    pub(crate) fn complete(&self, mut recent: Catalog) -> Option<Catalog> {
        let (summary_entries, known): (Vec<Entry>, Vec<Entry>) = self
            .entries
            .iter()
            .copied()
            .partition(|entry| entry.order < self.recent_from);

        let mut starts = recent.chain_starts(self.recent_from);
        starts.retain(|start| start.parent != 0 || known.contains(start));
        if starts != known {
            return None;
        }

        recent.entries.extend(summary_entries);
        recent.summarized = 0..self.recent_from;
        Some(recent)
    }
}

impl Timeline {
    /// Returns the first entry that a restore of the latest state needs.
    fn first_recent(&self) -> Entry {
        let last = self.snapshots.last();
        self.entries[last.map_or(0, |base| self.first_needed(*base))]
    }

    /// Returns the entries that the range and the retention of this timeline depend on.
    fn summary_entries(&self) -> Vec<Entry> {
        let mut summary_entries = vec![self.entries[0], self.head()];
        for (index, entry) in self.entries.iter().enumerate() {
            if entry.kind == EntryKind::Snapshot {
                let state = self.entries[index.saturating_sub(1)];
                summary_entries.extend([self.entries[self.first_needed(*entry)], state, *entry]);
            } else if entry.kind == EntryKind::Handover {
                // It keeps its name, which includes the link to its parent.
                summary_entries.extend([self.entries[index.saturating_sub(1)], *entry]);
            }
        }

        // A timeline ends at its latest time, which a clock that was ahead has left in the middle.
        let mut latest = self.head().time;
        for entry in self.entries.iter().rev() {
            if entry.time > latest {
                latest = entry.time;
                summary_entries.push(*entry);
            }
        }
        summary_entries
    }
}

impl Catalog {
    /// Returns `true` for a summary entry, which is not the name of a file.
    pub(crate) fn is_summary(&self, entry: &Entry) -> bool {
        self.summarized.contains(&entry.order)
    }

    /// Returns `true` if the catalog has every entry that a restore of the timeline's latest state needs.
    pub(crate) fn has_recent_entries_of(&self, timeline: &Timeline) -> bool {
        timeline.first_recent().order >= self.summarized.end
    }

    /// Keeps only the summary entries before the last snapshot of the timeline that ends at `head`, or else of the newest
    /// one. Returns `None` if there is no entry.
    ///
    /// Summary entries are not valid names of files, so the catalog can no longer plan a restore.
    pub(crate) fn condense(&mut self, head: Option<Entry>) -> Option<CatalogSummary> {
        let timelines = self.timelines();
        let own = timelines
            .iter()
            .find(|timeline| Some(timeline.head()) == head);
        let first = own.or(timelines.first())?.first_recent().order;
        let first = head.map_or(first, |head| head.order.min(first));
        let recent_from = first.max(self.summarized.end);

        // A parent precedes its child, so its replacement is known by then.
        let omitted = self.omissible(&timelines, recent_from);
        let mut replacements = HashMap::new();
        for entry in std::mem::take(&mut self.entries) {
            let parent = *replacements.get(&entry.parent).unwrap_or(&entry.parent);
            if omitted.contains(&entry) {
                replacements.insert(entry.link(), parent);
            } else if entry.order >= recent_from || entry.kind == EntryKind::Handover {
                // A handover is still read, to authenticate earlier files before they are deleted.
                self.entries.insert(entry);
            } else {
                self.entries.insert(entry.as_summary_entry(parent));
            }
        }
        self.summarized = 0..recent_from;

        let mut entries: Vec<Entry> = self.summarized_entries().copied().collect();
        entries.extend(self.chain_starts(recent_from));
        Some(CatalogSummary {
            recent_from,
            entries,
        })
    }

    /// Returns the entries that are neither recent nor summary entries. All entries of a hidden branch are summary entries.
    fn omissible(&self, timelines: &[Timeline], recent_from: i64) -> BTreeSet<Entry> {
        let mut children: HashMap<u64, Vec<&Entry>> = HashMap::new();
        for entry in &self.entries {
            children.entry(entry.parent).or_default().push(entry);
        }
        let children_of = |link: u64| children.get(&link).map_or(&[][..], Vec::as_slice);

        // A branch is hidden if another one passes through its end.
        let ends: HashSet<(i64, u64)> = self
            .entries()
            .filter(|entry| children_of(entry.link()).is_empty())
            .map(|head| (head.end.revision, head.end.digest))
            .collect();
        let reaches_end = |entry: &Entry| {
            entry.kind == EntryKind::Changes
                && ends.contains(&(entry.end.revision, entry.end.digest))
        };

        let is_omissible = |entry: &Entry| {
            let has_no_sibling = children_of(entry.parent).len() == 1;
            matches!(children_of(entry.link()), [child] if child.order < recent_from)
                && has_no_sibling
                && !reaches_end(entry)
        };
        let listed = timelines.iter().flat_map(|timeline| &timeline.entries);
        let mut omissible: BTreeSet<Entry> = listed.copied().filter(is_omissible).collect();
        for entry in timelines.iter().flat_map(Timeline::summary_entries) {
            omissible.remove(&entry);
        }
        omissible
    }

    /// Returns the entries from `order` on whose parents are not among them, oldest first.
    fn chain_starts(&self, order: i64) -> Vec<Entry> {
        let recent = || self.entries().filter(|entry| entry.order >= order);
        let links: HashSet<u64> = recent().map(Entry::link).collect();
        let starts = recent().filter(|entry| !links.contains(&entry.parent));
        starts.copied().collect()
    }

    fn summarized_entries(&self) -> impl Iterator<Item = &Entry> {
        self.entries()
            .filter(|entry| self.summarized.contains(&entry.order))
    }

    /// Cuts `expired` off before the first file that is a summary entry, or that omitted entries may follow. Returns the
    /// orders to list before pruning can continue: those of the files that expire with the oldest snapshot.
    pub(crate) fn keep_listed(&self, expired: &mut Vec<BackupFile>) -> Option<Range<i64>> {
        // For each link, the order up to which the entry and its omitted successors reach.
        let mut reach: HashMap<u64, i64> = HashMap::new();
        for entry in self.summarized_entries() {
            reach.insert(entry.parent, entry.order);
            reach.insert(entry.link(), entry.order);
        }
        let unlisted = |file: &BackupFile| match file {
            BackupFile::Entry(entry) => Some((entry.kind, *reach.get(&entry.link())?)),
            BackupFile::Snapshot(_) => None,
        };

        let first = expired.iter().position(|file| unlisted(file).is_some())?;
        let mut last = self.summarized.start;
        for (kind, order) in expired.split_off(first).iter().filter_map(unlisted) {
            last = last.max(order);
            if kind == EntryKind::Snapshot {
                break;
            }
        }

        // A listing that ends between two summary entries of another branch would make that branch look forked.
        let orders: HashMap<u64, i64> = self
            .entries()
            .map(|entry| (entry.link(), entry.order))
            .collect();
        for entry in self.summarized_entries() {
            let parent = orders.get(&entry.parent);
            if parent.is_some_and(|parent| *parent < last) {
                last = last.max(entry.order);
            }
        }
        Some(self.summarized.start..last + 1)
    }

    /// Replaces the summary entries in a range from [`keep_listed`](Self::keep_listed) by the entries that were listed there.
    pub(crate) fn expand(&mut self, orders: &Range<i64>, listed: Self) {
        self.entries.retain(|entry| !orders.contains(&entry.order));
        self.entries.extend(listed.entries);
        self.summarized.start = orders.end;
    }
}
