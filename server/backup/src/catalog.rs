//! Files of one cluster, and the choices among them.

use std::collections::BTreeSet;

use crate::backup_file::{Access, BackupFile, Changes, Snapshot, format_time};
use crate::change_log::ChangeLog;

/// Moment to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestorePoint {
    /// The newest state.
    Latest,
    /// The state at this revision.
    Revision(i64),
    /// The state at this time, milliseconds since 1970.
    Time(i64),
}

impl RestorePoint {
    /// Returns the last revision to restore from the last file of a plan.
    #[must_use]
    pub fn end_in(self, file: Changes, log: &ChangeLog) -> i64 {
        match self {
            Self::Revision(revision) => revision.min(file.last),
            Self::Time(unix_ms) if unix_ms < file.unix_ms => log.revision_at(unix_ms),
            Self::Time(_) | Self::Latest => file.last,
        }
    }
}

/// Files that lead to a moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestorePlan {
    /// Snapshot to begin with.
    pub snapshot: Snapshot,
    /// Files with the changes after it, in order. They overlap if a leader has repeated what another had archived.
    pub changes: Vec<Changes>,
}

impl RestorePlan {
    /// Returns `true` if a private key is needed.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.snapshot.is_encrypted || self.changes.iter().any(|it| it.is_encrypted)
    }
}

/// Reason for which a moment cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// There is no snapshot.
    #[error("there is no snapshot")]
    Empty,
    /// All snapshots are newer.
    #[error("the oldest snapshot is of revision {}, {}: choose that moment or a later one", .0.revision, format_time(.0.unix_ms))]
    TooEarly(Snapshot),
    /// Nothing that new was archived.
    #[error("the newest archived revision is {0}: choose it or an older one")]
    TooLate(i64),
    /// The time is after the last file.
    #[error(
        "the backups end at {}, so what was stored later is not known: choose that time or an earlier one, or leave out \
         the time to get the newest state",
        format_time(*.0)
    )]
    Later(i64),
    /// Changes are missing.
    #[error(
        "the changes of the revisions {first} to {last} are missing, so what was stored then is not known: restore the \
         state before them with --to-revision {}, or that of a snapshot after them",
        first - 1
    )]
    Gap {
        /// First missing revision.
        first: i64,
        /// Last missing revision.
        last: i64,
    },
}

/// Files of one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    snapshots: BTreeSet<Snapshot>,
    proven: BTreeSet<Snapshot>,
    changes: BTreeSet<Changes>,
    access: BTreeSet<Access>,
}

impl FromIterator<BackupFile> for Catalog {
    fn from_iter<T: IntoIterator<Item = BackupFile>>(files: T) -> Self {
        let mut catalog = Self::default();
        files.into_iter().for_each(|file| catalog.add(file));
        catalog
    }
}

impl Catalog {
    /// Adds a file.
    pub fn add(&mut self, file: BackupFile) {
        match file {
            BackupFile::Snapshot(it) => self.snapshots.insert(it),
            BackupFile::Proof(it) => self.proven.insert(it),
            BackupFile::Changes(it) => self.changes.insert(it),
            BackupFile::Access(it) => self.access.insert(it),
        };
    }

    /// Removes a file.
    pub fn remove(&mut self, file: BackupFile) {
        match file {
            BackupFile::Snapshot(it) => self.snapshots.remove(&it),
            BackupFile::Proof(it) => self.proven.remove(&it),
            BackupFile::Changes(it) => self.changes.remove(&it),
            BackupFile::Access(it) => self.access.remove(&it),
        };
    }

    /// Returns the newest snapshot.
    #[must_use]
    pub fn last_snapshot(&self) -> Option<Snapshot> {
        self.snapshots.last().copied()
    }

    /// Returns the last access control file up to this moment.
    #[must_use]
    pub fn access_at(&self, point: RestorePoint) -> Option<Access> {
        let is_early = |it: &&Access| match point {
            RestorePoint::Latest => true,
            RestorePoint::Revision(revision) => it.revision <= revision,
            RestorePoint::Time(unix_ms) => it.unix_ms <= unix_ms,
        };
        self.access.iter().rfind(is_early).copied()
    }

    /// Returns the newest snapshot up to this time that was proven to be restorable. Later ones exist after the clock was set
    /// back.
    #[must_use]
    pub fn proven_before(&self, unix_ms: i64) -> Option<Snapshot> {
        let mut newest_first = self.snapshots.iter().rev();
        let found = newest_first.find(|it| it.unix_ms <= unix_ms && self.proven.contains(it));
        found.copied()
    }

