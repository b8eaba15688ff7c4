//! Wall-clock time for a cluster whose clocks may be wrong. No single clock reading may cause permanent data loss.
//!
//! Two times are derived from the readings. The *current time* is the median of the members' clocks, and is used for
//! everything that recovers once the clocks are corrected. The *settled time* follows it, but advances at most ten
//! times as fast as the monotonic clock; everything that deletes data uses it. A clock that is a year ahead for a
//! minute therefore costs ten minutes of retention, and a year of downtime delays deletions by 41 days.

use std::time::Duration;

use kvorum_types::Timestamp;

/// Maximum offset from the median at which a clock is not reported as wrong, in milliseconds.
pub const CLOCK_TOLERANCE_MS: i64 = 60_000;
/// Maximum offset from the median at which a member uses its own clock. The readings of peers arrive with the network's
/// delay, so a median that is this close is no more accurate, and would make the time jitter.
const OWN_CLOCK_OFFSET_MAX: Duration = Duration::from_secs(1);
/// Maximum speed of the settled time relative to the monotonic clock.
const CATCH_UP_FACTOR: u32 = 10;

/// A member's best estimate of the wall-clock time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterTime {
    /// Current time. If it is not known, this is the settled time, which is a lower bound.
    pub now: Timestamp,
    /// Settled time. Never exceeds `now`.
    pub settled: Timestamp,
    /// False if every clock shows a time before this version was built.
    pub is_known: bool,
}

/// Derives [`ClusterTime`] from clock readings.
#[derive(Clone, Copy, Debug)]
pub struct TimeEstimator {
    earliest: Timestamp,
    settled: Option<Timestamp>,
    /// Current time of the last estimate, if it was known.
    previous: Option<Timestamp>,
    monotonic_ms: u64,
}

impl TimeEstimator {
    /// Starts at monotonic time 0. Readings before `earliest` are ignored. `settled` is the settled time of the previous
    /// run; without one, the first reading is trusted.
    #[must_use]
    pub const fn new(earliest: Timestamp, settled: Option<Timestamp>) -> Self {
        Self {
            earliest,
            settled,
            previous: None,
            monotonic_ms: 0,
        }
    }

    /// Returns the time, given this member's wall clock and those of the connected peers.
    pub fn estimate(
        &mut self,
        own: Timestamp,
        peers: &[Timestamp],
        monotonic_ms: u64,
    ) -> ClusterTime {
        let elapsed = Duration::from_millis(monotonic_ms.saturating_sub(self.monotonic_ms));
        self.monotonic_ms = self.monotonic_ms.max(monotonic_ms);

        let expected = self.previous.map_or(own, |previous| previous + elapsed);
        let now = self.majority(own, peers, expected);
        self.previous = now;

        let settled = match (now, self.settled) {
            (Some(now), None) => now,
            (Some(now), Some(before)) => now.min(before + elapsed * CATCH_UP_FACTOR),
            (None, before) => {
                before.map_or(self.earliest, |before| before.max(self.earliest)) + elapsed
            }
        };
        debug_assert!(
            now.is_none_or(|now| settled <= now),
            "nothing is deleted ahead of the current time"
        );
        self.settled = Some(settled);

        ClusterTime {
            now: now.unwrap_or(settled),
            settled,
            is_known: now.is_some(),
        }
    }

