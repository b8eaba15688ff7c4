//! Wall-clock time. Protobuf messages, JSON and files keep their integers, and convert at their boundary.

mod parse;

use std::fmt;
use std::ops::{Add, Sub};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chrono::{DateTime, Datelike as _, Timelike as _, Utc};

pub use parse::ParseTimeError;

/// A point in wall-clock time, to the millisecond. It is displayed in UTC, as `2026-12-01T14:05:00Z`.
///
/// Times come from clocks, peers and files that may be wrong, so all conversions and arithmetic saturate, and none panics.
/// For timeouts, use a monotonic clock instead.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(i64);

/// A day in the Gregorian calendar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Date {
    /// Year, such as 2026.
    pub year: i32,
    /// Month, from 1 to 12.
    pub month: u32,
    /// Day of the month, from 1.
    pub day: u32,
    /// Day of the week, from 0 for Sunday.
    pub weekday: u32,
}

impl Timestamp {
    /// The start of 1970 in UTC.
    pub const EPOCH: Self = Self(0);
    /// Earlier than any other time.
    pub const MIN: Self = Self(i64::MIN);
    /// Later than any other time.
    pub const MAX: Self = Self(i64::MAX);

    /// Reads this host's clock, which may be wrong: a member bases its decisions on its cluster time. A browser has no such
    /// clock, so the console must not call this.
    #[must_use]
    pub fn now() -> Self {
        SystemTime::now().into()
    }

    /// Converts milliseconds since the epoch.
    #[must_use]
    pub const fn from_unix_ms(unix_ms: i64) -> Self {
        Self(unix_ms)
    }

    /// Converts seconds since the epoch.
    #[must_use]
    pub const fn from_unix_s(unix_s: i64) -> Self {
        Self(unix_s.saturating_mul(1000))
    }

    /// Like [`from_unix_ms`](Self::from_unix_ms), for a format with unsigned times.
    #[must_use]
    pub fn from_unsigned_ms(unix_ms: u64) -> Self {
        Self(i64::try_from(unix_ms).unwrap_or(i64::MAX))
    }

    /// Like [`from_unix_s`](Self::from_unix_s), for a format with unsigned times.
    #[must_use]
    pub fn from_unsigned_s(unix_s: u64) -> Self {
        Self::from_unsigned_ms(unix_s.saturating_mul(1000))
    }

    /// Returns the milliseconds since the epoch.
    #[must_use]
    pub const fn unix_ms(self) -> i64 {
        self.0
    }

    /// Returns the seconds since the epoch, rounded down.
    #[must_use]
    pub const fn unix_s(self) -> i64 {
        self.0.div_euclid(1000)
    }

    /// Like [`unix_ms`](Self::unix_ms), but 0 before the epoch.
    #[must_use]
    pub fn unsigned_ms(self) -> u64 {
        self.0.max(0).unsigned_abs()
    }

    /// Like [`unix_s`](Self::unix_s), but 0 before the epoch.
    #[must_use]
    pub fn unsigned_s(self) -> u64 {
        self.unsigned_ms() / 1000
    }

    /// Rounds down to a whole second, for a comparison with a time that has no more precision.
    #[must_use]
    pub const fn whole_second(self) -> Self {
        Self::from_unix_s(self.unix_s())
    }

    /// Returns the time that has passed since `earlier`, or zero if that is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        self.max(earlier).distance(earlier)
    }

    /// Returns the time between two points, whichever is first.
    #[must_use]
    pub const fn distance(self, other: Self) -> Duration {
        Duration::from_millis(self.0.abs_diff(other.0))
    }

    /// Returns the day in UTC.
    #[must_use]
    pub fn date(self) -> Date {
        let utc = self.utc();
        Date {
            year: utc.year(),
            month: utc.month(),
            day: utc.day(),
            weekday: utc.weekday().num_days_from_sunday(),
        }
    }

    fn utc(self) -> DateTime<Utc> {
        let limit = if self.0 < 0 {
            DateTime::<Utc>::MIN_UTC
        } else {
            DateTime::<Utc>::MAX_UTC
        };
        DateTime::from_timestamp_millis(self.0).unwrap_or(limit)
    }
}

fn milliseconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

impl Add<Duration> for Timestamp {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(milliseconds(duration)))
    }
}

impl Sub<Duration> for Timestamp {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(milliseconds(duration)))
    }
}

impl From<SystemTime> for Timestamp {
    fn from(time: SystemTime) -> Self {
        match time.duration_since(UNIX_EPOCH) {
            Ok(after) => Self::EPOCH + after,
            Err(before) => Self::EPOCH - before.duration(),
        }
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Date {
            year, month, day, ..
        } = self.date();
        let utc = self.utc();
        let (hour, minute, second) = (utc.hour(), utc.minute(), utc.second());
        f.pad(&format!(
            "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z"
        ))
    }
}

impl fmt::Debug for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self} + {} ms", self.0.rem_euclid(1000))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn displays_utc_to_the_second() {
        for (unix_ms, text) in [
            (0, "1970-01-01T00:00:00Z"),
            (951_782_400_000, "2000-02-29T00:00:00Z"),
            (1_700_000_000_999, "2023-11-14T22:13:20Z"),
            (-1, "1969-12-31T23:59:59Z"),
        ] {
            assert_eq!(Timestamp::from_unix_ms(unix_ms).to_string(), text);
        }
    }

    #[test]
    fn extreme_times_saturate() {
        assert_eq!(Timestamp::from_unix_s(i64::MAX), Timestamp::MAX);
        assert_eq!(
            Timestamp::from_unsigned_s(u64::MAX) + Duration::MAX,
            Timestamp::MAX
        );
        assert_eq!(Timestamp::MIN - Duration::MAX, Timestamp::MIN);
        assert_eq!(Timestamp::MIN.since(Timestamp::MAX), Duration::ZERO);
        assert_eq!(Timestamp::MIN.unsigned_ms(), 0);
        assert!(Timestamp::MAX.date().year > 9999);
    }
}
