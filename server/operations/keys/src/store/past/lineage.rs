//! The periods of the backups that lead to the present, and the gaps between them.

use kvorum_admin_api::backups::{BackupInventory, LostPeriod, RestorableRange};
use kvorum_admin_api::past::{PastGap, PastGapKind};
use kvorum_backup::RestoreOrigin;
use kvorum_member::MemberHandle;
use kvorum_types::Timestamp;

/// Number of missing revisions from which a restore or a recovery has skipped them. It skips a billion by default.
const SKIPPED_REVISIONS_MIN: i64 = 500_000_000;

#[derive(Debug)]
pub(super) struct Lineage {
    /// Newest first. Each ends at or before the first revision of the one before it.
    pub(super) ranges: Vec<RestorableRange>,
    /// The timeline that this cluster continues.
    own: Option<String>,
    lost: Vec<LostPeriod>,
    origin: Option<RestoreOrigin>,
}

impl Lineage {
    pub(super) fn new(inventory: &BackupInventory, member: &MemberHandle) -> Self {
        let current = member.store().look_up(|index| index.current());
        Self::of(inventory, current, RestoreOrigin::of(member))
    }

    fn of(inventory: &BackupInventory, current: i64, origin: Option<RestoreOrigin>) -> Self {
        let is_own = |range: &RestorableRange| Some(&range.timeline) == inventory.timeline.as_ref();
        let mut others = inventory.ranges.clone();
        let mut ranges = Vec::new();
        let mut ceiling = current;

        // The own timeline, and else the one that reaches furthest. Of several, the first was written last.
        loop {
            let best = |ceiling: i64| {
                let earlier = others.iter().enumerate().rev();
                earlier
                    .filter(|(_, range)| range.from_revision <= ceiling)
                    .max_by_key(|(_, range)| {
                        let is_start = ranges.is_empty() && is_own(range);
                        (is_start, range.to_revision.min(ceiling), is_own(range))
                    })
            };

            // A restore has undone the later changes of the timelines before it.
            let mut found = best(ceiling);
            if let Some(origin) = origin
                && found.is_some_and(|(_, range)| {
                    range.to_revision < origin.first_revision
                        || !is_own(range) && range.from_revision < origin.restored_revision
                })
            {
                ceiling = ceiling.min(origin.restored_revision);
                found = best(ceiling);
            }
            let Some((position, _)) = found else { break };

            let mut range = others.remove(position);
            range.to_revision = range.to_revision.min(ceiling);
            ceiling = range.from_revision;
            ranges.push(range);
        }

        Self {
            ranges,
            own: inventory.timeline.clone(),
            lost: inventory.lost.clone(),
            origin,
        }
    }

    /// Returns the range that the cluster is extending.
    fn growing(&self) -> Option<&RestorableRange> {
        let newest = self.ranges.first()?;
        (Some(&newest.timeline) == self.own.as_ref()).then_some(newest)
    }

    /// Returns `true` if the backups do not have a revision yet.
    pub(super) fn is_behind(&self, revision: i64) -> bool {
        self.growing()
            .is_some_and(|range| range.to_revision < revision)
    }

    pub(super) fn ends_before(&self, time: Timestamp) -> bool {
        self.growing()
            .is_some_and(|range| range.to_unix_ms < time.unix_ms())
    }

    pub(super) fn range_with(&self, revision: i64) -> Option<&RestorableRange> {
        let mut ranges = self.ranges.iter();
        ranges.find(|range| (range.from_revision..=range.to_revision).contains(&revision))
    }

    pub(super) fn timeline_with(&self, revision: i64) -> Option<String> {
        Some(self.range_with(revision)?.timeline.clone())
    }

    /// Returns the position of the newest range that begins by a time.
    pub(super) fn position_at(&self, time: Timestamp) -> Option<usize> {
        let mut ranges = self.ranges.iter();
        ranges.position(|range| range.from_unix_ms <= time.unix_ms())
    }

    /// Returns the timeline from which the cluster was restored, if it has a time. Another one may end with the very accident
    /// that a restore has undone, so a rollback takes it only by its ID.
    pub(super) fn certain_timeline_at(&self, time: Timestamp) -> Option<String> {
        let range = &self.ranges[self.position_at(time)?];
        (range.to_revision == self.origin?.restored_revision).then(|| range.timeline.clone())
    }

    /// Returns the lost periods that begin by a revision, newest first.
    pub(super) fn losses_until(&self, last: i64) -> impl Iterator<Item = PastGap> {
        let earlier = self
            .lost
            .iter()
            .filter(move |lost| lost.from_revision <= last);
        earlier.map(|lost| PastGap {
            kind: PastGapKind::Lost,
            after_revision: lost.from_revision - 1,
            to_revision: lost.to_revision,
            from_unix_ms: Some(lost.from_unix_ms),
            to_unix_ms: Some(lost.to_unix_ms),
        })
    }

