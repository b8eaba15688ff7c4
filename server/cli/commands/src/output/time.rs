//! Formatting and parsing of times and durations.

use anyhow::{Context as _, Result, anyhow, ensure};
use chrono::{DateTime, Local};
use kvorum_daemon::config::days;
use kvorum_types::{ParseTimeError, Timestamp};

/// Describes when a certificate expires.
pub(crate) fn format_expiry(not_after: Timestamp) -> String {
    if not_after >= kvorum_pki::Validity::UNLIMITED.not_after {
        "does not expire".to_owned()
    } else {
        format!("expires {not_after}")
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

/// Parses a time, or a duration before now.
pub(crate) fn parse_past(text: &str) -> Result<Timestamp> {
    let has_unit = text.starts_with(|first: char| first.is_ascii_digit())
        && text.ends_with(char::is_alphabetic)
        && !text.contains(['-', ':', '/']);

    match days(text) {
        Ok(age) => Ok((Timestamp::now() - age).max(Timestamp::EPOCH)),
        Err(error) if has_unit => Err(error.into()),
        Err(_) => parse_time(text).map_err(past_error),
    }
}

/// Returns the error for a text that is not a duration. It has no context, because clap does not print causes.
fn past_error(error: ParseTimeError) -> anyhow::Error {
    match error {
        ParseTimeError::InvalidFormat => {
            anyhow!("expected a duration such as 12h, or a time such as \"2026-12-01 14:05\"")
        }
        ParseTimeError::OutOfRange
        | ParseTimeError::Nonexistent
        | ParseTimeError::Ambiguous(..) => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn past_reports_why_a_time_is_rejected() {
        let ambiguous = ParseTimeError::Ambiguous("+02:00".to_owned(), "+01:00".to_owned());
        for error in [ambiguous, ParseTimeError::Nonexistent] {
            assert_eq!(past_error(error.clone()).to_string(), error.to_string());
        }

        for (text, reason) in [
            ("yesterday", "a duration such as 12h"),
            ("01-12-26", "2026-12-01"),
            ("2026-31-12", "no such date"),
            ("2w", "unknown unit \"w\""),
            ("1.5d", "write hours instead"),
        ] {
            let error = parse_past(text).expect_err(text);
            assert!(error.to_string().contains(reason), "{text}: {error}");
        }
    }

    #[test]
    fn parses_lifetime() {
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