    /// Returns the newest revision that can be restored from the newest snapshot; 0 without one.
    #[must_use]
    pub fn archived_to(&self) -> i64 {
        let last = self.last_snapshot();
        last.map_or(0, |snapshot| self.chain(snapshot, |_| false).1)
    }

    /// Returns the last revision in a file with changes, or that of the oldest snapshot; `None` without a snapshot.
    #[must_use]
    pub fn changes_to(&self) -> Option<i64> {
        let oldest = self.snapshots.first()?.revision;
        let newest = self.changes.iter().map(|it| it.last).max();
        Some(newest.map_or(oldest, |newest| newest.max(oldest)))
    }

    /// Returns the first revision after `after` and after the oldest snapshot that no file with changes has; `None`
    /// without a snapshot.
    #[must_use]
    pub fn first_missing(&self, after: i64) -> Option<i64> {
        let begin = self.snapshots.first()?.revision.max(after) + 1;
        // They are sorted by their first revision.
        let next = self.changes.iter().fold(begin, |next, it| {
            if it.first <= next {
                next.max(it.last + 1)
            } else {
                next
            }
        });
        Some(next)
    }

    /// Returns the time at which the newest file was written, 0 if there is none, milliseconds since 1970.
    #[must_use]
    pub fn newest_unix_ms(&self) -> i64 {
        let changes = self.changes.iter().map(|it| it.unix_ms);
        let snapshots = self.snapshots.iter().map(|it| it.unix_ms);

        // Such a file shows that no key had changed by then, unless it names a revision that is not archived.
        let archived = self.archived_to();
        let access = self
            .access
            .iter()
            .filter(|it| it.revision <= archived)
            .map(|it| it.unix_ms);
        changes.chain(snapshots).chain(access).max().unwrap_or(0)
    }

    /// Returns the files that lead to a moment.
    ///
    /// # Errors
    /// Returns an error if there are none.
    pub fn plan(&self, point: RestorePoint) -> Result<RestorePlan, PlanError> {
        let is_early = |snapshot: &&Snapshot| match point {
            RestorePoint::Latest => true,
            RestorePoint::Revision(revision) => snapshot.revision <= revision,
            RestorePoint::Time(unix_ms) => snapshot.unix_ms <= unix_ms,
        };
        let oldest = self.snapshots.first().ok_or(PlanError::Empty)?;
        let snapshot = self.snapshots.iter().rfind(is_early);
        let snapshot = *snapshot.ok_or(PlanError::TooEarly(*oldest))?;
        let known = self.newest_until(point);

        let is_reached = |(revision, unix_ms): (i64, i64)| match point {
            RestorePoint::Latest => false,
            RestorePoint::Revision(wanted) => revision >= wanted,
            // A file with a later time is not the end if the clock was ahead for a while.
            RestorePoint::Time(wanted) => unix_ms >= wanted && revision >= known,
        };
        let (changes, end) = self.chain(snapshot, is_reached);
        let end_ms = changes.last().map_or(snapshot.unix_ms, |it| it.unix_ms);
        if is_reached((end, end_ms)) {
            return Ok(RestorePlan { snapshot, changes });
        }

        // Something newer shows that there were more changes.
        let next_snapshot = self.snapshots.iter().find(|it| it.revision > end);
        let next_changes = self.changes.iter().find(|it| it.last > end);
        let last = match (next_snapshot, next_changes) {
            (Some(snapshot), Some(changes)) => Some(snapshot.revision.min(changes.first - 1)),
            (Some(snapshot), None) => Some(snapshot.revision),
            (None, Some(changes)) => Some(changes.first - 1),
            (None, None) => None,
        };
        match (last, point) {
            (Some(last), _) => Err(PlanError::Gap {
                first: end + 1,
                last,
            }),
            (None, RestorePoint::Revision(_)) => Err(PlanError::TooLate(end)),
            (None, RestorePoint::Time(wanted)) if wanted > self.newest_unix_ms() => {
                Err(PlanError::Later(self.newest_unix_ms()))
            }
            (None, _) => Ok(RestorePlan { snapshot, changes }),
        }
    }

    /// Returns the newest revision that a file has from a time up to this moment.
    fn newest_until(&self, point: RestorePoint) -> i64 {
        let RestorePoint::Time(wanted) = point else {
            return 0;
        };
        let changes = self.changes.iter().filter(|it| it.unix_ms <= wanted);
        changes.map(|it| it.last).max().unwrap_or(0)
    }

