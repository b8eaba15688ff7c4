//! Decides which periods of the backups are lost.
//!
//! **A revision is lost if the cluster has offered it, or has written it since, and neither a restore can reach it nor the
//! retention has ended it.** The rule does not ask why, so it covers deleted files and changes that were never saved alike.

use kvorum_admin_api::backups::{BackupInventory, LostPeriod, RestorableRange};
use kvorum_types::Timestamp;

/// The cluster's side of the comparison.
#[derive(Debug)]
pub(super) struct Present {
    pub(super) cluster_id: String,
    pub(super) revision: i64,
    /// Last revision of the cluster that this one has replaced in a forced recovery, or 0.
    pub(super) recovered_revision: i64,
    pub(super) now: Timestamp,
    /// Start of the retention.
    pub(super) since: Timestamp,
    /// First restorable revision of the timeline that is being written. That timeline will get all later ones.
    pub(super) continuous_from: Option<i64>,
}

const fn period_of(range: &RestorableRange) -> LostPeriod {
    LostPeriod {
        from_revision: range.from_revision,
        from_unix_ms: range.from_unix_ms,
        to_revision: range.to_revision,
        to_unix_ms: range.to_unix_ms,
        noticed_unix_ms: 0,
    }
}

const fn overlaps(first: &LostPeriod, second: &LostPeriod) -> bool {
    first.from_revision <= second.to_revision && second.from_revision <= first.to_revision
}

/// Returns the parts of `period` before and after `covered`.
fn without(period: LostPeriod, covered: &LostPeriod) -> Vec<LostPeriod> {
    if !overlaps(&period, covered) {
        return vec![period];
    }

    let before = (period.from_revision < covered.from_revision).then(|| LostPeriod {
        to_revision: covered.from_revision - 1,
        to_unix_ms: covered.from_unix_ms,
        ..period
    });
    let after = (covered.to_revision < period.to_revision).then(|| LostPeriod {
        from_revision: covered.to_revision + 1,
        from_unix_ms: covered.to_unix_ms,
        ..period
    });
    before.into_iter().chain(after).collect()
}

/// Returns the periods that the backups should have, oldest first and without overlaps.
fn expected(earlier: &BackupInventory, present: &Present) -> Vec<LostPeriod> {
    let mut periods: Vec<LostPeriod> = earlier.ranges.iter().map(period_of).collect();
    let newest = periods.first().into_iter().chain(earlier.lost.first());
    let newest = newest.copied().max_by_key(|period| period.to_revision);
    periods.extend(&earlier.lost);

    // A restored or recovered cluster has not written the revisions between those of its predecessor and its own.
    let written_to = if earlier.cluster_id.as_ref() == Some(&present.cluster_id) {
        present.revision
    } else {
        present.recovered_revision
    };
    let outdated = newest.filter(|period| period.to_revision < written_to);
    periods.extend(outdated.map(|period| LostPeriod {
        to_revision: written_to,
        to_unix_ms: present.now.unix_ms(),
        ..period
    }));

    periods.sort_by_key(|period| period.from_revision);
    let mut merged: Vec<LostPeriod> = Vec::new();
    for period in periods {
        match merged.last_mut() {
            Some(last) if period.from_revision <= last.to_revision + 1 => {
                last.to_revision = last.to_revision.max(period.to_revision);
                last.to_unix_ms = last.to_unix_ms.max(period.to_unix_ms);
            }
            _ => merged.push(period),
        }
    }
    merged
}

