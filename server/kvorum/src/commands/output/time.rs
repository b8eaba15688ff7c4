//! Times and durations as text.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::config::days;
use crate::logging::timestamp;

/// Returns the seconds since 1970.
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
        format!("until {}", format_utc(not_after_unix_s))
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

/// Parses a duration with a unit and returns its seconds.
pub(crate) fn parse_lifetime(text: &str) -> Result<i64, String> {
    let life = days(text)?;
    if life.as_secs() == 0 {
        return Err("must be at least one second; leave it out for the default".to_owned());
    }
    i64::try_from(life.as_secs()).map_err(|_| "longer than can be counted".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_and_written_with_their_unit() {
        assert_eq!(format_utc(0), "1970-01-01T00:00:00Z");
        assert_eq!(parse_lifetime("90d"), Ok(7_776_000));
        assert_eq!(parse_lifetime("30m"), Ok(1800));
        assert!(parse_lifetime("30").is_err());
        assert!(
            parse_lifetime("0s")
                .expect_err("no time")
                .contains("leave it out")
        );
    }
}