    /// Returns `true` if no snapshot from `revision` on was proven within this time, in milliseconds. One from the future
    /// does not count: the clock was set back.
    #[must_use]
    pub fn is_snapshot_due(&self, now_ms: i64, interval_ms: i64, revision: i64) -> bool {
        let proven = self.snapshots.intersection(&self.proven);
        let mut recent = proven.filter(|it| now_ms.saturating_sub(it.unix_ms).abs() < interval_ms);
        !recent.any(|it| it.revision >= revision)
    }

    /// Returns the changes that follow a snapshot without a gap, until `is_reached` is true for a revision and its
    /// time, with the last revision.
    fn chain(
        &self,
        snapshot: Snapshot,
        is_reached: impl Fn((i64, i64)) -> bool,
    ) -> (Vec<Changes>, i64) {
        let mut chain = Vec::new();
        let mut end = snapshot.revision;
        let mut end_ms = snapshot.unix_ms;

        // They are sorted by their first revision.
        let mut next: Option<Changes> = None;
        for it in self.changes.iter().filter(|it| it.last > snapshot.revision) {
            if it.first > end + 1
                && let Some(longest) = next.take()
            {
                if is_reached((end, end_ms)) {
                    break;
                }
                (end, end_ms) = (longest.last, longest.unix_ms);
                chain.push(longest);
            }

            if it.first > end + 1 {
                break;
            }
            if it.last > next.map_or(end, |next| next.last) {
                next = Some(*it);
            }
        }

        if let Some(longest) = next.filter(|_| !is_reached((end, end_ms))) {
            end = longest.last;
            chain.push(longest);
        }

        (chain, end)
    }