/// Adds to the `listed` inventory what is lost of the `earlier` one. Returns the periods that were not known to be lost.
pub(super) fn add_losses(
    listed: &mut BackupInventory,
    earlier: &BackupInventory,
    present: &Present,
) -> Vec<LostPeriod> {
    let mut lost = expected(earlier, present);
    for range in &listed.ranges {
        let covered = period_of(range);
        let parts = lost.into_iter().map(|period| without(period, &covered));
        lost = parts.flatten().collect();
    }
    lost.retain(|period| {
        let is_pending = present
            .continuous_from
            .is_some_and(|first| first <= period.from_revision);
        !is_pending && period.to_unix_ms > present.since.unix_ms()
    });

    let mut new = Vec::new();
    for period in &mut lost {
        let mut offered = earlier.ranges.iter().map(period_of);
        let was_offered = offered.any(|range| overlaps(&range, period));
        match earlier.lost.iter().find(|old| overlaps(old, period)) {
            Some(old) if !was_offered => period.noticed_unix_ms = old.noticed_unix_ms,
            _ => {
                period.noticed_unix_ms = present.now.unix_ms();
                new.push(*period);
            }
        }
    }

    lost.reverse();
    listed.lost = lost;
    listed.cluster_id = match present.continuous_from {
        Some(_) => Some(present.cluster_id.clone()),
        None => earlier.cluster_id.clone(),
    };
    new
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns an inventory of the cluster `a`, in which each revision has the time of its number.
    fn inventory(ranges: &[(i64, i64)]) -> BackupInventory {
        let range = |&(from, to): &(i64, i64)| RestorableRange {
            timeline: String::new(),
            from_revision: from,
            from_unix_ms: from,
            to_revision: to,
            to_unix_ms: to,
        };
        BackupInventory {
            ranges: ranges.iter().map(range).collect(),
            cluster_id: Some("a".to_owned()),
            ..BackupInventory::default()
        }
    }

    fn present(revision: i64, continuous_from: Option<i64>) -> Present {
        Present {
            cluster_id: "a".to_owned(),
            revision,
            recovered_revision: 0,
            now: Timestamp::from_unix_ms(revision),
            since: Timestamp::EPOCH,
            continuous_from,
        }
    }

    fn revisions(periods: &[LostPeriod]) -> Vec<(i64, i64)> {
        let ends = |period: &LostPeriod| (period.from_revision, period.to_revision);
        periods.iter().map(ends).collect()
    }

    fn lost(earlier: &[(i64, i64)], listed: &[(i64, i64)], present: &Present) -> Vec<(i64, i64)> {
        revisions(&add_losses(
            &mut inventory(listed),
            &inventory(earlier),
            present,
        ))
    }

    #[test]
    fn only_deleted_and_unsaved_revisions_are_lost() {
        let offered = [(10, 50)];
        assert_eq!(lost(&offered, &[(10, 40)], &present(90, Some(10))), []);
        assert_eq!(
            lost(&offered, &[(30, 60), (10, 19)], &present(90, Some(30))),
            [(20, 29)]
        );
        assert_eq!(lost(&offered, &[(10, 60)], &present(90, None)), [(61, 90)]);
        assert_eq!(lost(&offered, &[], &present(90, None)), [(10, 90)]);

        let mut pruned = present(90, Some(30));
        pruned.since = Timestamp::from_unix_ms(30);
        assert_eq!(lost(&offered, &[(30, 60)], &pruned), []);

        let mut recovered = present(1000, None);
        recovered.cluster_id = "b".to_owned();
        assert_eq!(lost(&offered, &offered, &recovered), []);
        recovered.recovered_revision = 60;
        assert_eq!(lost(&offered, &[(10, 60)], &recovered), []);
        assert_eq!(lost(&offered, &offered, &recovered), [(51, 60)]);
    }

    #[test]
    fn gap_is_reported_once_and_ends_at_the_next_snapshot() {
        let mut noticed = inventory(&[(10, 50)]);
        add_losses(&mut noticed, &inventory(&[(10, 50)]), &present(60, None));

        let mut resumed = inventory(&[(65, 70), (10, 50)]);
        assert_eq!(
            add_losses(&mut resumed, &noticed, &present(70, Some(65))),
            []
        );
        assert_eq!(revisions(&resumed.lost), [(51, 64)]);
        assert_eq!(resumed.lost[0].noticed_unix_ms, 60);

        let mut repaired = inventory(&[(10, 70)]);
        add_losses(&mut repaired, &resumed, &present(70, Some(10)));
        assert_eq!(repaired.lost, []);
    }
}
