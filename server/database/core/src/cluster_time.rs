//! Wall-clock time for a cluster whose clocks may be wrong. No single clock reading may cause permanent data loss.
//!
//! Two times are derived from the readings. The *current time* is the median of the members' clocks, and is used for
//! everything that recovers once the clocks are corrected. The *settled time* follows it, but advances at most ten
//! times as fast as the monotonic clock; everything that deletes data uses it. A clock that is a year ahead for a
//! minute therefore costs ten minutes of retention, and a year of downtime delays deletions by 41 days.

/// Maximum offset from the median at which a clock is considered correct, in milliseconds.
pub const CLOCK_TOLERANCE_MS: i64 = 60_000;
/// Maximum speed of the settled time relative to the monotonic clock.
const CATCH_UP_FACTOR: i64 = 10;

/// A member's best estimate of the wall-clock time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterTime {
    /// Current time, in milliseconds since the Unix epoch. If it is not known, this is the settled time, which is a
    /// lower bound.
    pub now_ms: i64,
    /// Settled time, in milliseconds since the Unix epoch. Never exceeds `now_ms`.
    pub settled_ms: i64,
    /// False if every clock shows a time before this version was built.
    pub is_known: bool,
}

impl ClusterTime {
    /// Returns the current time in seconds since the Unix epoch.
    #[must_use]
    pub const fn now_s(self) -> i64 {
        self.now_ms / 1000
    }

    /// Returns the settled time in seconds since the Unix epoch.
    #[must_use]
    pub const fn settled_s(self) -> i64 {
        self.settled_ms / 1000
    }
}

/// Derives [`ClusterTime`] from clock readings.
#[derive(Clone, Copy, Debug)]
pub struct TimeEstimator {
    earliest_ms: i64,
    settled_ms: Option<i64>,
    monotonic_ms: u64,
}

impl TimeEstimator {
    /// Starts at monotonic time 0. Readings before `earliest_ms` are ignored. `settled_ms` is the settled time of the
    /// previous run; without one, the first reading is trusted.
    #[must_use]
    pub const fn new(earliest_ms: i64, settled_ms: Option<i64>) -> Self {
        Self {
            earliest_ms,
            settled_ms,
            monotonic_ms: 0,
        }
    }

    /// Returns the time, given this member's wall clock and those of the connected peers, in milliseconds since the
    /// Unix epoch.
    pub fn estimate(&mut self, own_ms: i64, peers_ms: &[i64], monotonic_ms: u64) -> ClusterTime {
        let elapsed_ms = monotonic_ms.saturating_sub(self.monotonic_ms).cast_signed();
        self.monotonic_ms = self.monotonic_ms.max(monotonic_ms);

        let now_ms = self.majority(own_ms, peers_ms);
        let settled_ms = match (now_ms, self.settled_ms) {
            (Some(now_ms), None) => now_ms,
            (Some(now_ms), Some(before)) => {
                now_ms.min(before.saturating_add(elapsed_ms * CATCH_UP_FACTOR))
            }
            (None, before) => before
                .unwrap_or(0)
                .max(self.earliest_ms)
                .saturating_add(elapsed_ms),
        };
        self.settled_ms = Some(settled_ms);

        ClusterTime {
            now_ms: now_ms.unwrap_or(settled_ms),
            settled_ms,
            is_known: now_ms.is_some(),
        }
    }

    /// Returns the median of the plausible readings, or this member's own if that is close to it.
    fn majority(&self, own_ms: i64, peers_ms: &[i64]) -> Option<i64> {
        let mut readings = [peers_ms, &[own_ms]].concat();
        readings.retain(|reading| *reading >= self.earliest_ms);
        readings.sort_unstable();

        // Of two middle readings, the one that has not jumped is closer to the settled time.
        let middle = readings.get(readings.len().checked_sub(1)? / 2..=readings.len() / 2)?;
        let reference = self.settled_ms.unwrap_or(own_ms);
        let median = *middle
            .iter()
            .min_by_key(|reading| reading.abs_diff(reference))?;

        let is_within_tolerance = own_ms.abs_diff(median) <= CLOCK_TOLERANCE_MS.unsigned_abs();
        Some(if is_within_tolerance { own_ms } else { median })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400_000;
    const BUILT: i64 = 20_000 * DAY;
    const NOW: i64 = BUILT + 500 * DAY;

    #[test]
    fn wrong_clocks_are_outvoted() {
        let ahead = NOW + 400 * DAY;
        for (own, peers) in [
            (NOW, &[NOW + 900, NOW + 900][..]),
            (ahead, &[NOW, NOW]),
            (NOW - DAY, &[NOW, NOW]),
            (0, &[0, NOW]),
            (ahead, &[NOW]),
            (NOW, &[ahead]),
            (NOW, &[i64::MAX, i64::MIN]),
        ] {
            let time = TimeEstimator::new(BUILT, Some(NOW)).estimate(own, peers, 0);
            assert_eq!((time.now_ms, time.is_known), (NOW, true), "{own} {peers:?}");
        }
    }

    #[test]
    fn settled_time_advances_without_plausible_clock() {
        for (saved, start) in [(Some(NOW), NOW), (None, BUILT)] {
            let time = TimeEstimator::new(BUILT, saved).estimate(0, &[5], 1000);
            assert_eq!((time.now_ms, time.settled_ms), (start + 1000, start + 1000));
            assert!(!time.is_known);
        }
    }

    #[test]
    fn settled_time_follows_jump_gradually() {
        let mut estimator = TimeEstimator::new(BUILT, Some(NOW));
        let mut settled = |own, elapsed: i64| {
            estimator
                .estimate(own, &[], elapsed.unsigned_abs())
                .settled_ms
        };

        assert_eq!(settled(NOW + 400 * DAY, 20_000), NOW + 200_000);
        assert_eq!(settled(NOW + 21_000, 21_000), NOW + 21_000);
        assert_eq!(settled(NOW + 445 * DAY, 45 * DAY), NOW + 445 * DAY);
    }
}