    /// Returns the gaps from revision `last` back to the range at `position`, newest first.
    pub(super) fn gaps(&self, last: i64, position: usize) -> Vec<PastGap> {
        let older = &self.ranges[position];
        let newer = position.checked_sub(1).map(|newer| &self.ranges[newer]);
        let gap = |kind, after_revision, to_revision| PastGap {
            kind,
            after_revision,
            to_revision,
            from_unix_ms: (after_revision == older.to_revision).then_some(older.to_unix_ms),
            to_unix_ms: newer.map(|newer| newer.from_unix_ms),
        };
        let after = older.to_revision;
        let missing = match newer {
            None if self.own.is_some() => PastGapKind::Unsaved,
            _ => PastGapKind::Lost,
        };

        if let Some(origin) = self.origin
            && after <= origin.restored_revision
            && last > origin.restored_revision
        {
            let (restored, first) = (origin.restored_revision, origin.first_revision);
            let gaps = [
                (last > first).then(|| gap(missing, first, last)),
                Some(gap(PastGapKind::Restore, restored, first)),
                (restored > after).then(|| gap(PastGapKind::Lost, after, restored)),
            ];
            return gaps.into_iter().flatten().collect();
        }

        let lost = self.losses_until(last);
        let lost = lost.filter(|lost| lost.to_revision > after);
        match last - after {
            0 if newer.is_some_and(|newer| newer.timeline == older.timeline) => Vec::new(),
            0 => vec![gap(PastGapKind::Restore, after, last)],
            SKIPPED_REVISIONS_MIN.. => {
                let restore = gap(PastGapKind::Restore, after, last);
                lost.chain([restore]).collect()
            }
            _ if lost.count() > 0 => vec![gap(PastGapKind::Lost, after, last)],
            _ => vec![gap(missing, after, last)],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use PastGapKind::{Lost, Restore, Unsaved};

    const BUMP: i64 = 1_000_000_000;

    /// The first range is that of the own timeline.
    fn lineage(ranges: &[(&str, i64, i64)], origin: Option<(i64, i64)>) -> Lineage {
        let range = |&(timeline, from, to): &(&str, i64, i64)| RestorableRange {
            timeline: timeline.to_owned(),
            from_revision: from,
            from_unix_ms: from,
            to_revision: to,
            to_unix_ms: to,
        };
        let inventory = BackupInventory {
            ranges: ranges.iter().rev().map(range).collect(),
            timeline: Some(ranges[0].0.to_owned()),
            ..BackupInventory::default()
        };
        let origin = origin.map(|(restored_revision, first_revision)| RestoreOrigin {
            restored_revision,
            first_revision,
        });
        Lineage::of(&inventory, 2 * BUMP, origin)
    }

    fn gaps(lineage: &Lineage, last: i64, position: usize) -> Vec<(PastGapKind, i64, i64)> {
        let gaps = lineage.gaps(last, position).into_iter();
        gaps.map(|gap| (gap.kind, gap.after_revision, gap.to_revision))
            .collect()
    }

    #[test]
    fn changes_that_a_restore_has_undone_are_left_out() {
        let ranges = [
            ("new", BUMP + 5, BUMP + 9),
            ("old", 60, 90),
            ("old", 10, 50),
        ];
        let restored = lineage(&ranges, Some((40, BUMP)));

        assert_eq!(restored.timeline_with(40).as_deref(), Some("old"));
        assert_eq!(restored.timeline_with(41), None);
        assert_eq!(restored.timeline_with(70), None);
        assert_eq!(
            gaps(&restored, BUMP + 5, 1),
            [(Lost, BUMP, BUMP + 5), (Restore, 40, BUMP)]
        );
        assert_eq!(
            gaps(&lineage(&ranges, None), BUMP + 5, 1),
            [(Restore, 90, BUMP + 5)]
        );
    }

    #[test]
    fn own_timeline_precedes_a_longer_copy() {
        let forked = lineage(&[("own", 30, 50), ("copy", 10, 90)], None);

        assert_eq!(forked.timeline_with(40).as_deref(), Some("own"));
        assert_eq!(forked.timeline_with(70), None);
        assert_eq!(gaps(&forked, 30, 1), [(Restore, 30, 30)]);
    }

    #[test]
    fn missing_revisions_are_a_gap() {
        let split = lineage(&[("own", 60, 90), ("own", 10, 50)], None);

        assert_eq!(gaps(&split, 95, 0), [(Unsaved, 90, 95)]);
        assert_eq!(gaps(&split, 60, 1), [(Lost, 50, 60)]);
    }
}
