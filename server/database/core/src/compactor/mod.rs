//! Decides when the history is compacted automatically, and up to which revision.
//!
//! With the retention `auto`, the history has two limits. It exceeds neither, except with its most recent part:
//!
//! | Limit | Size | Kept beyond it |
//! |---|---|---|
//! | Budget | [`HISTORY_BUDGET`], or as much as the live keys take | one hour |
//! | Capacity | what the live keys leave of half the quota, and of half the memory for the index | five minutes |
//!
//! A compaction goes only one step below a limit. New records then reuse the freed pages, and the state file keeps its size.
//!
//! An explicit retention keeps a period or a number of revisions, on etcd's schedule. (etcd:
//! server/etcdserver/api/v3compactor) A period is an [`age`], so it does not start again with the process.
//!
//! Either gives way before a write is rejected: see [`for_space`] and [`DiskShortage`].

mod age;
#[cfg(test)]
mod tests;

use std::ops::RangeInclusive;
use std::time::Duration;

use kvorum_types::Timestamp;

use crate::cluster_time::ClusterTime;
use crate::mvcc::history_usage::HistoryScan;
use crate::mvcc::{MvccStore, Usage};
use age::AgeTracker;

/// History that the retention `auto` keeps of a small store. Deleted keys cost memory rather than space.
pub const HISTORY_BUDGET: Usage = Usage {
    data_bytes: 64 << 20,
    index_bytes: 16 << 20,
};
/// History that is kept beyond the budget, so that watchers that were briefly away can resume.
const BEYOND_BUDGET: Duration = Duration::from_hours(1);
/// History that is kept beyond half of the capacity.
const BEYOND_HALF_CAPACITY: Duration = Duration::from_mins(5);
/// A step is a limit divided by this.
const STEPS: u64 = 8;
/// Disk space for puts below which their rejection is so near that an explicit retention gives way, in bytes.
const LAST_DISK_BYTES: u64 = 64 << 20;

/// Longest time between two compactions by a period.
const PERIOD_INTERVAL_MAX: Duration = Duration::from_hours(1);
/// Number of polls between two compactions by a period.
const POLLS_PER_INTERVAL: u32 = 10;
const REVISIONS_POLL_INTERVAL: Duration = Duration::from_mins(5);
const SIZE_POLL_INTERVAL: Duration = Duration::from_secs(30);

/// Automatic compaction policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactionPolicy {
    /// Keep everything, as etcd does by default.
    Never,
    /// Keep a period of time or a number of revisions.
    Retain(Retention),
    /// Keep what is cheap: the retention `auto`.
    BySize,
}

/// Amount of history to keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    /// History of this duration, in milliseconds.
    Period(u64),
    /// Number of revisions before the current one.
    Revisions(i64),
}

/// The store, as the compactor reads it.
pub trait History {
    /// Failure to read a record.
    type Error;

    /// Calls `read` with the store, which may change between two calls.
    fn read<R>(&self, read: impl FnOnce(&MvccStore) -> R) -> R;

    /// Returns the time at which a revision was written, or `None` if it has none.
    ///
    /// # Errors
    /// Returns an error if the state store has failed.
    fn time_of(&self, revision: i64) -> Result<Option<Timestamp>, Self::Error>;
}

/// What a member knows at a poll.
#[derive(Clone, Copy, Debug)]
pub struct Situation {
    /// Time since the member started.
    pub uptime: Duration,
    /// Time of the cluster.
    pub time: ClusterTime,
    /// True for the leader. Another member may lag, and not know yet that the retention was raised. It therefore compacts
    /// only for its own capacity, which may be smaller than the leader's.
    pub is_leader: bool,
    /// [`HISTORY_BUDGET`], or `None` while the cluster's feature level has none.
    pub budget: Option<Usage>,
    /// Size of the whole store at which this member rejects puts.
    pub capacity: Usage,
    /// True while an earlier compaction has records to remove, which the sizes still include.
    pub is_removing: bool,
}

