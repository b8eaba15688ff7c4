//! Selects the timeline and the files of a restore.

use std::fmt::{self, Display};

use kvorum_core::mvcc::time_search::{TimeSearch, UnknownState};
use kvorum_types::Timestamp;

use super::{Catalog, Timeline};
use crate::format::{ChangeLog, Entry, EntryKind, TimelineId};

/// Point in time to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestorePoint {
    /// The latest state.
    Latest,
    /// The state at this revision.
    Revision(i64),
    /// The state at this time.
    Time(Timestamp),
}

impl RestorePoint {
    /// Returns `true` if an entry does not start after this point.
    pub(crate) fn includes(self, entry: &Entry) -> bool {
        match self {
            Self::Latest => true,
            Self::Revision(target) => entry.revision <= target,
            Self::Time(target) => entry.time <= target,
        }
    }

    /// Returns those of the consecutive change logs that lead to this point.
    pub(crate) fn needed(self, changes: &[Entry]) -> &[Entry] {
        // The search starts at the end, because a clock that was ahead leaves later times in the middle. The point may
        // lie within the file after the last one that precedes it.
        let last = changes.iter().rposition(|entry| self.includes(entry));
        let count = last.map_or(0, |last| last + 1) + usize::from(matches!(self, Self::Time(_)));
        &changes[..count.min(changes.len())]
    }

    /// Returns the last revision to restore from the last change log of a plan.
    pub(crate) fn end_in(self, file: Entry, log: &ChangeLog) -> i64 {
        match self {
            Self::Revision(revision) => revision.min(file.end.revision),
            Self::Time(time) if time < file.time => log.revision_at(time),
            Self::Time(_) | Self::Latest => file.end.revision,
        }
    }
}

/// A revision of one timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestorablePoint {
    pub timeline: TimelineId,
    pub revision: i64,
    /// Time at which the cluster had that revision.
    pub time: Timestamp,
}

impl RestorablePoint {
    /// Returns a sentence that says how to restore this point instead.
    pub(crate) fn advice(self) -> String {
        format!(
            "The last point that can be restored is {self}: use --timeline {} --revision {}",
            self.timeline, self.revision
        )
    }
}

impl Display for RestorablePoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "revision {} of {}", self.revision, self.time)
    }
}

/// Files needed to reach a restore point.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestorePlan {
    pub timeline: TimelineId,
    pub point: RestorePoint,
    /// Base snapshot.
    pub snapshot: Entry,
    /// Change logs to replay, in order. The first may start before the snapshot.
    pub changes: Vec<Entry>,
    /// Last state of the users and roles at or before the point, unless the snapshot is newer.
    pub state: Option<Entry>,
}

/// Reason why a restore point is not reachable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    #[error("no complete backup found: the first snapshot was not finished, or files are missing")]
    Empty,
    #[error("there is no timeline {0}")]
    UnknownTimeline(TimelineId),
    /// The restore point precedes this one, the oldest.
    #[error("the backups start at {0}: choose that point or a later one")]
    TooEarly(RestorablePoint),
    /// The newest files lack a predecessor or a snapshot.
    #[error(
        "the backups reach {written}, but a file before it is missing, or the first snapshot of its timeline was not \
         finished. {}", last.advice()
    )]
    Incomplete {
        written: RestorablePoint,
        last: RestorablePoint,
    },
    /// The restore point lies after this one, in a gap or beyond the last file.
    #[error("the backups do not contain that point. {}", .0.advice())]
    NotCovered(RestorablePoint),
}

impl PlanError {
    /// Returns the last point before the requested one that can be restored.
    #[must_use]
    pub const fn fallback(&self) -> Option<RestorablePoint> {
        match self {
            Self::Incomplete { last, .. } | Self::NotCovered(last) => Some(*last),
            _ => None,
        }
    }
}

impl Catalog {
    /// Selects the files for a restore point, from the most recent timeline that has it, or from the given one.
    ///
    /// The catalog must be a full listing: the summary entries of a condensed one are not names of files.
    pub fn plan(
        &self,
        id: Option<TimelineId>,
        point: RestorePoint,
    ) -> Result<RestorePlan, PlanError> {
        debug_assert!(self.summarized.is_empty(), "the catalog is condensed");

        let plan = self.timeline_with(id, point)?.plan(point);
        Ok(plan.expect("the timeline has the point"))
    }

    /// Returns the most recent timeline that has a restore point, or the given one.
    pub(crate) fn timeline_with(
        &self,
        id: Option<TimelineId>,
        point: RestorePoint,
    ) -> Result<Timeline, PlanError> {
        let mut timelines = self.timelines();
        timelines.retain(|timeline| id.is_none_or(|id| id == timeline.id));
        let newest = timelines
            .first()
            .ok_or(id.map_or(PlanError::Empty, PlanError::UnknownTimeline))?;

        let candidates = if point == RestorePoint::Latest {
            &timelines[..1]
        } else {
            &timelines
        };
        let has_point = |timeline: &&Timeline| timeline.plan(point).is_some();
        if let Some(timeline) = candidates.iter().find(has_point) {
            return Ok(timeline.clone());
        }

        let restorable = timelines
            .iter()
            .filter(|timeline| !timeline.snapshots.is_empty());
        let mut ends = restorable.clone().map(Timeline::end);
        let last = ends.find(|end| match point {
            RestorePoint::Latest => true,
            RestorePoint::Revision(revision) => end.revision < revision,
            RestorePoint::Time(time) => end.time < time,
        });
        Err(
            match (last, restorable.filter_map(Timeline::start).next_back()) {
                (Some(last), _) if point == RestorePoint::Latest => PlanError::Incomplete {
                    written: newest.end(),
                    last,
                },
                (Some(last), _) => PlanError::NotCovered(last),
                (None, Some(oldest)) => PlanError::TooEarly(oldest),
                (None, None) => PlanError::Empty,
            },
        )
    }

