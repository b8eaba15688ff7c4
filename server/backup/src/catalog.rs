//! The catalog of one cluster's backup files: restore planning, snapshot scheduling and retention.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_admin_api::backups::{BackupInventory, BackupSnapshot, RestorableRange};

use crate::format::{Access, BackupFile, ChangeLog, Changes, Snapshot, format_time};

/// Maximum number of snapshots in an inventory.
const LISTED_SNAPSHOTS: usize = 200;

/// Point in time to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestorePoint {
    /// The latest state.
    Latest,
    /// The state at this revision.
    Revision(i64),
    /// The state at this time, in Unix milliseconds.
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

/// Files needed to reach a restore point.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestorePlan {
    /// Base snapshot.
    pub snapshot: Snapshot,
    /// Change logs to replay, in order. They overlap if a new leader archived some revisions again.
    pub changes: Vec<Changes>,
}

impl RestorePlan {
    /// Returns `true` if a private key is needed.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.snapshot.is_encrypted || self.changes.iter().any(|file| file.is_encrypted)
    }
}

/// Reason why a restore point is not reachable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    #[error("no snapshot found")]
    Empty,
    /// All snapshots are newer than the restore point.
    #[error("the oldest snapshot is at revision {}, {}: choose that point or a later one", .0.revision, format_time(.0.unix_ms))]
    TooEarly(Snapshot),
    /// The revision has not been archived.
    #[error("the latest archived revision is {0}: choose it or an earlier one")]
    TooLate(i64),
    /// The time is after the last file.
    #[error(
        "the backups end at {}: choose that time or an earlier one, or omit the time to restore the latest state",
        format_time(*.0)
    )]
    AfterLastBackup(i64),
    /// Changes are missing.
    #[error(
        "revisions {first} to {last} are missing from the backups: restore the preceding state with --to-revision {}, \
         or restore a later snapshot",
        first - 1
    )]
    Gap {
        /// First missing revision.
        first: i64,
        /// Last missing revision.
        last: i64,
    },
}

