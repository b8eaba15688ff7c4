//! Automatic compaction by age or by number of revisions, with etcd's schedule. (etcd:
//! server/etcdserver/api/v3compactor)
//!
//! Every member samples its revision, so that a new leader knows the history. Only the leader compacts.

use std::collections::VecDeque;

/// Amount of history to keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    /// History of this duration, in milliseconds.
    Period(u64),
    /// Number of revisions before the current one.
    Revisions(i64),
}

const HOUR_MS: u64 = 3_600_000;
/// Number of polls in one period, or in each hour of a longer period.
const POLLS_PER_INTERVAL: u64 = 10;
/// Time between polls if a number of revisions is kept.
const REVISIONS_INTERVAL_MS: u64 = 300_000;

/// Schedule of automatic compactions.
#[derive(Clone, Debug)]
pub struct Compactor {
    retention: Retention,
    /// Revisions at the polls of one period, oldest first.
    revisions: VecDeque<i64>,
    next_poll_ms: u64,
    /// Time of the last compaction; initially the start time.
    last_compaction_ms: u64,
    last_revision: i64,
    /// False until the first compaction, which is due after a whole period. Later ones are due every `interval_ms`.
    has_compacted: bool,
}

impl Compactor {
    /// Creates a compactor for a store that is at `revision`.
    #[must_use]
    pub fn new(retention: Retention, now_ms: u64, revision: i64) -> Self {
        let mut compactor = Self {
            retention,
            revisions: VecDeque::new(),
            next_poll_ms: 0,
            last_compaction_ms: now_ms,
            last_revision: 0,
            has_compacted: false,
        };
        compactor.next_poll_ms = now_ms + compactor.poll_interval_ms();
        compactor.revisions.push_back(revision);
        compactor
    }

    /// Returns when `poll` must be called next, in milliseconds on the clock that is passed to it.
    #[must_use]
    pub fn next_poll_ms(&self) -> u64 {
        self.next_poll_ms
    }

    /// Returns the revision to compact, if a compaction is due and this member is the leader. Report a compaction that
    /// succeeded, or was no longer necessary, with `record_compaction`; a failed one is due again at the next poll.
    pub fn poll(&mut self, now_ms: u64, revision: i64, is_leader: bool) -> Option<i64> {
        if now_ms < self.next_poll_ms {
            return None;
        }

        self.next_poll_ms = now_ms + self.poll_interval_ms();
        match self.retention {
            Retention::Period(period_ms) => {
                let due = is_leader
                    .then(|| self.due_revision(now_ms, period_ms))
                    .flatten();
                self.revisions.push_back(revision);
                if self.revisions.len() > self.revisions_max(period_ms) {
                    self.revisions.pop_front();
                }
                due
            }
            Retention::Revisions(count) => {
                let at = revision.saturating_sub(count);
                (is_leader && at > 0 && at != self.last_revision).then_some(at)
            }
        }
    }

    /// Records that the history is compacted at `revision`.
    pub fn record_compaction(&mut self, now_ms: u64, revision: i64) {
        self.last_compaction_ms = now_ms;
        self.last_revision = revision;
    }

    /// Returns the revision of one period ago, if enough time has passed and it has changed since the last compaction.
    fn due_revision(&mut self, now_ms: u64, period_ms: u64) -> Option<i64> {
        let wait_ms = if self.has_compacted {
            interval_ms(period_ms)
        } else {
            period_ms
        };
        let oldest = *self.revisions.front()?;
        let waited_ms = now_ms.saturating_sub(self.last_compaction_ms);
        if waited_ms < wait_ms || oldest == self.last_revision {
            return None;
        }

        self.has_compacted = true;
        Some(oldest)
    }

    fn poll_interval_ms(&self) -> u64 {
        match self.retention {
            Retention::Period(period_ms) => (interval_ms(period_ms) / POLLS_PER_INTERVAL).max(1),
            Retention::Revisions(_) => REVISIONS_INTERVAL_MS,
        }
    }

    /// Returns the number of polls to remember, so that the first one is a period old.
    fn revisions_max(&self, period_ms: u64) -> usize {
        let polls = period_ms / self.poll_interval_ms();
        usize::try_from(polls)
            .unwrap_or(usize::MAX)
            .saturating_add(1)
    }
}

