//! The record of this member's space, from which its [`Forecast`] is made.
//!
//! The metrics history cannot serve for it: its size of the database includes the versions that an automatic compaction frees.

use kvorum_admin_api::{Forecast, SpaceSample};

/// Samples are thinned to a spacing of their age divided by this value, so a day takes some hundred of them.
const SPACING_DIVISOR: u64 = 32;

/// Samples of the last day, oldest first, and the forecast that they give.
#[derive(Debug, Default)]
pub(super) struct Growth {
    samples: Vec<SpaceSample>,
    forecast: Forecast,
}

impl Growth {
    /// Records the present, and returns the new forecast. A quota of 0 is no limit.
    pub(super) fn add(&mut self, now: SpaceSample, quota_bytes: u64) -> Forecast {
        // The spacing is a power of two, so that a sample that stays now also stays at the next, wider one.
        let slot = |sample: &SpaceSample, age_s: u64| {
            sample.at_s / (age_s / SPACING_DIVISOR).next_power_of_two()
        };
        self.samples.dedup_by(|later, earlier| {
            let age_s = now.at_s - later.at_s;
            slot(later, age_s) == slot(earlier, age_s)
        });

        // One sample before the start of the record keeps it at its full length.
        let is_expired = |sample: &SpaceSample| now.at_s - sample.at_s >= Forecast::RECORD_MAX_S;
        let expired = self.samples.partition_point(is_expired);
        self.samples.drain(..expired.saturating_sub(1));

        self.samples.push(now);
        self.forecast = self.forecast.next(&self.samples, quota_bytes);
        self.forecast
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thinned_day_still_gives_the_time_of_a_slow_leak() {
        const QUOTA_BYTES: u64 = 400_000_000;

        let mut growth = Growth::default();
        let mut add = |at_s: u64| {
            let sample = SpaceSample {
                at_s,
                lasting_bytes: 1000 * at_s,
                history_bytes: 0,
                free_bytes: Some(u64::MAX),
                reserved_bytes: 0,
            };
            growth.add(sample, QUOTA_BYTES)
        };
        let forecasts = Vec::from_iter((0..=100_000).step_by(100).map(&mut add));

        let last = forecasts.last().expect("there are samples");
        let trend = last.quota.expect("the quota fills");
        assert!((250_000..=330_000).contains(&trend.full_in_s), "{trend:?}");
        assert!(trend.is_imminent);
        assert_eq!(last.recorded_s, Forecast::RECORD_MAX_S);
        assert!(growth.samples.len() < 300, "{}", growth.samples.len());
    }
}