/// What a member knows when its store has grown by much of the disk space that is left.
#[derive(Clone, Copy, Debug)]
pub struct DiskShortage {
    /// Compact revision.
    pub compacted: i64,
    /// Revision at which that growth began.
    pub grown_from: i64,
    /// Disk space that is left for puts, in bytes.
    pub put_space_bytes: u64,
    /// True if this member's disk is full.
    pub is_full: bool,
    /// True unless the voters with space are a majority.
    pub is_needed: bool,
    /// True if this member has no vote.
    pub is_learner: bool,
}

/// Response to a [`DiskShortage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskRelief {
    /// Compact at this revision.
    CompactAt(i64),
    /// Compact [for space](for_space), against the retention.
    GiveWay,
}

impl DiskShortage {
    /// Decides what the history gives up for this disk, if anything.
    #[must_use]
    pub fn relief(&self, policy: CompactionPolicy) -> Option<DiskRelief> {
        // The history is the whole cluster's. It is not given up for a disk that is full already, and that no write needs.
        let is_dispensable = self.is_learner || (self.is_full && !self.is_needed);
        if is_dispensable || self.grown_from <= self.compacted.max(1) {
            return None;
        }

        if policy == CompactionPolicy::BySize {
            return Some(DiskRelief::CompactAt(self.grown_from));
        }
        (self.is_needed && self.put_space_bytes < LAST_DISK_BYTES).then_some(DiskRelief::GiveWay)
    }
}

/// Schedule of automatic compactions.
#[derive(Clone, Debug)]
pub struct Compactor(Schedule);

#[derive(Clone, Debug)]
enum Schedule {
    Revisions(i64),
    Period {
        age: AgeTracker,
        interval: Duration,
        /// Uptime before which no further compaction is due.
        pause_end: Duration,
    },
    BySize {
        beyond_budget: AgeTracker,
        beyond_half_capacity: AgeTracker,
    },
}

impl Compactor {
    /// Creates the schedule of a policy; `None` if it never compacts.
    #[must_use]
    pub fn new(policy: CompactionPolicy) -> Option<Self> {
        Some(Self(match policy {
            CompactionPolicy::Never => return None,
            CompactionPolicy::Retain(Retention::Revisions(count)) => Schedule::Revisions(count),
            CompactionPolicy::Retain(Retention::Period(period_ms)) => {
                let period = Duration::from_millis(period_ms);
                Schedule::Period {
                    age: AgeTracker::new(period),
                    interval: period.min(PERIOD_INTERVAL_MAX),
                    pause_end: Duration::ZERO,
                }
            }
            CompactionPolicy::BySize => Schedule::BySize {
                beyond_budget: AgeTracker::new(BEYOND_BUDGET),
                beyond_half_capacity: AgeTracker::new(BEYOND_HALF_CAPACITY),
            },
        }))
    }

    /// Returns the time between two calls of [`Self::poll`].
    #[must_use]
    pub fn poll_interval(&self) -> Duration {
        match &self.0 {
            Schedule::Revisions(_) => REVISIONS_POLL_INTERVAL,
            Schedule::Period { interval, .. } => *interval / POLLS_PER_INTERVAL,
            Schedule::BySize { .. } => SIZE_POLL_INTERVAL,
        }
    }

    /// Returns the revision to compact, if a compaction is due. It stays due until [`Self::record_compaction`].
    ///
    /// # Errors
    /// Returns the errors of `history`.
    pub fn poll<H: History>(
        &mut self,
        history: &H,
        situation: &Situation,
    ) -> Result<Option<i64>, H::Error> {
        let (compacted, current, live) =
            history.read(|store| (store.compacted(), store.current(), store.live_usage()));

        let due = match &mut self.0 {
            Schedule::Revisions(count) => {
                situation.is_leader.then(|| current.saturating_sub(*count))
            }
            Schedule::Period { age, pause_end, .. } => {
                age.observe(situation.uptime, current);
                let is_due = situation.is_leader && situation.uptime >= *pause_end;
                is_due
                    .then(|| age.last_old(history, situation, current))
                    .transpose()?
            }
            Schedule::BySize { .. } if situation.is_removing => None,
            Schedule::BySize {
                beyond_budget,
                beyond_half_capacity,
            } => {
                beyond_budget.observe(situation.uptime, current);
                beyond_half_capacity.observe(situation.uptime, current);

                let for_budget = match situation.budget.filter(|_| situation.is_leader) {
                    Some(budget) => {
                        Limit::of_budget(budget, live).enforce(history, beyond_budget, situation)?
                    }
                    None => None,
                };
                let limit = Limit::of_capacity(situation.capacity, live);
                for_budget.max(limit.enforce(history, beyond_half_capacity, situation)?)
            }
        };

        // Nothing precedes the first revision.
        Ok(due.filter(|at| *at > compacted.max(1)))
    }

