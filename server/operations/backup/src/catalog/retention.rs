//! Selects the files that are past retention.

use std::collections::BTreeSet;

use super::{Catalog, Timeline};
use crate::format::{BackupFile, Entry, EntryKind};

impl Catalog {
    /// Returns the files that are not needed to restore any point at or after `since_ms`, oldest first, so that an
    /// interrupted deletion leaves no gap. The last snapshot of the newest timeline is always kept.
    pub(crate) fn expired(&self, since_ms: i64, now_ms: i64) -> Vec<BackupFile> {
        let timelines = self.timelines();
        let mut kept: BTreeSet<&Entry> = BTreeSet::new();
        let mut is_superseded = false;
        for timeline in &timelines {
            // An earlier timeline has the state at `since_ms` until a later one reaches back that far.
            if is_superseded && timeline.end().unix_ms < since_ms {
                continue;
            }

            let base = timeline.base(since_ms, now_ms);
            is_superseded |= base.is_some();
            kept.extend(&timeline.entries[base.map_or(0, |base| timeline.first_needed(base))..]);
        }

        // Files outside of all timelines may be the start of one, or an upload in progress.
        let listed: BTreeSet<&Entry> = timelines
            .iter()
            .flat_map(|timeline| &timeline.entries)
            .collect();
        let is_expired = |entry: &&Entry| {
            !kept.contains(entry) && (listed.contains(entry) || entry.unix_ms < since_ms)
        };
        let (expired, remaining): (Vec<&Entry>, Vec<&Entry>) =
            self.entries.iter().partition(is_expired);

        let needed: BTreeSet<BackupFile> = remaining.into_iter().map(Entry::content).collect();
        let snapshots = self.snapshots.keys().filter(|file| file.unix_ms < since_ms);
        let snapshots = snapshots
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
    /// Returns the last snapshot from which the state at `since_ms` can be restored.
    ///
    /// A snapshot never counts as older than its predecessors, even if a slow clock dated it earlier. Snapshots dated
    /// after `now_ms` come from a fast clock and are ignored.
    fn base(&self, since_ms: i64, now_ms: i64) -> Option<Entry> {
        let dated = self
            .snapshots
            .iter()
            .copied()
            .filter(|entry| entry.unix_ms <= now_ms);
        dated.take_while(|entry| entry.unix_ms <= since_ms).last()
    }

    /// Returns the index of the first entry that a restore from `base` needs.
    fn first_needed(&self, base: Entry) -> usize {
        let is_later = |entry: &Entry| *entry == base || entry.end.revision > base.revision;
        let first_later = self.entries.iter().position(is_later).unwrap_or(0);

        // Each snapshot entry directly follows a state, but the changes during its upload precede both.
        let before_base = self.entries.iter().take_while(|entry| **entry != base);
        let states = before_base
            .enumerate()
            .filter(|(_, entry)| entry.kind == EntryKind::State);
        states.last().map_or(0, |(index, _)| index).min(first_later)
    }
}