/// Returns the time between two compactions: the period, but at most one hour.
fn interval_ms(period_ms: u64) -> u64 {
    period_ms.min(HOUR_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_MS: u64 = 60_000;

    /// Store whose revision grows between polls.
    struct TestStore {
        compactor: Compactor,
        now_ms: u64,
        revision: i64,
        is_leader: bool,
        succeeds: bool,
    }

    impl TestStore {
        fn new(retention: Retention) -> Self {
            Self {
                compactor: Compactor::new(retention, 0, 1),
                now_ms: 0,
                revision: 1,
                is_leader: true,
                succeeds: true,
            }
        }

        /// Polls `polls` times. Returns the compactions as time in minutes and revision.
        fn poll_times(&mut self, polls: usize, step: i64) -> Vec<(u64, i64)> {
            let mut compacted = Vec::new();
            for _ in 0..polls {
                self.now_ms = self.compactor.next_poll_ms();
                self.revision += step;
                let due = self
                    .compactor
                    .poll(self.now_ms, self.revision, self.is_leader);
                if let Some(at) = due {
                    compacted.push((self.now_ms / MINUTE_MS, at));
                    if self.succeeds {
                        self.compactor.record_compaction(self.now_ms, at);
                    }
                }
            }

            compacted
        }
    }

    #[test]
    fn two_hour_retention_compacts_hourly() {
        let mut test_store = TestStore::new(Retention::Period(2 * HOUR_MS));
        assert_eq!(test_store.poll_times(19, 1), []);
        assert_eq!(test_store.poll_times(1, 1), [(120, 1)]);
        // Then every hour, at the revision of two hours and one poll before.
        assert_eq!(
            test_store.poll_times(30, 1),
            [(180, 10), (240, 20), (300, 30)]
        );
    }

    #[test]
    fn five_minute_retention_compacts_every_five_minutes() {
        let mut test_store = TestStore::new(Retention::Period(5 * MINUTE_MS));
        assert_eq!(test_store.poll_times(9, 1), []);
        assert_eq!(test_store.poll_times(1, 1), [(5, 1)]);
        assert_eq!(test_store.poll_times(30, 1), [(10, 10), (15, 20), (20, 30)]);
    }

    #[test]
    fn one_day_retention_polls_every_six_minutes() {
        let mut test_store = TestStore::new(Retention::Period(24 * HOUR_MS));
        assert_eq!(test_store.poll_times(239, 1), []);
        assert_eq!(test_store.poll_times(11, 1), [(1440, 1), (1500, 10)]);
        assert_eq!(test_store.compactor.revisions.len(), 241);
    }

    #[test]
    fn new_leader_uses_samples_taken_as_follower() {
        let mut test_store = TestStore::new(Retention::Period(HOUR_MS));
        test_store.is_leader = false;
        assert_eq!(test_store.poll_times(33, 1), []);
        test_store.is_leader = true;
        // At 3 h 24 min: the revision of one hour and one poll before.
        assert_eq!(test_store.poll_times(1, 1), [(204, 24)]);
    }

    #[test]
    fn unchanged_store_is_compacted_once() {
        let mut test_store = TestStore::new(Retention::Period(5 * MINUTE_MS));
        assert_eq!(test_store.poll_times(10, 0), [(5, 1)]);
        assert_eq!(test_store.poll_times(50, 0), []);
        // After the next write, its revision has to become a period old first.
        assert_eq!(test_store.poll_times(12, 1), [(36, 2)]);
    }

    #[test]
    fn failed_compaction_is_retried() {
        let mut test_store = TestStore::new(Retention::Period(10 * MINUTE_MS));
        test_store.succeeds = false;
        assert_eq!(test_store.poll_times(12, 1), [(10, 1), (11, 1), (12, 2)]);
        test_store.succeeds = true;
        assert_eq!(test_store.poll_times(11, 1), [(13, 3), (23, 13)]);
    }

    #[test]
    fn retention_by_revisions_is_polled_every_five_minutes() {
        let mut test_store = TestStore::new(Retention::Revisions(10));
        assert_eq!(test_store.poll_times(8, 1), []);
        assert_eq!(test_store.poll_times(2, 1), [(50, 1)]);
        assert_eq!(test_store.poll_times(2, 100), [(55, 101), (60, 201)]);

        // No new revisions, no compaction.
        assert_eq!(test_store.poll_times(3, 0), []);
        test_store.is_leader = false;
        assert_eq!(test_store.poll_times(3, 7), []);

        test_store.is_leader = true;
        assert_eq!(test_store.poll_times(1, 0), [(95, 222)]);
    }

    #[test]
    fn early_poll_has_no_effect() {
        let mut compactor = Compactor::new(Retention::Period(HOUR_MS), 1000, 5);
        assert_eq!(compactor.next_poll_ms(), 361_000);
        assert_eq!(compactor.poll(360_999, 9, true), None);
        assert_eq!(compactor.next_poll_ms(), 361_000);
    }
}