    /// Returns the files that are no longer needed to restore a moment at or after `since_unix_ms`. The newest proven
    /// snapshot stays, with all that follows.
    ///
    /// A snapshot is not older than its predecessors, whatever a clock that was behind has written into its name. Names
    /// with a time after `now_unix_ms` are from a clock that was ahead, and say nothing.
    #[must_use]
    pub fn expired(&self, since_unix_ms: i64, now_unix_ms: i64) -> Vec<BackupFile> {
        let dated = self.snapshots.iter().filter(|it| it.unix_ms <= now_unix_ms);
        let old = dated.take_while(|it| it.unix_ms <= since_unix_ms);
        let Some(&base) = old.filter(|it| self.proven.contains(it)).last() else {
            return Vec::new();
        };

        let old = self.snapshots.range(..base).copied();
        let old_proofs = self.proven.range(..base).copied();
        let changes = self.changes.iter().copied();

        // The last one before the base stays: it is valid until the next.
        let is_old = |it: &&Access| it.revision <= base.revision && it.unix_ms <= base.unix_ms;
        let mut access: Vec<Access> = self.access.iter().take_while(is_old).copied().collect();
        access.pop();

        old.map(BackupFile::Snapshot)
            .chain(access.into_iter().map(BackupFile::Access))
            .chain(old_proofs.map(BackupFile::Proof))
            .chain(
                changes
                    .filter(|it| it.last <= base.revision)
                    .map(BackupFile::Changes),
            )
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Snapshots and changes with a time equal to their last revision.
    fn catalog(snapshots: &[i64], changes: &[(i64, i64)]) -> Catalog {
        let snapshots = snapshots
            .iter()
            .map(|it| BackupFile::Snapshot(snapshot(*it)));
        let changes = changes.iter().map(|(first, last)| {
            BackupFile::Changes(Changes {
                first: *first,
                last: *last,
                unix_ms: *last,
                is_encrypted: false,
            })
        });
        snapshots.chain(changes).collect()
    }

    const fn snapshot(revision: i64) -> Snapshot {
        Snapshot {
            revision,
            unix_ms: revision,
            is_encrypted: false,
        }
    }

    fn chosen(catalog: &Catalog, point: RestorePoint) -> Result<(i64, Vec<i64>), PlanError> {
        let plan = catalog.plan(point)?;
        let changes = plan.changes.iter().map(|it| it.first);
        Ok((plan.snapshot.revision, changes.collect()))
    }

    #[test]
    fn the_shortest_way_to_a_moment_is_chosen() {
        use RestorePoint::{Latest, Revision, Time};

        let catalog = catalog(
            &[10, 30],
            &[(5, 12), (9, 14), (13, 20), (15, 18), (21, 31), (32, 40)],
        );
        for (point, expected) in [
            (Revision(10), (10, vec![])),
            (Revision(14), (10, vec![9])),
            (Revision(15), (10, vec![9, 13])),
            (Time(29), (10, vec![9, 13, 21])),
            (Time(30), (30, vec![])),
            (Revision(31), (30, vec![21])),
            (Latest, (30, vec![21, 32])),
            (Time(40), (30, vec![21, 32])),
        ] {
            assert_eq!(chosen(&catalog, point), Ok(expected), "{point:?}");
        }

        assert_eq!(catalog.archived_to(), 40);
        assert_eq!(
            chosen(&catalog, Time(9)),
            Err(PlanError::TooEarly(snapshot(10)))
        );
        assert_eq!(chosen(&catalog, Revision(41)), Err(PlanError::TooLate(40)));
        assert_eq!(chosen(&catalog, Time(41)), Err(PlanError::Later(40)));
        assert_eq!(chosen(&Catalog::default(), Latest), Err(PlanError::Empty));
    }

    #[test]
    fn missing_changes_are_never_skipped() {
        use RestorePoint::{Latest, Revision, Time};

        let catalog = catalog(&[10, 30], &[(11, 14), (20, 33), (36, 40)]);
        let gap = |first, last| Err(PlanError::Gap { first, last });
        assert_eq!(chosen(&catalog, Time(14)), Ok((10, vec![11])));
        assert_eq!(chosen(&catalog, Time(15)), gap(15, 19));
        assert_eq!(chosen(&catalog, Revision(25)), gap(15, 19));
        assert_eq!(chosen(&catalog, Revision(33)), Ok((30, vec![20])));
        assert_eq!(chosen(&catalog, Latest), gap(34, 35));

        // They are archived later if the store still has them, even those before a snapshot.
        let missing = [0, 14, 16, 20, 34, 40].map(|after| catalog.first_missing(after));
        assert_eq!(missing, [15, 15, 17, 34, 35, 41].map(Some));
    }

    #[test]
    fn a_clock_that_was_ahead_for_a_while_hides_nothing() {
        let mut catalog = catalog(&[10], &[(11, 20), (26, 30), (31, 40)]);
        catalog.add(BackupFile::Changes(Changes {
            first: 21,
            last: 25,
            unix_ms: 1000,
            is_encrypted: false,
        }));

        let plan = chosen(&catalog, RestorePoint::Time(35));
        assert_eq!(plan, Ok((10, vec![11, 21, 26, 31])));
        let ahead = Snapshot {
            unix_ms: 1000,
            ..snapshot(10)
        };
        catalog.add(BackupFile::Snapshot(ahead));
        catalog.add(BackupFile::Proof(ahead));
        assert!(catalog.is_snapshot_due(40, 100, 0));

        catalog.add(BackupFile::Proof(snapshot(10)));
        assert!(!catalog.is_snapshot_due(40, 100, 0));
        assert!(
            catalog.is_snapshot_due(40, 100, 11),
            "changes after it are lost"
        );
        assert!(catalog.is_snapshot_due(110, 100, 0));
    }

    #[test]
    fn what_the_retention_needs_is_kept() {
        let mut catalog = catalog(&[10, 20, 30], &[(5, 15), (16, 21), (22, 40)]);
        assert_eq!(catalog.expired(99, 99), [], "nothing is proven");
        catalog.add(BackupFile::Proof(snapshot(10)));
        catalog.add(BackupFile::Proof(snapshot(20)));
        for file in catalog.expired(25, 99) {
            catalog.remove(file);
        }

        assert_eq!(
            chosen(&catalog, RestorePoint::Time(25)),
            Ok((20, vec![16, 22]))
        );
        assert_eq!(catalog.snapshots.first(), Some(&snapshot(20)));
        assert_eq!(catalog.changes.len(), 2);
        assert_eq!(catalog.expired(25, 99), []);
    }

    #[test]
    fn a_misdated_snapshot_neither_deletes_recent_backups_nor_keeps_old_ones() {
        let expired = |times: [i64; 3]| {
            let snapshots = (1..).zip(times).map(|(revision, unix_ms)| Snapshot {
                revision,
                unix_ms,
                is_encrypted: false,
            });
            let catalog: Catalog = snapshots
                .flat_map(|it| [BackupFile::Snapshot(it), BackupFile::Proof(it)])
                .collect();
            catalog.expired(900, 1000).len() / 2
        };

        assert_eq!(expired([950, 960, 5]), 0, "the clock was behind");
        assert_eq!(expired([700, 9000, 800]), 2, "the clock was ahead");
    }
}
