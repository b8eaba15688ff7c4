//! Time axis labels: round times in the selected time zone, and dates at midnight.
//!
//! `offset_ms` returns the UTC offset at a given time. It is a function because of daylight saving time.

use kvorum_admin_api::{Date, Timestamp};

use crate::charts::plot::TimeRange;

const DAY_MS: i64 = 86_400_000;
const WEEKDAYS: [&str; 7] = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"];
const MONTHS: [&str; 12] = [
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
];

/// Label below a chart.
#[derive(Clone, Debug, PartialEq)]
pub struct TimeTick {
    /// Position as a fraction of the width.
    pub fraction: f64,
    pub label: String,
}

/// Returns a round interval between labels, in seconds, so that they fit a narrow chart.
pub fn tick_s(span_ms: u64) -> u32 {
    const DAY_S: u32 = 86_400;
    const STEPS_S: [u32; 17] = [
        5,
        10,
        15,
        30,
        60,
        120,
        300,
        600,
        900,
        1800,
        3600,
        7200,
        10_800,
        21_600,
        43_200,
        DAY_S,
        2 * DAY_S,
    ];

    let fits = |step_s: &u32| {
        // Labels with seconds or dates are wider.
        let labels = if (60..DAY_S).contains(step_s) { 6 } else { 4 };
        span_ms <= labels * u64::from(*step_s) * 1000
    };
    STEPS_S.into_iter().find(fits).unwrap_or(4 * DAY_S)
}

/// Returns labels at multiples of `step_s` in local time, omitting those that would overflow the chart.
pub fn ticks(range: TimeRange, step_s: u32, offset_ms: impl Fn(u64) -> i64) -> Vec<TimeTick> {
    let step_ms = i64::from(step_s) * 1000;
    let start_ms = range.end_ms.saturating_sub(range.span_ms);
    let first = (start_ms as i64 + offset_ms(start_ms)).div_euclid(step_ms) + 1;
    let tick = |index: i64| {
        let local_ms = index * step_ms;
        let near_ms = (local_ms - offset_ms(start_ms)).max(0).unsigned_abs();
        let unix_ms = (local_ms - offset_ms(near_ms)).max(0).unsigned_abs();
        let label = match local_ms.rem_euclid(DAY_MS) {
            0 => date(local_ms),
            _ if step_s < 60 => clock_with_seconds(local_ms),
            _ => clock(local_ms),
        };
        (unix_ms, label)
    };
    (first..)
        .map(tick)
        .take_while(|(unix_ms, _)| *unix_ms < range.end_ms)
        .map(|(unix_ms, label)| TimeTick {
            fraction: range.fraction(unix_ms),
            label,
        })
        .filter(|tick| (0.04..0.93).contains(&tick.fraction))
        .collect()
}

/// Formats the time under the cursor, with a precision that suits the span.
pub fn format_cursor_time(unix_ms: u64, span_ms: u64, offset_ms: impl Fn(u64) -> i64) -> String {
    const HOUR_MS: u64 = 3_600_000;
    let local_ms = unix_ms as i64 + offset_ms(unix_ms);
    match span_ms {
        ..=HOUR_MS => clock_with_seconds(local_ms),
        span_ms if span_ms > DAY_MS.unsigned_abs() => {
            format!("{} {}", date(local_ms), clock(local_ms))
        }
        _ => clock(local_ms),
    }
}

/// Formats both ends of a range, followed by the time zone.
pub fn format_range(range: TimeRange, offset_ms: impl Fn(u64) -> i64) -> String {
    let [from, to] =
        [range.start_ms(), range.end_ms].map(|unix_ms| unix_ms as i64 + offset_ms(unix_ms));
    let end_date = if date(from) == date(to) {
        String::new()
    } else {
        format!("{} ", date(to))
    };
    let zone = zone_name(offset_ms(range.end_ms));
    format!(
        "{} {} – {end_date}{} {zone}",
        date(from),
        clock_with_seconds(from),
        clock_with_seconds(to)
    )
}