    /// Returns a plan for the same point that starts from the previous snapshot, if the timeline has one.
    pub(crate) fn plan_before(&self, plan: &RestorePlan) -> Option<RestorePlan> {
        let timeline = self.timeline_of(plan)?;
        let earlier = timeline.snapshots.iter().copied();
        let earlier = earlier.take_while(|snapshot| *snapshot != plan.snapshot);
        let snapshot = earlier
            .filter(|snapshot| snapshot.revision <= plan.snapshot.revision)
            .last()?;

        let between = snapshot.revision + 1..=plan.snapshot.revision;
        let mut changes: Vec<Entry> = timeline.of_kind(EntryKind::Changes).collect();
        changes.retain(|entry| between.contains(&entry.end.revision));
        changes.extend(&plan.changes);

        Some(RestorePlan {
            snapshot,
            changes,
            state: timeline.state_at(plan.point, snapshot),
            ..*plan
        })
    }

    /// Returns the snapshot from which a plan would start if its file were not missing.
    pub(crate) fn missing_snapshot(&self, plan: &RestorePlan) -> Option<Entry> {
        let timeline = self.timeline_of(plan)?;
        let mut snapshots = timeline.of_kind(EntryKind::Snapshot);
        let last = snapshots.rfind(|entry| plan.point.includes(entry))?;
        (!self.snapshots.contains_key(&last.snapshot_file())).then_some(last)
    }

    /// The parts of a chain with a gap have the same ID, but not the same snapshots.
    pub(crate) fn timeline_of(&self, plan: &RestorePlan) -> Option<Timeline> {
        self.timelines().into_iter().find(|timeline| {
            timeline.id == plan.timeline && timeline.snapshots.contains(&plan.snapshot)
        })
    }

    /// Checks that no step of a clock concerns a time in a timeline.
    ///
    /// # Errors
    /// Returns the revisions that the time may mean.
    pub fn check_time(
        &self,
        id: TimelineId,
        time: Timestamp,
        now: Timestamp,
    ) -> Result<(), UnknownState> {
        for timeline in self.timelines().iter().filter(|timeline| timeline.id == id) {
            let mut search = TimeSearch::new(time.unix_ms());
            for file in timeline.of_kind(EntryKind::Changes) {
                search.add(file.end.revision, Some(file.time.unix_ms()));
            }
            search.finish(now.unix_ms())?;
        }
        Ok(())
    }

    /// Returns the last point of the most recent timeline that can be restored.
    #[must_use]
    pub fn last_restorable(&self) -> Option<RestorablePoint> {
        self.timelines()
            .iter()
            .find(|timeline| !timeline.snapshots.is_empty())
            .map(Timeline::end)
    }

    /// Returns the state of the CA and the settings that was written last.
    pub(crate) fn latest_state(&self) -> Option<Entry> {
        self.entries()
            .copied()
            .rfind(|entry| entry.kind == EntryKind::State)
    }
}

impl Timeline {
    /// Returns the entries that a restore of the latest state reads: the snapshot, and then the others, oldest first.
    pub(crate) fn latest_files(&self) -> Vec<Entry> {
        let Some(mut plan) = self.plan(RestorePoint::Latest) else {
            return Vec::new();
        };

        plan.changes.extend(plan.state);
        plan.changes.sort();
        plan.changes.insert(0, plan.snapshot);
        plan.changes
    }

    /// Returns the last state at or before a point, unless `snapshot` is newer.
    fn state_at(&self, point: RestorePoint, snapshot: Entry) -> Option<Entry> {
        self.of_kind(EntryKind::State)
            .rfind(|state| point.includes(state))
            .filter(|state| state.order > snapshot.order || state.time >= snapshot.time)
    }

    fn plan(&self, point: RestorePoint) -> Option<RestorePlan> {
        let is_entry_before = |entry: &Entry| point.includes(entry);
        let snapshot = self.snapshots.iter().copied().rfind(is_entry_before)?;

        let end = self.end();
        let is_covered = match point {
            RestorePoint::Latest => true,
            RestorePoint::Revision(target) => target <= end.revision,
            RestorePoint::Time(target) => target <= end.time,
        };

        let mut changes: Vec<Entry> = self.of_kind(EntryKind::Changes).collect();
        changes.retain(|entry| entry.end.revision > snapshot.revision);
        changes.truncate(point.needed(&changes).len());

        is_covered.then_some(RestorePlan {
            timeline: self.id,
            point,
            snapshot,
            changes,
            state: self.state_at(point, snapshot),
        })
    }
}
