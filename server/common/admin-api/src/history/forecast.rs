//! When a member's disk or quota will be full.
//!
//! Usage rises and falls with each temporary file, and an import raises it once. Only a *sustained* trend therefore counts: a
//! period is divided into three parts, and the lowest usage must rise from each part to the next. The smaller of the two rises
//! is the rate. Every period from a minute to the whole record is tried, and the shortest time wins, so that a quiet day
//! cannot hide a leak. Growth that is not sustained yet gives no time, and no promise either.

use serde::{Deserialize, Serialize};

use crate::format;
use crate::verdict::{Finding, Verdict};

/// Shortest period of a trend, in seconds. Each further one is twice as long.
const PERIOD_MIN_S: u64 = 60;
/// Shortest record that promises anything, in seconds.
const PROMISE_MIN_S: u64 = 600;
/// How many of its periods a trend or a promise reaches ahead.
const HORIZON_PERIODS: u64 = 30;
/// Number of periods within which a trend must reach its limit to become a warning, and to remain one.
const IMMINENT_PERIODS: u64 = 5;
const IMMINENT_CLEAR_PERIODS: u64 = 10;
/// Longest time for which a rise counts as recent, in seconds.
const RECENT_MAX_S: u64 = 3600;

/// The space of one member at one time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpaceSample {
    /// Time on a monotonic clock, in seconds.
    pub at_s: u64,
    /// Part of the database that counts toward the quota, and that no automatic compaction frees, in bytes.
    pub lasting_bytes: u64,
    /// The rest of the database, in bytes.
    pub history_bytes: u64,
    /// Free disk space, in bytes; `None` if it was not measured.
    pub free_bytes: Option<u64>,
    /// Part of the free space that puts may not use, in bytes.
    pub reserved_bytes: u64,
}

/// What the growth on one member leads to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Forecast {
    /// Length of the record that it is based on, in seconds; 0 if the disk is not measured.
    pub recorded_s: u64,
    /// The most urgent trend toward the quota.
    pub quota: Option<Trend>,
    /// The most urgent trend toward a full disk.
    pub disk: Option<Trend>,
    /// True if the usage has recently risen at a rate that would break a promise.
    pub has_risen: bool,
}

/// Sustained growth toward a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Trend {
    /// Time until the limit is reached, in seconds.
    pub full_in_s: u64,
    /// Length of the period whose growth gives that time, in seconds.
    pub period_s: u64,
    /// True if it is a warning: the growth has lasted long, compared with the time that is left, has not ended, and has led
    /// to a new high.
    pub is_imminent: bool,
}

/// Reads a usage in bytes from a sample.
type Usage = fn(&SpaceSample) -> Option<f64>;

impl Forecast {
    /// Longest record that is used, in seconds.
    pub const RECORD_MAX_S: u64 = 86_400;

    /// Returns the forecast that follows this one. `samples` are oldest first, and end now. A quota of 0 is no limit.
    #[must_use]
    pub fn next(self, samples: &[SpaceSample], quota_bytes: u64) -> Self {
        let (Some(first), Some(now)) = (samples.first(), samples.last()) else {
            return Self::default();
        };
        let record = Record {
            samples,
            end_s: now.at_s,
            length_s: (now.at_s - first.at_s).min(Self::RECORD_MAX_S),
        };

        let lasting: Usage = |sample| Some(sample.lasting_bytes as f64);
        let history: Usage = |sample| Some(sample.history_bytes as f64);
        let used: Usage = |sample| Some(-(sample.free_bytes? as f64));

        let quota_left = (quota_bytes > 0).then(|| quota_bytes.saturating_sub(now.lasting_bytes));
        let disk_left = (now.free_bytes).map(|free| free.saturating_sub(now.reserved_bytes));
        let quota_growth = |period_s| record.growth(period_s, lasting);
        // The history takes up to twice its size on the disk, and gives way before that is full.
        let disk_growth =
            |period_s| record.growth(period_s, used) - 2.0 * record.growth(period_s, history);

        Self {
            recorded_s: now.free_bytes.map_or(0, |_| record.length_s),
            quota: quota_left
                .and_then(|left| record.trend(left, lasting, &quota_growth, self.quota)),
            disk: disk_left.and_then(|left| record.trend(left, used, &disk_growth, self.disk)),
            has_risen: quota_left
                .is_some_and(|left| record.has_risen(left, lasting, &quota_growth))
                || disk_left.is_some_and(|left| record.has_risen(left, used, &disk_growth)),
        }
    }