/// Index of one cluster's backup files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    snapshots: BTreeSet<Snapshot>,
    /// File sizes of the snapshots, as far as they are known.
    sizes: BTreeMap<Snapshot, u64>,
    verified: BTreeSet<Snapshot>,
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
    pub fn add(&mut self, file: BackupFile) {
        match file {
            BackupFile::Snapshot(file) => self.snapshots.insert(file),
            BackupFile::Verified(file) => self.verified.insert(file),
            BackupFile::Changes(file) => self.changes.insert(file),
            BackupFile::Access(file) => self.access.insert(file),
        };
    }

    pub fn remove(&mut self, file: BackupFile) {
        match file {
            BackupFile::Snapshot(file) => {
                self.sizes.remove(&file);
                self.snapshots.remove(&file)
            }
            BackupFile::Verified(file) => self.verified.remove(&file),
            BackupFile::Changes(file) => self.changes.remove(&file),
            BackupFile::Access(file) => self.access.remove(&file),
        };
    }

    /// Returns the change logs, ordered by their first revision.
    pub(crate) fn changes(&self) -> impl DoubleEndedIterator<Item = Changes> {
        self.changes.iter().copied()
    }

    /// Records the file size of a snapshot.
    pub(crate) fn set_size(&mut self, snapshot: Snapshot, bytes: u64) {
        self.sizes.insert(snapshot, bytes);
    }

    /// Summarizes the files. `folder` is their location.
    #[must_use]
    pub fn inventory(&self, folder: String) -> BackupInventory {
        let newest = self.snapshots.iter().rev().take(LISTED_SNAPSHOTS);
        let snapshots = newest.map(|file| BackupSnapshot {
            name: BackupFile::Snapshot(*file).to_string(),
            revision: file.revision,
            unix_ms: file.unix_ms,
            bytes: self.sizes.get(file).copied(),
            is_verified: self.verified.contains(file),
            is_encrypted: file.is_encrypted,
        });

        BackupInventory {
            folder,
            ranges: self.ranges(),
            snapshots: snapshots.collect(),
            snapshot_count: self.snapshots.len() as u64,
            snapshot_bytes: self.sizes.values().sum(),
        }
    }

    /// Returns the periods in which every revision can be restored, oldest first.
    #[must_use]
    pub fn ranges(&self) -> Vec<RestorableRange> {
        let mut ranges: Vec<RestorableRange> = Vec::new();
        let mut changes = self.changes.iter().peekable();

        for snapshot in &self.snapshots {
            let reaching = ranges.pop_if(|range| range.to_revision >= snapshot.revision);
            let mut range = reaching.unwrap_or(RestorableRange {
                from_revision: snapshot.revision,
                from_unix_ms: snapshot.unix_ms,
                to_revision: snapshot.revision,
                to_unix_ms: snapshot.unix_ms,
            });
            range.to_unix_ms = range.to_unix_ms.max(snapshot.unix_ms);

            while let Some(file) = changes.next_if(|file| file.first <= range.to_revision + 1) {
                if file.last > range.to_revision {
                    (range.to_revision, range.to_unix_ms) = (file.last, file.unix_ms);
                }
            }
            ranges.push(range);
        }
        ranges
    }

    #[must_use]
    pub fn last_snapshot(&self) -> Option<Snapshot> {
        self.snapshots.last().copied()
    }

    /// Returns the last access control file at or before the restore point.
    #[must_use]
    pub fn access_at(&self, point: RestorePoint) -> Option<Access> {
        let is_eligible = |file: &&Access| match point {
            RestorePoint::Latest => true,
            RestorePoint::Revision(revision) => file.revision <= revision,
            RestorePoint::Time(unix_ms) => file.unix_ms <= unix_ms,
        };
        self.access.iter().rfind(is_eligible).copied()
    }

    /// Returns the latest verified snapshot taken at or before this time. Later ones exist if the clock was set back.
    #[must_use]
    pub fn last_verified(&self, unix_ms: i64) -> Option<Snapshot> {
        let mut latest_first = self.snapshots.iter().rev();
        let found =
            latest_first.find(|file| file.unix_ms <= unix_ms && self.verified.contains(file));
        found.copied()
    }

    /// Returns the highest revision that is reachable from the latest snapshot, or 0 without a snapshot.
    #[must_use]
    pub fn archived_to(&self) -> i64 {
        let last = self.last_snapshot();
        last.map_or(0, |snapshot| self.chain(snapshot, |_| false).1)
    }

    /// Returns the highest revision in any change log, but at least that of the oldest snapshot. Returns `None` without
    /// a snapshot.
    #[must_use]
    pub fn changes_to(&self) -> Option<i64> {
        let oldest = self.snapshots.first()?.revision;
        let latest = self.changes.iter().map(|file| file.last).max();
        Some(latest.map_or(oldest, |latest| latest.max(oldest)))
    }

    /// Returns the first revision beyond both `after` and the oldest snapshot that is not in any change log. Returns
    /// `None` without a snapshot.
    #[must_use]
    pub fn first_missing(&self, after: i64) -> Option<i64> {
        let start = self.snapshots.first()?.revision.max(after) + 1;
        // Change logs are sorted by their first revision.
        let next = self.changes.iter().fold(start, |next, file| {
            if file.first <= next {
                next.max(file.last + 1)
            } else {
                next
            }
        });
        Some(next)
    }

    /// Returns the time of the latest file in Unix milliseconds, or 0 if there are no files.
    #[must_use]
    pub fn latest_unix_ms(&self) -> i64 {
        let changes = self.changes.iter().map(|file| file.unix_ms);
        let snapshots = self.snapshots.iter().map(|file| file.unix_ms);

        // An access file shows that no key had changed by its time, unless its revision is not archived.
        let archived = self.archived_to();
        let access = self
            .access
            .iter()
            .filter(|file| file.revision <= archived)
            .map(|file| file.unix_ms);
        changes.chain(snapshots).chain(access).max().unwrap_or(0)
    }

    /// Selects the files needed to reach a restore point.
    pub fn plan(&self, point: RestorePoint) -> Result<RestorePlan, PlanError> {
        let is_eligible = |snapshot: &&Snapshot| match point {
            RestorePoint::Latest => true,
            RestorePoint::Revision(revision) => snapshot.revision <= revision,
            RestorePoint::Time(unix_ms) => snapshot.unix_ms <= unix_ms,
        };
        let oldest = self.snapshots.first().ok_or(PlanError::Empty)?;
        let snapshot = self.snapshots.iter().rfind(is_eligible);
        let snapshot = *snapshot.ok_or(PlanError::TooEarly(*oldest))?;
        let known = self.latest_revision_at(point);

        let is_reached = |(revision, unix_ms): (i64, i64)| match point {
            RestorePoint::Latest => false,
            RestorePoint::Revision(target) => revision >= target,
            // A later timestamp alone is not sufficient, as the clock may have been ahead temporarily.
            RestorePoint::Time(target) => unix_ms >= target && revision >= known,
        };
        let (changes, end) = self.chain(snapshot, is_reached);
        let end_ms = changes.last().map_or(snapshot.unix_ms, |file| file.unix_ms);
        if is_reached((end, end_ms)) {
            return Ok(RestorePlan { snapshot, changes });
        }

        // Any newer file means that revisions are missing in between.
        let next_snapshot = self.snapshots.iter().find(|file| file.revision > end);
        let next_changes = self.changes.iter().find(|file| file.last > end);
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
            (None, RestorePoint::Time(target)) if target > self.latest_unix_ms() => {
                Err(PlanError::AfterLastBackup(self.latest_unix_ms()))
            }
            (None, _) => Ok(RestorePlan { snapshot, changes }),
        }
    }

    /// Returns the highest revision in the change logs dated at or before a restore time; 0 for other restore points.
    fn latest_revision_at(&self, point: RestorePoint) -> i64 {
        let RestorePoint::Time(target) = point else {
            return 0;
        };
        let changes = self.changes.iter().filter(|file| file.unix_ms <= target);
        changes.map(|file| file.last).max().unwrap_or(0)
    }

    /// Returns `true` unless a verified snapshot at `revision` or later is dated within `interval_ms` of now. Snapshots
    /// further in the future do not count, as the clock was set back.
    #[must_use]
    pub fn is_snapshot_due(&self, now_ms: i64, interval_ms: i64, revision: i64) -> bool {
        let verified = self.snapshots.intersection(&self.verified);
        let mut recent =
            verified.filter(|file| now_ms.saturating_sub(file.unix_ms).abs() < interval_ms);
        !recent.any(|file| file.revision >= revision)
    }

    /// Returns the contiguous change logs after a snapshot, and their last revision. Stops once `is_reached` returns
    /// `true` for a revision and its time.
    fn chain(
        &self,
        snapshot: Snapshot,
        is_reached: impl Fn((i64, i64)) -> bool,
    ) -> (Vec<Changes>, i64) {
        let mut chain = Vec::new();
        let mut end = snapshot.revision;
        let mut end_ms = snapshot.unix_ms;

        // Greedy interval cover: the files are sorted by first revision, and `next` is the one that extends furthest
        // among those that connect to `end`.
        let mut next: Option<Changes> = None;
        for file in self
            .changes
            .iter()
            .filter(|file| file.last > snapshot.revision)
        {
            if file.first > end + 1
                && let Some(longest) = next.take()
            {
                if is_reached((end, end_ms)) {
                    break;
                }
                (end, end_ms) = (longest.last, longest.unix_ms);
                chain.push(longest);
            }

            if file.first > end + 1 {
                break;
            }
            if file.last > next.map_or(end, |next| next.last) {
                next = Some(*file);
            }
        }

        if let Some(longest) = next.filter(|_| !is_reached((end, end_ms))) {
            end = longest.last;
            chain.push(longest);
        }

        (chain, end)
    }

    /// Returns the files that are not needed to restore any point at or after `since_unix_ms`. The latest verified
    /// snapshot and all later files are always kept.
    ///
    /// A snapshot never counts as older than its predecessors, even if a slow clock dated it earlier. Snapshots dated
    /// after `now_unix_ms` come from a fast clock and are ignored.
    #[must_use]
    pub fn expired(&self, since_unix_ms: i64, now_unix_ms: i64) -> Vec<BackupFile> {
        let dated = self
            .snapshots
            .iter()
            .filter(|file| file.unix_ms <= now_unix_ms);
        let old = dated.take_while(|file| file.unix_ms <= since_unix_ms);
        let Some(&base) = old.filter(|file| self.verified.contains(file)).last() else {
            return Vec::new();
        };

        let old = self.snapshots.range(..base).copied();
        let old_markers = self.verified.range(..base).copied();
        let changes = self.changes.iter().copied();

        // Keep the last access file before the base snapshot: it applies until the next one.
        let is_stale =
            |file: &&Access| file.revision <= base.revision && file.unix_ms <= base.unix_ms;
        let mut access: Vec<Access> = self.access.iter().take_while(is_stale).copied().collect();
        access.pop();

        old.map(BackupFile::Snapshot)
            .chain(access.into_iter().map(BackupFile::Access))
            .chain(old_markers.map(BackupFile::Verified))
            .chain(
                changes
                    .filter(|file| file.last <= base.revision)
                    .map(BackupFile::Changes),
            )
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a catalog in which each file's time equals its last revision.
    fn catalog(snapshots: &[i64], changes: &[(i64, i64)]) -> Catalog {
        let snapshots = snapshots
            .iter()
            .map(|revision| BackupFile::Snapshot(snapshot(*revision)));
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

    fn planned(catalog: &Catalog, point: RestorePoint) -> Result<(i64, Vec<i64>), PlanError> {
        let plan = catalog.plan(point)?;
        let changes = plan.changes.iter().map(|file| file.first);
        Ok((plan.snapshot.revision, changes.collect()))
    }

    #[test]
    fn plans_shortest_chain() {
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
            assert_eq!(planned(&catalog, point), Ok(expected), "{point:?}");
        }

        assert_eq!(catalog.archived_to(), 40);
        assert_eq!(
            planned(&catalog, Time(9)),
            Err(PlanError::TooEarly(snapshot(10)))
        );
        assert_eq!(planned(&catalog, Revision(41)), Err(PlanError::TooLate(40)));
        assert_eq!(
            planned(&catalog, Time(41)),
            Err(PlanError::AfterLastBackup(40))
        );
        assert_eq!(planned(&Catalog::default(), Latest), Err(PlanError::Empty));
    }

    #[test]
    fn reports_gaps() {
        use RestorePoint::{Latest, Revision, Time};

        let catalog = catalog(&[10, 30], &[(11, 14), (20, 33), (36, 40)]);
        let gap = |first, last| Err(PlanError::Gap { first, last });
        assert_eq!(planned(&catalog, Time(14)), Ok((10, vec![11])));
        assert_eq!(planned(&catalog, Time(15)), gap(15, 19));
        assert_eq!(planned(&catalog, Revision(25)), gap(15, 19));
        assert_eq!(planned(&catalog, Revision(33)), Ok((30, vec![20])));
        assert_eq!(planned(&catalog, Latest), gap(34, 35));

        // Missing revisions are archived later if the store still has them, even those before a snapshot.
        let missing = [0, 14, 16, 20, 34, 40].map(|after| catalog.first_missing(after));
        assert_eq!(missing, [15, 15, 17, 34, 35, 41].map(Some));
    }

    #[test]
    fn tolerates_temporarily_fast_clock() {
        let mut catalog = catalog(&[10], &[(11, 20), (26, 30), (31, 40)]);
        catalog.add(BackupFile::Changes(Changes {
            first: 21,
            last: 25,
            unix_ms: 1000,
            is_encrypted: false,
        }));

        let plan = planned(&catalog, RestorePoint::Time(35));
        assert_eq!(plan, Ok((10, vec![11, 21, 26, 31])));
        let ahead = Snapshot {
            unix_ms: 1000,
            ..snapshot(10)
        };
        catalog.add(BackupFile::Snapshot(ahead));
        catalog.add(BackupFile::Verified(ahead));
        assert!(catalog.is_snapshot_due(40, 100, 0));

        catalog.add(BackupFile::Verified(snapshot(10)));
        assert!(!catalog.is_snapshot_due(40, 100, 0));
        assert!(
            catalog.is_snapshot_due(40, 100, 11),
            "changes after it are lost"
        );
        assert!(catalog.is_snapshot_due(110, 100, 0));
    }

    #[test]
    fn keeps_files_needed_for_retention() {
        let mut catalog = catalog(&[10, 20, 30], &[(5, 15), (16, 21), (22, 40)]);
        assert_eq!(catalog.expired(99, 99), [], "nothing is verified");
        catalog.add(BackupFile::Verified(snapshot(10)));
        catalog.add(BackupFile::Verified(snapshot(20)));
        for file in catalog.expired(25, 99) {
            catalog.remove(file);
        }

        assert_eq!(
            planned(&catalog, RestorePoint::Time(25)),
            Ok((20, vec![16, 22]))
        );
        assert_eq!(catalog.snapshots.first(), Some(&snapshot(20)));
        assert_eq!(catalog.changes.len(), 2);
        assert_eq!(catalog.expired(25, 99), []);
    }

    #[test]
    fn retention_tolerates_misdated_snapshots() {
        let expired = |times: [i64; 3]| {
            let snapshots = (1..).zip(times).map(|(revision, unix_ms)| Snapshot {
                revision,
                unix_ms,
                is_encrypted: false,
            });
            let catalog: Catalog = snapshots
                .flat_map(|file| [BackupFile::Snapshot(file), BackupFile::Verified(file)])
                .collect();
            catalog.expired(900, 1000).len() / 2
        };

        assert_eq!(expired([950, 960, 5]), 0, "the clock was behind");
        assert_eq!(expired([700, 9000, 800]), 2, "the clock was ahead");
    }
}
