//! Selects the files that are past retention.

use std::collections::BTreeSet;

use kvorum_types::Timestamp;

use super::{Catalog, Timeline};
use crate::format::{BackupFile, Entry, EntryKind};

impl Catalog {
    /// Returns the files that are not needed to restore any point at or after `since`, ordered so that an
    /// interrupted deletion leaves no gap. The last snapshot of the newest timeline is always kept.
    pub(crate) fn expired(&self, since: Timestamp, now: Timestamp) -> Vec<BackupFile> {
        let timelines = self.timelines();
        let mut kept: BTreeSet<&Entry> = BTreeSet::new();
        let mut is_superseded = false;
        for timeline in &timelines {
            // The timelines come newest first. After a restore, the new one may not reach back to `since`, and the
            // state at that time is then in an earlier one. A timeline that ended before `since` is therefore
            // dropped only once a later one has a snapshot that old.
            if is_superseded && timeline.end().time < since {
                continue;
            }

            // A restore starts from a snapshot and replays the changes after it, so the last snapshot up to `since`
            // is needed however old it is. A timeline without such a snapshot is kept whole.
            let base = timeline.base(since, now);
            is_superseded |= base.is_some();
            kept.extend(&timeline.entries[base.map_or(0, |base| timeline.first_needed(base))..]);
        }

        // An entry outside of all timelines is on a short branch, which `timelines` takes for the last files of a
        // former leader. No snapshot shows whether it is needed, so it expires only by its own age.
        let listed: BTreeSet<&Entry> = timelines
            .iter()
            .flat_map(|timeline| &timeline.entries)
            .collect();

        // The rest of a branch without its start would look like a newer timeline, and supersede the real one. So such a
        // branch is deleted from its end, and before the entry from which it forks.
        let (mut expired, mut remaining) = (Vec::new(), Vec::new());
        let mut parents = BTreeSet::new();
        for entry in self
            .entries
            .iter()
            .rev()
            .filter(|entry| !listed.contains(entry))
        {
            if entry.time < since && !parents.contains(&entry.link()) {
                expired.push(entry);
            } else {
                parents.insert(entry.parent);
                remaining.push(entry);
            }
        }
        expired.extend(listed.difference(&kept));
        remaining.extend(kept);

        // A snapshot file is uploaded before its entry is written, so one without an entry may belong to a backup in
        // progress. It is deleted only if no remaining entry names it and it is older than `since`.
        let needed: BTreeSet<BackupFile> = remaining.into_iter().map(Entry::content).collect();
        let snapshots = self
            .snapshots
            .keys()
            .filter(|file| file.time < since)
            .map(|file| BackupFile::Snapshot(*file))
            .filter(|file| !needed.contains(file));

        expired
            .into_iter()
            .map(|entry| BackupFile::Entry(*entry))
            .chain(snapshots)
            .collect()
    }
}

impl Timeline {
    /// Returns the last snapshot from which the state at `since` can be restored.
    ///
    /// A snapshot never counts as older than its predecessors, even if a slow clock dated it earlier. Snapshots dated
    /// after `now` come from a fast clock and are ignored.
    fn base(&self, since: Timestamp, now: Timestamp) -> Option<Entry> {
        let dated = self
            .snapshots
            .iter()
            .copied()
            .filter(|entry| entry.time <= now);
        dated.take_while(|entry| entry.time <= since).last()
    }

    /// Returns the index of the first entry that a restore from `base` needs.
    pub(crate) fn first_needed(&self, base: Entry) -> usize {
        let is_later = |entry: &Entry| *entry == base || entry.end.revision > base.revision;
        let first_later = self.entries.iter().position(is_later).unwrap_or(0);

        // A restore needs the changes after the snapshot's revision, and the state that is written directly before the
        // snapshot's entry. Changes made during the upload are written before both, so either may come first in the
        // chain.
        let before_base = self.entries.iter().take_while(|entry| **entry != base);
        let states = before_base
            .enumerate()
            .filter(|(_, entry)| entry.kind == EntryKind::State);
        states.last().map_or(0, |(index, _)| index).min(first_later)
    }
}
