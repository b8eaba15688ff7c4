//! The authenticated files of one site, and all decisions about them that need no I/O.
//!
//! Each entry names its predecessor, so the entries form chains. Start reading at [`Catalog::timelines`]. `plan` selects
//! the files of a restore, and `retention` those that are no longer needed. `summary` condenses the older entries, and
//! `comparison` finds out whether the target still has them.

mod comparison;
mod plan;
mod retention;
mod summary;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::Range;

use kvorum_admin_api::backups::{BackupInventory, BackupSnapshot, RestorableRange};
use kvorum_types::Timestamp;

use crate::format::{BackupFile, Entry, EntryKind, SnapshotFile, TimelineId};
pub(crate) use comparison::{Comparison, FileIndex};
pub use plan::{PlanError, RestorablePoint, RestorePlan, RestorePoint};
pub(crate) use summary::CatalogSummary;

/// Maximum number of snapshots and of ranges in an inventory.
const LISTED_MAX: usize = 200;
/// Time for which a former leader may still write the changes that its successor writes too, in milliseconds.
const OVERLAP_MS: i64 = 60_000;

/// Index of the files of one site.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    entries: BTreeSet<Entry>,
    /// Snapshot files with their sizes in bytes. They are authenticated only by their entries.
    snapshots: BTreeMap<SnapshotFile, u64>,
    /// Orders for which `entries` has only summary entries; see `summary`. Empty after a full listing.
    summarized: Range<i64>,
}

/// Unbroken chain of entries, all from one history of the cluster.
#[derive(Clone, Debug)]
pub(crate) struct Timeline {
    pub(crate) id: TimelineId,
    /// Oldest first; never empty.
    pub(crate) entries: Vec<Entry>,
    /// Snapshots from which every later revision can be restored, oldest first.
    pub(crate) snapshots: Vec<Entry>,
}

impl Timeline {
    pub(crate) fn head(&self) -> Entry {
        *self.entries.last().expect("a timeline has an entry")
    }

    pub(crate) fn of_kind(&self, kind: EntryKind) -> impl DoubleEndedIterator<Item = Entry> {
        self.entries
            .iter()
            .copied()
            .filter(move |entry| entry.kind == kind)
    }

    /// Returns `true` if both are branches of one chain.
    pub(crate) fn shares_start_with(&self, other: &Self) -> bool {
        self.entries[0] == other.entries[0]
    }

    /// Returns the last point, whether or not it can be restored.
    pub(crate) fn end(&self) -> RestorablePoint {
        RestorablePoint {
            timeline: self.id,
            revision: self.head().end.revision,
            time: self
                .entries
                .iter()
                .map(|entry| entry.time)
                .max()
                .unwrap_or(Timestamp::EPOCH),
        }
    }

    /// Returns the first point that can be restored.
    fn start(&self) -> Option<RestorablePoint> {
        self.snapshots.first().map(|first| RestorablePoint {
            timeline: self.id,
            revision: first.revision,
            time: first.time,
        })
    }
}

impl Catalog {
    /// Adds an entry that has been authenticated.
    pub(crate) fn add(&mut self, entry: Entry) {
        self.entries.insert(entry);
    }

    pub(crate) fn add_snapshot_file(&mut self, file: SnapshotFile, bytes: u64) {
        self.snapshots.insert(file, bytes);
    }

    pub(crate) fn remove(&mut self, file: BackupFile) {
        match file {
            BackupFile::Entry(entry) => drop(self.entries.remove(&entry)),
            BackupFile::Snapshot(file) => drop(self.snapshots.remove(&file)),
        }
    }

    /// Returns all entries, oldest first.
    pub(crate) fn entries(&self) -> impl DoubleEndedIterator<Item = &Entry> {
        self.entries.iter()
    }

    /// Returns the timelines, the most recently written first. A short branch never precedes the longer one that it has
    /// forked from, because a former leader can write its last file at any later time.
    ///
    /// A missing file splits a chain in two, and two writers that continue the same entry fork it. Each part is a
    /// timeline of its own, so no restore crosses a gap or mixes two writers' histories.
    pub(crate) fn timelines(&self) -> Vec<Timeline> {
        let by_link: HashMap<u64, &Entry> = self
            .entries
            .iter()
            .map(|entry| (entry.link(), entry))
            .collect();
        let parents: HashSet<u64> = self.entries.iter().map(|entry| entry.parent).collect();
        let mut heads: Vec<&Entry> = self
            .entries
            .iter()
            .filter(|entry| !parents.contains(&entry.link()))
            .collect();
        heads.sort_by_key(|head| Reverse((head.end.revision, head.order)));

        let newest = self.entries.last().map_or(0, |entry| entry.order);
        let (mut seen, mut ends) = (HashSet::new(), HashSet::new());
        let mut timelines: Vec<(i64, Timeline)> = Vec::new();
        for head in heads {
            let chain =
                std::iter::successors(Some(head), |entry| by_link.get(&entry.parent).copied());
            let mut entries: Vec<Entry> = chain.copied().collect();
            let own = entries
                .iter()
                .take_while(|entry| seen.insert(entry.link()))
                .count();
            let first_own = entries[own - 1];

            // A former leader's last files repeat those of its successor. A short branch is taken for that only once the
            // other one has outlasted it, because it may also be all that is left of the original beside a copy.
            let is_repeated = ends.contains(&(head.end.revision, head.end.digest));
            let is_short = head.order - first_own.order < OVERLAP_MS;
            let is_outlasted = is_short && newest - head.order > OVERLAP_MS;
            let id = if own == entries.len() {
                head.timeline
            } else if is_repeated || is_outlasted {
                continue;
            } else {
                TimelineId((first_own.link() >> 32) as u32)
            };
            ends.extend(
                entries
                    .iter()
                    .map(|entry| (entry.end.revision, entry.end.digest)),
            );
            entries.reverse();
            let timeline = Timeline {
                id,
                snapshots: self.usable_snapshots(&entries),
                entries,
            };

            let longest = timelines
                .iter()
                .find(|(_, other)| other.shares_start_with(&timeline));
            let order = match longest {
                Some((order, _)) if is_short => head.order.min(*order),
                _ => head.order,
            };
            timelines.push((order, timeline));
        }

        timelines.sort_by_key(|(order, _)| Reverse(*order));
        timelines
            .into_iter()
            .map(|(_, timeline)| timeline)
            .collect()
    }

