//! Formatting of numbers, sizes and times. Result lengths vary little, so that live values do not shift the layout.

use kvorum_types::Timestamp;

/// Formats a count with commas between thousands.
#[must_use]
pub fn count(n: u64) -> String {
    let digits = n.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a revision or another signed number.
#[must_use]
pub fn signed(n: i64) -> String {
    if n < 0 {
        format!("−{}", count(n.unsigned_abs()))
    } else {
        count(n.unsigned_abs())
    }
}

/// Formats a size with its binary unit, such as KiB.
#[must_use]
pub fn bytes(n: u64) -> String {
    const UNITS: [&str; 5] = ["KiB", "MiB", "GiB", "TiB", "PiB"];

    if n < 1024 {
        return format!("{n} B");
    }

    let mut scaled = n as f64 / 1024.0;
    let mut unit = 0;
    while scaled >= 1023.95 && unit + 1 < UNITS.len() {
        scaled /= 1024.0;
        unit += 1;
    }

    let decimals = if scaled < 10.0 { 2 } else { 1 };
    let text = format!("{scaled:.decimals$}");
    let text = if text.contains('.') {
        text.trim_end_matches('0').trim_end_matches('.')
    } else {
        &text
    };
    format!("{text} {}", UNITS[unit])
}

/// Formats a number of operations per second, without rounding a few of them to none.
#[must_use]
pub fn rate(n: f64) -> String {
    if n > 0.0 && n < 0.1 {
        "< 0.1".to_owned()
    } else if n > 0.0 && n < 10.0 && n.fract() > 0.05 {
        format!("{n:.1}")
    } else {
        count(n.round() as u64)
    }
}

/// Formats a rate for the shortest period with at least one operation: `2.4 writes/min`, or `2.4/min` without a noun.
#[must_use]
pub fn frequency(per_s: f64, noun: &str) -> String {
    const PERIODS: [(f64, &str); 3] = [(1.0, "s"), (60.0, "min"), (3600.0, "h")];

    if per_s <= 0.0 {
        return match noun {
            "" => "0".to_owned(),
            _ => format!("no {noun}"),
        };
    }

    let fits = |(seconds, _): &(f64, &str)| per_s * seconds >= 0.95;
    let (seconds, period) = PERIODS.into_iter().find(fits).unwrap_or((86_400.0, "day"));
    let number = plain(&rate(per_s * seconds));
    match noun {
        "" => format!("{number}/{period}"),
        _ => format!("{number} {noun}/{period}"),
    }
}

/// Formats a latency, from microseconds to seconds.
#[must_use]
pub fn millis(ms: f64) -> String {
    match ms {
        ms if ms < 0.000_5 => "0 ms".to_owned(),
        ms if ms < 0.1 => format!("{:.0} µs", ms * 1000.0),
        ms if ms < 10.0 => format!("{ms:.2} ms"),
        ms if ms < 100.0 => format!("{ms:.1} ms"),
        ms if ms < 1000.0 => format!("{ms:.0} ms"),
        ms => format!("{:.2} s", ms / 1000.0),
    }
}

/// Removes trailing zeros from the decimals of a number with a unit, for axis labels.
#[must_use]
pub fn plain(text: &str) -> String {
    let (number, unit) = text.split_at(text.find(' ').unwrap_or(text.len()));
    let number = if number.contains('.') {
        number.trim_end_matches('0').trim_end_matches('.')
    } else {
        number
    };
    format!("{number}{unit}")
}

/// Formats a duration in its two largest units, or in one if the second is zero.
#[must_use]
pub fn duration(ms: u64) -> String {
    let seconds = ms / 1000;
    let days = seconds / 86_400;
    let hours = seconds / 3600 % 24;
    let minutes = seconds / 60 % 60;
    let ((large, unit), (small, small_unit)) = match (days, hours, minutes) {
        (0, 0, 0) => return format!("{seconds} s"),
        (0, 0, _) => ((minutes, "min"), (seconds % 60, "s")),
        (0, ..) => ((hours, "h"), (minutes, "min")),
        _ => ((days, "d"), (hours, "h")),
    };
    match small {
        0 => format!("{large} {unit}"),
        _ => format!("{large} {unit} {small} {small_unit}"),
    }
}

/// Formats an estimate in seconds in one unit, such as `3 hours`.
#[must_use]
pub fn rough_duration(seconds: u64) -> String {
    let (unit_s, one, many) = match seconds {
        ..3600 => (60, "minute", "minutes"),
        3600..172_800 => (3600, "hour", "hours"),
        _ => (86_400, "day", "days"),
    };
    plural(((seconds + unit_s / 2) / unit_s).max(1), one, many)
}

/// Formats a possibly short duration: in milliseconds below one second, with tenths below ten seconds.
#[must_use]
pub fn short_duration(ms: u64) -> String {
    match ms {
        0..1000 => format!("{ms} ms"),
        1000..10_000 => plain(&format!("{:.1} s", ms as f64 / 1000.0)),
        _ => duration(ms),
    }
}

/// Displays a time of a JSON or protobuf message as a [`Timestamp`].
#[must_use]
pub fn moment(unix_ms: i64) -> String {
    Timestamp::from_unix_ms(unix_ms).to_string()
}

/// Formats a fraction as a percentage.
#[must_use]
pub fn percent(part: f64) -> String {
    match part * 100.0 {
        0.0 => "0 %".to_owned(),
        p if p < 0.1 => "< 0.1 %".to_owned(),
        p if p < 10.0 => format!("{p:.1} %"),
        p => format!("{p:.0} %"),
    }
}

/// Formats a count with its noun: `1 key`, `2 keys`.
#[must_use]
pub fn plural(n: u64, one: &str, many: &str) -> String {
    format!("{} {}", count(n), if n == 1 { one } else { many })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separates_thousands() {
        assert_eq!(
            [0, 999, 1000, 1_234_567].map(count),
            ["0", "999", "1,000", "1,234,567"]
        );
        assert_eq!(signed(-1), "−1");
    }

    #[test]
    fn formats_binary_sizes() {
        assert_eq!(bytes(0), "0 B");
        assert_eq!(bytes(1023), "1023 B");
        assert_eq!(bytes(20 * 1024), "20 KiB");
        assert_eq!(bytes(2 * 1024 * 1024 * 1024), "2 GiB");
        assert_eq!(bytes(1_572_864), "1.5 MiB");
        assert_eq!(bytes(1024 * 1024 - 1), "1 MiB");
    }

    #[test]
    fn formats_latencies() {
        assert_eq!(millis(0.0), "0 ms");
        assert_eq!(millis(0.042), "42 µs");
        assert_eq!(millis(1.234), "1.23 ms");
        assert_eq!(millis(45.67), "45.7 ms");
        assert_eq!(millis(1500.0), "1.50 s");
    }

    #[test]
    fn trims_trailing_zeros() {
        assert_eq!(
            ["4.00 ms", "0.20 ms", "200 ms", "1,000"].map(plain),
            ["4 ms", "0.2 ms", "200 ms", "1,000"]
        );
    }

    #[test]
    fn formats_durations() {
        assert_eq!(duration(4_000), "4 s");
        assert_eq!(duration(61_000), "1 min 1 s");
        assert_eq!(duration(3_600_000), "1 h");
        assert_eq!(duration(3_600_000 * 49), "2 d 1 h");
    }

    #[test]
    fn formats_short_durations() {
        assert_eq!(
            [0, 340, 1000, 1249, 9999, 12_000].map(short_duration),
            ["0 ms", "340 ms", "1 s", "1.2 s", "10 s", "12 s"]
        );
    }

    #[test]
    fn low_rate_keeps_decimal() {
        assert_eq!(rate(0.0), "0");
        assert_eq!(rate(0.04), "< 0.1");
        assert_eq!(rate(2.5), "2.5");
        assert_eq!(rate(4321.4), "4,321");
    }

    #[test]
    fn frequency_has_the_period_that_suits_it() {
        assert_eq!(frequency(1.0 / 25.0, "writes"), "2.4 writes/min");
        assert_eq!(frequency(0.0, "writes"), "no writes");
        assert_eq!(
            [4321.4, 0.98, 0.5, 0.001, 2.0 / 86_400.0, 0.0].map(|per_s| frequency(per_s, "")),
            ["4,321/s", "1/s", "30/min", "3.6/h", "2/day", "0"]
        );
    }

    #[test]
    fn small_percentage_is_not_rounded_to_zero() {
        assert_eq!(percent(0.0), "0 %");
        assert_eq!(percent(0.000_1), "< 0.1 %");
        assert_eq!(percent(0.123), "12 %");
    }
}
