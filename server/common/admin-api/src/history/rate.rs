//! The one definition of a rate: a count, divided by the time in which it was counted.
//!
//! Rates themselves can be neither added nor averaged. If a client moves to another member after a third of an interval,
//! the first member has seen its full rate, and the second two thirds of it.

use std::collections::BTreeMap;

use super::HistoryPoint;

/// A count with the time that it covers.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rate {
    /// Number of events or bytes.
    pub count: f64,
    /// Time in which they were counted, in seconds.
    pub covered_s: f64,
}

impl Rate {
    /// Recovers the count from an average.
    #[must_use]
    pub fn from_average(per_s: f64, covered_s: f64) -> Self {
        Self {
            count: per_s * covered_s,
            covered_s,
        }
    }

    /// Returns the average per second; `None` if no time is covered.
    #[must_use]
    pub fn per_s(self) -> Option<f64> {
        (self.covered_s > 0.0).then(|| self.count / self.covered_s)
    }

    /// Adds the count of another time.
    #[must_use]
    pub fn followed_by(self, other: Self) -> Self {
        Self {
            count: self.count + other.count,
            covered_s: self.covered_s + other.covered_s,
        }
    }

    /// Adds what another member or thread has counted in the same time.
    #[must_use]
    pub fn alongside(self, other: Self) -> Self {
        Self {
            count: self.count + other.count,
            covered_s: self.covered_s.max(other.covered_s),
        }
    }

    /// Returns the total of all members in each interval of `step_s` seconds, by the end of the interval.
    pub fn by_interval<'a>(
        points: impl IntoIterator<Item = &'a HistoryPoint>,
        step_s: u64,
        per_s: &dyn Fn(&HistoryPoint) -> Option<f64>,
    ) -> BTreeMap<u64, Self> {
        let mut totals: BTreeMap<u64, Self> = BTreeMap::new();
        for point in points {
            if let Some(per_s) = per_s(point) {
                let total = totals.entry(point.unix_s).or_default();
                *total = total.alongside(Self::from_average(per_s, point.covered_s(step_s)));
            }
        }

        totals
    }

    /// Returns the total of all members over all intervals.
    pub fn of<'a>(
        points: impl IntoIterator<Item = &'a HistoryPoint>,
        step_s: u64,
        per_s: &dyn Fn(&HistoryPoint) -> Option<f64>,
    ) -> Self {
        let totals = Self::by_interval(points, step_s, per_s).into_values();
        totals.fold(Self::default(), Self::followed_by)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn total(points: &[(u64, f64, f64)]) -> Option<f64> {
        let point = |&(unix_s, gets_per_s, missing_share): &(u64, f64, f64)| HistoryPoint {
            unix_s,
            gets_per_s,
            missing_share,
            ..HistoryPoint::default()
        };
        let points = Vec::from_iter(points.iter().map(point));
        Rate::of(&points, 60, &|point| Some(point.gets_per_s)).per_s()
    }

    #[test]
    fn client_that_moves_to_another_member_counts_once() {
        assert_eq!(total(&[(60, 100.0, 0.75), (60, 75.0, 0.0)]), Some(100.0));
    }

    #[test]
    fn interval_weighs_by_the_time_that_it_covers() {
        assert_eq!(total(&[(60, 500.0, 0.75), (180, 0.0, 0.0)]), Some(100.0));
        assert_eq!(total(&[]), None);
    }
}
