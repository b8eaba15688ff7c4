//! Times in file names, messages and arguments.

use chrono::{DateTime, Local, NaiveDate, NaiveDateTime, TimeZone, Utc};

const TIMESTAMP_FORMAT: &str = "%Y%m%dT%H%M%S%.3fZ";

pub(super) fn format_timestamp(unix_ms: i64) -> String {
    utc(unix_ms).format(TIMESTAMP_FORMAT).to_string()
}

pub(super) fn parse_timestamp(text: &str) -> Option<i64> {
    let time = NaiveDateTime::parse_from_str(text, TIMESTAMP_FORMAT).ok()?;
    Some(time.and_utc().timestamp_millis())
}

fn utc(unix_ms: i64) -> DateTime<Utc> {
    DateTime::from_timestamp_millis(unix_ms).unwrap_or_default()
}

/// Formats a time for display, in UTC with second precision.
#[must_use]
pub fn format_time(unix_ms: i64) -> String {
    utc(unix_ms).format("%Y-%m-%d %H:%M:%SZ").to_string()
}

/// Error returned by [`parse_time`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseTimeError {
    #[error("expected a time such as 2026-12-01 14:05, followed by Z for UTC")]
    InvalidFormat,
    /// The time falls into a daylight saving gap.
    #[error("this time does not exist in the local time zone")]
    Nonexistent,
}

/// Parses a time such as `2026-12-01 14:05` into Unix milliseconds. The local time zone applies unless the text ends in
/// `Z` or an offset such as `+02:00`.
pub fn parse_time(text: &str) -> Result<i64, ParseTimeError> {
    let text = text.trim().replace('T', " ");
    let with_zone = ["%Y-%m-%d %H:%M:%S%.f%#z", "%Y-%m-%d %H:%M%#z"];
    let zoned = text.replace('Z', "+00:00");
    let zoned = with_zone
        .iter()
        .find_map(|format| DateTime::parse_from_str(&zoned, format).ok());
    if let Some(time) = zoned {
        return Ok(time.timestamp_millis());
    }

    let local = ["%Y-%m-%d %H:%M:%S%.f", "%Y-%m-%d %H:%M"];
    let local = local
        .iter()
        .find_map(|format| NaiveDateTime::parse_from_str(&text, format).ok())
        .or_else(|| {
            let day = NaiveDate::parse_from_str(&text, "%Y-%m-%d").ok()?;
            day.and_hms_opt(0, 0, 0)
        })
        .ok_or(ParseTimeError::InvalidFormat)?;

    // A local time is ambiguous when daylight saving time ends; use the earlier one.
    let time = Local.from_local_datetime(&local).earliest();
    let time = time.ok_or(ParseTimeError::Nonexistent)?;
    Ok(time.timestamp_millis())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_times_with_and_without_zone() {
        let utc = 1_796_133_900_000;
        for text in [
            "2026-12-01 14:05Z",
            "2026-12-01T16:05:00+02:00",
            "2026-12-01 14:05:00.000Z",
        ] {
            assert_eq!(parse_time(text), Ok(utc), "{text}");
        }

        assert_eq!(format_time(utc), "2026-12-01 14:05:00Z");
        let local = parse_time("2026-12-01 14:05").expect("a time");
        assert!((local - utc).abs() <= 14 * 3_600_000);

        for bad in [
            "",
            "14:05",
            "yesterday",
            "2026-13-01 14:05",
            "2026-12-01 25:00Z",
        ] {
            assert!(parse_time(bad).is_err(), "{bad}");
        }
    }
}