    /// Returns the last state of each timeline, the most recent first, and then the hidden states, which have no timeline.
    pub(crate) fn last_states(&self) -> Vec<(Option<TimelineId>, Entry)> {
        let last = self.timelines().into_iter().filter_map(|timeline| {
            let state = timeline.of_kind(EntryKind::State).next_back()?;
            Some((Some(timeline.id), state))
        });
        let hidden = self.hidden_states().into_iter();
        last.chain(hidden.map(|state| (None, state))).collect()
    }

    /// Returns the states of the short branches that are no timelines. They can have the only record of a revocation.
    fn hidden_states(&self) -> Vec<Entry> {
        let timelines = self.timelines();
        let listed: BTreeSet<&Entry> = timelines
            .iter()
            .flat_map(|timeline| &timeline.entries)
            .collect();
        let is_hidden = |entry: &Entry| entry.kind == EntryKind::State && !listed.contains(entry);
        self.entries().copied().filter(is_hidden).collect()
    }

    fn usable_snapshots(&self, entries: &[Entry]) -> Vec<Entry> {
        let has_state = entries.iter().any(|entry| entry.kind == EntryKind::State);
        let has_changes_after = entries.first().map_or(0, |first| match first.kind {
            EntryKind::Changes => first.revision - 1,
            _ => first.end.revision,
        });

        let is_usable = |entry: &Entry| {
            has_state
                && entry.kind == EntryKind::Snapshot
                && entry.revision >= has_changes_after
                && self.snapshots.contains_key(&entry.snapshot_file())
        };
        entries.iter().copied().filter(is_usable).collect()
    }

    /// Summarizes what can be restored. `folder` is the location of the files.
    #[must_use]
    pub fn inventory(&self, folder: String, now: Timestamp) -> BackupInventory {
        let timelines = self.timelines();
        let ranges = timelines.iter().filter_map(|timeline| {
            let (start, end) = (timeline.start()?, timeline.end());
            Some(RestorableRange {
                timeline: timeline.id.to_string(),
                from_revision: start.revision,
                from_unix_ms: start.time.unix_ms(),
                to_revision: end.revision,
                to_unix_ms: end.time.unix_ms(),
            })
        });

        let all: BTreeMap<Entry, TimelineId> = timelines
            .iter()
            .flat_map(|timeline| timeline.snapshots.iter().map(|entry| (*entry, timeline.id)))
            .collect();
        let snapshots = all.iter().rev().map(|(entry, timeline)| BackupSnapshot {
            name: entry.content().to_string(),
            timeline: timeline.to_string(),
            revision: entry.revision,
            unix_ms: entry.time.unix_ms(),
            bytes: self.snapshots[&entry.snapshot_file()],
        });

        BackupInventory {
            folder,
            listed_unix_ms: now.unix_ms(),
            ranges: ranges.take(LISTED_MAX).collect(),
            snapshot_count: all.len() as u64,
            snapshot_bytes: snapshots.clone().map(|snapshot| snapshot.bytes).sum(),
            snapshots: snapshots.take(LISTED_MAX).collect(),
            ..BackupInventory::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_core::mvcc::HistoryPosition;

    use super::*;

    fn entry(parent: Option<Entry>, order: i64, revision: i64, digest: u64) -> Entry {
        Entry {
            order,
            timeline: TimelineId(1),
            kind: EntryKind::State,
            revision,
            time: Timestamp::from_unix_ms(order),
            end: HistoryPosition { revision, digest },
            parent: parent.map_or(0, |parent| parent.link()),
            digest: 0,
            tag: u128::from(order.unsigned_abs()) * (1 + (1 << 96)),
        }
    }

    #[test]
    fn only_a_repeated_or_outlasted_branch_is_hidden() {
        let root = entry(None, 1, 1, 0);
        let copy = entry(Some(root), 2, 9, 1);
        let original = entry(Some(root), 3, 2, 2);
        let repeated = entry(Some(root), 4, 9, 1);
        let much_later = entry(Some(copy), 2 * OVERLAP_MS, 10, 1);
        let heads = |entries: &[Entry]| {
            let mut catalog = Catalog::default();
            entries.iter().for_each(|entry| catalog.add(*entry));
            let timelines = catalog.timelines();

            // A restore still reads every state that no timeline has.
            let mut states = catalog.hidden_states();
            states.extend(timelines.iter().flat_map(|timeline| &timeline.entries));
            assert!(entries.iter().all(|entry| states.contains(entry)));

            timelines.iter().map(Timeline::head).collect::<Vec<_>>()
        };

        assert_eq!(heads(&[root, copy, original]), [copy, original]);
        assert_eq!(heads(&[root, copy, repeated]), [repeated]);
        assert_eq!(heads(&[root, copy, original, much_later]), [much_later]);
    }
}
