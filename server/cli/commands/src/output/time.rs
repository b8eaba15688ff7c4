//! Formatting and parsing of times and durations.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use chrono::{DateTime, Local};
use kvorum_daemon::config::days;
use kvorum_daemon::logging::timestamp;
use kvorum_types::{ParseTimeError, Timestamp};

/// Returns the current Unix time in seconds.
pub(crate) fn now() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| {
        i64::try_from(since.as_secs()).unwrap_or(i64::MAX)
    })
}

/// Describes when a certificate expires.
pub(crate) fn format_expiry(not_after_unix_s: i64) -> String {
    if not_after_unix_s >= kvorum_pki::Validity::UNLIMITED.not_after_unix {
        "does not expire".to_owned()
    } else {
        format!("expires {}", format_utc(not_after_unix_s))
    }
}

/// Formats a time in UTC, to the second.
pub(crate) fn format_utc(unix_s: i64) -> String {
    let since = Duration::from_secs(u64::try_from(unix_s).unwrap_or_default());
    let text = timestamp(UNIX_EPOCH + since);
    match text.split_once('.') {
        Some((seconds, _)) => format!("{seconds}Z"),
        None => text,
    }
}

/// Parses a duration with a unit into seconds.
pub(crate) fn parse_lifetime(text: &str) -> Result<i64> {
    let seconds = days(text)?.as_secs();
    ensure!(
        seconds > 0,
        "must be at least one second; omit it to use the default"
    );
    i64::try_from(seconds).context("duration out of range")
}

/// Parses a time from the command line, in this host's time zone unless it has an offset.
pub(crate) fn parse_time(text: &str) -> Result<Timestamp, ParseTimeError> {
    Timestamp::parse(text, |time| {
        let utc = DateTime::from_timestamp_millis(time.unix_ms());
        utc.map_or(0, |utc| {
            utc.with_timezone(&Local).offset().local_minus_utc().into()
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_time_and_parses_lifetime() {
        assert_eq!(format_utc(0), "1970-01-01T00:00:00Z");
        assert_eq!(parse_lifetime("90d").ok(), Some(7_776_000));
        assert_eq!(parse_lifetime("30m").ok(), Some(1800));
        assert!(parse_lifetime("30").is_err());
        assert!(
            parse_lifetime("0s")
                .expect_err("zero lifetime")
                .to_string()
                .contains("omit it")
        );
    }
}