    /// Returns the median of the plausible readings, or this member's own if that is close to it. `expected` continues
    /// the previous estimate.
    fn majority(
        &self,
        own: Timestamp,
        peers: &[Timestamp],
        expected: Timestamp,
    ) -> Option<Timestamp> {
        let mut readings = [peers, &[own]].concat();
        readings.retain(|reading| *reading >= self.earliest);
        readings.sort_unstable();

        // Of two middle readings, the one that has not jumped is closer to the settled time. However, that lags after a
        // downtime, and would then favor the slower of two clocks that merely differ.
        let middle = readings.get(readings.len().checked_sub(1)? / 2..=readings.len() / 2)?;
        let spread = middle.first()?.distance(*middle.last()?);
        let reference = if spread <= Duration::from_millis(CLOCK_TOLERANCE_MS.unsigned_abs()) {
            expected
        } else {
            self.settled.unwrap_or(own)
        };
        let median = *middle
            .iter()
            .min_by_key(|reading| reading.distance(reference))?;

        let is_close = own.distance(median) <= OWN_CLOCK_OFFSET_MAX;
        Some(if is_close { own } else { median })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400_000;
    const BUILT: i64 = 20_000 * DAY;
    const NOW: i64 = BUILT + 500 * DAY;

    fn at(unix_ms: i64) -> Timestamp {
        Timestamp::from_unix_ms(unix_ms)
    }

    #[test]
    fn wrong_clocks_are_outvoted() {
        let ahead = NOW + 400 * DAY;
        for (own, peers) in [
            (NOW, &[NOW + 900, NOW + 900][..]),
            (ahead, &[NOW, NOW]),
            (NOW - DAY, &[NOW, NOW]),
            (NOW - 50_000, &[NOW, NOW]),
            (NOW + 1001, &[NOW, NOW]),
            (NOW, &[NOW - 50_000, NOW + 20]),
            (NOW, &[NOW - 50_000]),
            (0, &[0, NOW]),
            (ahead, &[NOW]),
            (NOW, &[ahead]),
            (NOW, &[i64::MAX, i64::MIN]),
        ] {
            let peers: Vec<_> = peers.iter().copied().map(at).collect();
            let time = TimeEstimator::new(at(BUILT), Some(at(NOW))).estimate(at(own), &peers, 0);
            assert_eq!(
                (time.now, time.is_known),
                (at(NOW), true),
                "{own} {peers:?}"
            );
        }
    }

    #[test]
    fn correction_outlasts_the_loss_of_a_peer() {
        let mut estimator = TimeEstimator::new(at(BUILT), None);
        let mut now = |peers: usize, elapsed: i64| {
            let (own, right) = (at(NOW + elapsed - 50_000), at(NOW + elapsed));
            estimator
                .estimate(own, &[right; 2][..peers], elapsed.unsigned_abs())
                .now
        };

        assert_eq!(now(0, 0), at(NOW - 50_000));
        assert_eq!(now(2, 10_000), at(NOW + 10_000));
        assert_eq!(now(1, 11_000), at(NOW + 11_000));
    }

    #[test]
    fn slow_peer_does_not_win_after_a_downtime() {
        let mut estimator = TimeEstimator::new(at(BUILT), Some(at(NOW - DAY)));
        for elapsed in [0_i64, 1000] {
            let own = at(NOW + elapsed);
            let slow = at(NOW + elapsed - 30_000);
            let time = estimator.estimate(own, &[slow], elapsed.unsigned_abs());
            assert_eq!(time.now, own);
        }
    }

    #[test]
    fn settled_time_advances_without_plausible_clock() {
        for (saved, start) in [(Some(NOW), NOW), (None, BUILT)] {
            let time = TimeEstimator::new(at(BUILT), saved.map(at)).estimate(at(0), &[at(5)], 1000);
            assert_eq!([time.now, time.settled], [at(start + 1000); 2]);
            assert!(!time.is_known);
        }
    }

    #[test]
    fn settled_time_follows_jump_gradually() {
        let mut estimator = TimeEstimator::new(at(BUILT), Some(at(NOW)));
        let mut settled = |own, elapsed: i64| {
            estimator
                .estimate(at(own), &[], elapsed.unsigned_abs())
                .settled
                .unix_ms()
        };

        assert_eq!(settled(NOW + 400 * DAY, 20_000), NOW + 200_000);
        assert_eq!(settled(NOW + 21_000, 21_000), NOW + 21_000);
        assert_eq!(settled(NOW + 445 * DAY, 45 * DAY), NOW + 445 * DAY);
    }
}