    /// Records that the compaction which was due at this uptime has succeeded.
    pub fn record_compaction(&mut self, uptime: Duration) {
        if let Schedule::Period {
            interval,
            pause_end,
            ..
        } = &mut self.0
        {
            *pause_end = uptime + *interval;
        }
    }
}

/// Size above which the history is compacted.
#[derive(Clone, Copy, Debug)]
struct Limit {
    max: Usage,
    /// What a compaction should free. Each one visits all keys and forces a flush, so smaller ones would waste work.
    step: Usage,
}

impl Limit {
    fn of_budget(budget: Usage, live: Usage) -> Self {
        let max = budget.zip(live, u64::max);
        Self {
            max,
            step: max.map(|bytes| bytes / STEPS),
        }
    }

    fn of_capacity(capacity: Usage, live: Usage) -> Self {
        let half = capacity.map(|bytes| bytes / 2);
        let step = half.map(|bytes| bytes / STEPS);
        Self {
            max: half.zip(live, u64::saturating_sub).zip(step, u64::max),
            step,
        }
    }

    /// Returns the compaction that takes the history a step below this limit, as far as that keeps what is younger than
    /// `age`. Returns `None` within the limit, and if it would free less than a step.
    fn enforce<H: History>(
        self,
        history: &H,
        age: &mut AgeTracker,
        situation: &Situation,
    ) -> Result<Option<i64>, H::Error> {
        let (compacted, current, before) = history.read(|store| {
            (
                store.compacted().max(1),
                store.current(),
                store.history_usage(),
            )
        });
        if before.fits(self.max) || age.last_old(history, situation, compacted + 1)? == compacted {
            return Ok(None);
        }

        let target = self.max.zip(self.step, u64::saturating_sub);
        let (mut at, mut after) = lowest_compaction(history, compacted..=current, target);
        let last_old = age.last_old(history, situation, at)?;
        if last_old < at {
            (at, after) = lowest_compaction(history, last_old..=last_old, target);
        }

        let freed = before.zip(after, u64::saturating_sub);
        Ok((!freed.fits(self.step)).then_some(at))
    }
}

/// Returns the compaction that makes space for writes that do not fit, whatever the age of the history.
pub fn for_space(policy: CompactionPolicy, history: &impl History) -> i64 {
    if policy != CompactionPolicy::BySize {
        return oldest_step(history);
    }

    // With `auto`, a few minutes of writes have filled the store, so a small step would soon make them wait again.
    history.read(|store| halfway(store.compacted(), store.current()))
}

/// Returns the revision at which the older half of the history is compacted; `current` if only one revision is left.
fn halfway(compacted: i64, current: i64) -> i64 {
    current - (current - compacted.max(0)) / 2
}

/// Returns the revision at which a compaction removes the oldest step of the history, whatever its age.
fn oldest_step(history: &impl History) -> i64 {
    let (compacted, current, usage) =
        history.read(|store| (store.compacted(), store.current(), store.history_usage()));

    let target = usage.map(|bytes| bytes - bytes.div_ceil(STEPS));
    let first = (compacted.max(0) + 1).min(current);
    lowest_compaction(history, first..=current, target).0
}

/// Returns the lowest of `revisions` at which a compaction leaves a history of at most `target`, or else the highest. Also
/// returns the history that it leaves.
fn lowest_compaction(
    history: &impl History,
    mut revisions: RangeInclusive<i64>,
    target: Usage,
) -> (i64, Usage) {
    // A few revisions can hold most of the history, so the search continues until it has a single one.
    loop {
        let mut scan = HistoryScan::new(revisions);
        while history.read(|store| scan.page(store)) {}

        let (narrowed, usage) = scan.finish(target);
        if narrowed.start() == narrowed.end() {
            return (*narrowed.end(), usage);
        }
        revisions = narrowed;
    }
}