    /// Says whether the space of the member with this name will last.
    #[must_use]
    pub fn finding(self, name: &str) -> Finding {
        let of_quota = self.quota.map(|trend| (trend, trend.of_quota()));
        let of_disk = self.disk.map(|trend| (trend, trend.of_disk(name)));
        let trends = of_quota.into_iter().chain(of_disk);
        if let Some((_, finding)) = trends.min_by_key(|(trend, _)| trend.rank()) {
            return finding;
        }

        if self.recorded_s < PROMISE_MIN_S {
            Verdict::Unknown.because(format!(
                "There is no forecast until {name} has measured its space for {}.",
                format::rough_duration(PROMISE_MIN_S)
            ))
        } else if self.has_risen {
            Verdict::Unknown.because(format!(
                "The usage on {name} has risen recently. There is no forecast until that has stopped or become steady."
            ))
        } else {
            Verdict::Good.because(format!(
                "At the growth of the last {}, neither a disk nor the quota will be full within {}.",
                format::rough_duration(self.recorded_s),
                format::rough_duration(HORIZON_PERIODS * self.recorded_s)
            ))
        }
    }

    /// Returns a key by which the forecast with the least time, or else with the shortest promise, comes first.
    #[must_use]
    pub fn rank(self) -> (u64, u64) {
        let trends = self.quota.into_iter().chain(self.disk);
        let soonest = trends.map(|trend| trend.full_in_s).min();
        (soonest.unwrap_or(u64::MAX), self.recorded_s)
    }
}

impl Trend {
    /// Describes a trend toward the quota.
    #[must_use]
    pub fn of_quota(self) -> Finding {
        self.finding("the quota")
    }

    /// Describes a trend toward a full disk on the member with this name.
    #[must_use]
    pub fn of_disk(self, name: &str) -> Finding {
        self.finding(&format!("the disk of {name}"))
    }

    fn finding(self, limit: &str) -> Finding {
        let period = format::rough_duration(self.period_s);
        let text = format!(
            "At the growth of the last {}, {limit} will be full in about {}.",
            period.strip_prefix("1 ").unwrap_or(&period),
            format::rough_duration(self.full_in_s)
        );
        if self.is_imminent {
            Verdict::Warning.because(text)
        } else {
            Verdict::Unknown
                .because(text + " It is too early to tell whether that growth will last.")
        }
    }

    const fn rank(self) -> (bool, u64) {
        (!self.is_imminent, self.full_in_s)
    }
}

/// Samples of the `length_s` seconds until `end_s`.
#[derive(Clone, Copy)]
struct Record<'a> {
    samples: &'a [SpaceSample],
    end_s: u64,
    length_s: u64,
}

