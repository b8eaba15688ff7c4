//! Finds the revisions that have reached an age, whatever the clocks have done.
//!
//! A revision is old if its stored time is that far before the settled time, and all revisions before it are old. One
//! without a time, or with a time in the future, is as old as the next one that has a time.
//!
//! After a long downtime or a wrong clock, the settled time lags for weeks, and a cluster without a clock stores no times.
//! So a revision is also old if this process saw it that long ago.

use std::collections::VecDeque;
use std::time::Duration;

use kvorum_types::Timestamp;

use super::{History, Situation};
use crate::cluster_time::CLOCK_TOLERANCE_MS;

/// Follows the last revision that has one age.
#[derive(Clone, Debug)]
pub(super) struct AgeTracker {
    age: Duration,
    /// Uptime at which the store was first seen at a revision, for those that are not old yet. Oldest first.
    seen: VecDeque<(Duration, i64)>,
    /// Last revision that is known to be old.
    old: i64,
    /// Last revision that need not be read again. Those after `old` have no time, or one in the future.
    skipped: i64,
    /// Earliest of those future times. From then on, it counts.
    skipped_until: Option<Timestamp>,
}

impl AgeTracker {
    pub(super) const fn new(age: Duration) -> Self {
        Self {
            age,
            seen: VecDeque::new(),
            old: 0,
            skipped: 0,
            skipped_until: None,
        }
    }

    /// Records that the store is at `revision`.
    pub(super) fn observe(&mut self, uptime: Duration, revision: i64) {
        let latest = self.seen.back().map_or(self.old, |(_, seen)| *seen);
        if revision > latest {
            self.seen.push_back((uptime, revision));
        }

        let is_old = |(since, _): &mut (Duration, i64)| uptime.saturating_sub(*since) >= self.age;
        while let Some((_, seen)) = self.seen.pop_front_if(is_old) {
            self.old = self.old.max(seen);
        }
    }

    /// Returns the last revision up to `revision_max` that has the age. A compacted one has any age. Reads the time of each
    /// revision that has become old since the last call, unless it was observed.
    pub(super) fn last_old<H: History>(
        &mut self,
        history: &H,
        situation: &Situation,
        revision_max: i64,
    ) -> Result<i64, H::Error> {
        let (compacted, current) = history.read(|store| (store.compacted(), store.current()));
        self.old = self.old.max(compacted).max(1);

        let old_until = situation.time.settled - self.age;
        let present = situation.time.now + Duration::from_millis(CLOCK_TOLERANCE_MS.unsigned_abs());
        if self.skipped < self.old || self.skipped_until.is_some_and(|time| time <= present) {
            (self.skipped, self.skipped_until) = (self.old, None);
        }

        while self.old < revision_max && self.skipped < current {
            let revision = self.skipped + 1;
            match history.time_of(revision)? {
                Some(time) if time <= old_until => {
                    (self.old, self.skipped_until) = (revision, None)
                }
                Some(time) if time <= present => break,
                future => self.skipped_until = future.into_iter().chain(self.skipped_until).min(),
            }
            self.skipped = revision;
        }

        Ok(self.old.min(revision_max))
    }
}
