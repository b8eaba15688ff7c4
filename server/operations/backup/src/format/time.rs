//! Times in file names, messages and arguments.

use chrono::{DateTime, NaiveDateTime, Utc};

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