impl Record<'_> {
    /// Returns the trend that uses up `left_bytes` soonest. `growth` gives the bytes per second over a period.
    fn trend(
        self,
        left_bytes: u64,
        usage: Usage,
        growth: &dyn Fn(u64) -> f64,
        previous: Option<Trend>,
    ) -> Option<Trend> {
        let was_imminent = previous.is_some_and(|trend| trend.is_imminent);
        let imminent_periods = if was_imminent {
            IMMINENT_CLEAR_PERIODS
        } else {
            IMMINENT_PERIODS
        };
        let trend = |period_s: u64| {
            let per_s = growth(period_s);
            let full_in_s = (per_s > 0.0).then(|| (left_bytes as f64 / per_s) as u64)?;
            (full_in_s <= HORIZON_PERIODS * period_s).then_some(Trend {
                full_in_s,
                period_s,
                is_imminent: full_in_s <= imminent_periods * period_s
                    && self.is_new_high(period_s, usage)
                    && (was_imminent || self.still_grows(period_s, per_s, usage)),
            })
        };

        let trends = Vec::from_iter(self.periods().filter_map(trend));

        // A short period can have the soonest time, while only a longer one shows that the growth lasts.
        Some(Trend {
            is_imminent: trends.iter().any(|trend| trend.is_imminent),
            ..*trends.iter().min_by_key(|trend| trend.full_in_s)?
        })
    }

    /// Returns the lengths of the periods that are tried, in seconds.
    fn periods(self) -> impl Iterator<Item = u64> {
        let doubling = (0..).map(|exponent| PERIOD_MIN_S << exponent);
        let shorter = doubling.take_while(move |period_s| *period_s < self.length_s);
        shorter.chain((self.length_s >= PERIOD_MIN_S).then_some(self.length_s))
    }

    /// Returns the lowest usage in a third of a period.
    fn lowest(self, period_s: u64, parts_ago: u64, usage: Usage) -> Option<f64> {
        let is_in_part =
            |sample: &&SpaceSample| (self.end_s - sample.at_s) / (period_s / 3) == parts_ago;
        let part = self.samples.iter().filter(is_in_part);
        part.filter_map(usage).reduce(f64::min)
    }

    /// Returns the highest usage before the last `age_s` seconds.
    fn highest_before(self, age_s: u64, usage: Usage) -> Option<f64> {
        let earlier = (self.samples.iter()).filter(|sample| sample.at_s + age_s <= self.end_s);
        earlier.filter_map(usage).reduce(f64::max)
    }

    /// Returns the sustained growth per second; 0 if a part of the period has no measurement.
    fn growth(self, period_s: u64, usage: Usage) -> f64 {
        match [2, 1, 0].map(|parts_ago| self.lowest(period_s, parts_ago, usage)) {
            [Some(first), Some(second), Some(third)] => {
                (second - first).min(third - second).max(0.0) / (period_s / 3) as f64
            }
            _ => 0.0,
        }
    }

    /// Returns `true` if the usage has also risen within the last third of a period, at nearly half of this rate. The lowest
    /// values do not show that an import has ended there.
    fn still_grows(self, period_s: u64, per_s: f64, usage: Usage) -> bool {
        let now = self.samples.last().and_then(usage);
        let both = now.zip(self.lowest(period_s, 0, usage));
        both.is_some_and(|(now, lowest)| now - lowest >= per_s * period_s as f64 / 8.0)
    }

    /// Returns `true` if a period has ended above all usage before it. Otherwise it may be part of a cycle, such as the time
    /// between two compactions.
    fn is_new_high(self, period_s: u64, usage: Usage) -> bool {
        self.lowest(period_s, 0, usage) > self.highest_before(period_s, usage)
    }

    /// Returns `true` if the usage has risen, to a new high or steadily, by so much that repeating that would use up
    /// `left_bytes` within the horizon of a promise.
    fn has_risen(self, left_bytes: u64, usage: Usage, growth: &dyn Fn(u64) -> f64) -> bool {
        let recent_s = (self.length_s / 3).clamp(1, RECENT_MAX_S);
        let breaks_promise = |rise: f64, within_s: u64| {
            rise * (HORIZON_PERIODS * self.length_s / within_s.max(recent_s)) as f64
                > left_bytes as f64
        };

        let now = self.samples.last().and_then(usage);
        let above = now.zip(self.highest_before(recent_s, usage));
        above.is_some_and(|(now, highest)| breaks_promise(now - highest, recent_s))
            || (self.periods())
                .any(|period_s| breaks_promise(growth(period_s) * period_s as f64, period_s))
    }
}