/// Returns the name of a UTC offset, such as `UTC+5:30`.
pub fn zone_name(offset_ms: i64) -> String {
    let sign = if offset_ms < 0 { '−' } else { '+' };
    let minutes = offset_ms.abs() / 60_000;
    match (minutes / 60, minutes % 60) {
        (0, 0) => "UTC".to_owned(),
        (hours, 0) => format!("UTC{sign}{hours}"),
        (hours, minutes) => format!("UTC{sign}{hours}:{minutes:02}"),
    }
}

fn clock_with_seconds(local_ms: i64) -> String {
    format!(
        "{}:{:02}",
        clock(local_ms),
        local_ms.div_euclid(1000).rem_euclid(60)
    )
}

fn clock(local_ms: i64) -> String {
    let minutes = local_ms.rem_euclid(DAY_MS) / 60_000;
    format!("{:02}:{:02}", minutes / 60, minutes % 60)
}

fn date(local_ms: i64) -> String {
    let Date {
        month,
        day,
        weekday,
        ..
    } = Timestamp::from_unix_ms(local_ms).date();
    let weekday = WEEKDAYS[weekday as usize];
    let month = MONTHS[month as usize - 1];
    format!("{weekday} {day} {month}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sunday, October 26, 2025, 01:00 UTC: clocks in Berlin go back from 03:00 to 02:00.
    const CHANGE_MS: u64 = 1_761_440_400_000;
    const HOUR_MS: u64 = 3_600_000;

    fn berlin(unix_ms: u64) -> i64 {
        if unix_ms < CHANGE_MS {
            7_200_000
        } else {
            3_600_000
        }
    }

    fn labels(end_ms: u64, span_ms: u64, step_s: u32) -> Vec<String> {
        let range = TimeRange { end_ms, span_ms };
        let ticks = ticks(range, step_s, berlin);
        ticks.into_iter().map(|tick| tick.label).collect()
    }

    #[test]
    fn labels_are_round_across_dst_change() {
        let end_ms = CHANGE_MS + 12 * HOUR_MS;
        assert_eq!(
            labels(end_ms, 24 * HOUR_MS, 6 * 3600),
            ["18:00", "Sun 26 Oct", "06:00", "12:00"]
        );
        let two_weeks = labels(CHANGE_MS + 168 * HOUR_MS, 336 * HOUR_MS, 4 * 86_400);
        assert_eq!(two_weeks, ["Thu 23 Oct", "Mon 27 Oct", "Fri 31 Oct"]);
    }

    #[test]
    fn zoomed_range_shows_seconds_and_zone() {
        let range = TimeRange {
            end_ms: CHANGE_MS + 120_000,
            span_ms: 60_000,
        };
        assert_eq!(
            labels(range.end_ms, range.span_ms, tick_s(range.span_ms)),
            ["02:01:15", "02:01:30", "02:01:45"]
        );
        assert_eq!(
            format_range(range, berlin),
            "Sun 26 Oct 02:01:00 – 02:02:00 UTC+1"
        );
        assert_eq!([0, -12_600_000].map(zone_name), ["UTC", "UTC−3:30"]);
    }

    #[test]
    fn positions_labels_by_time() {
        let range = TimeRange {
            end_ms: CHANGE_MS + HOUR_MS,
            span_ms: HOUR_MS,
        };
        let ticks = ticks(range, 900, |_| 0);
        let fractions: Vec<f64> = ticks.iter().map(|tick| tick.fraction).collect();
        assert_eq!(fractions, [0.25, 0.5, 0.75]);
        assert_eq!(ticks[1].label, "01:30");
    }

    #[test]
    fn cursor_includes_date_for_multi_day_span() {
        let at = |span_ms| format_cursor_time(CHANGE_MS + 61_000, span_ms, berlin);
        assert_eq!(
            [HOUR_MS, 24 * HOUR_MS, 336 * HOUR_MS].map(at),
            ["02:01:01", "02:01", "Sun 26 Oct 02:01"]
        );
    }
}
