//! Parsers for the values of settings, shared by cluster settings and each member's own configuration.

use std::fmt;
use std::time::Duration;

use kvorum_core::compactor::Retention;
use kvorum_proto::{DurationError, parse_duration};
use kvorum_settings::{SettingDefinition, SettingKind, VALUE_BYTES_MAX};

use crate::options::CompactionPolicy;

/// Shortest compaction period: ten checks, 10 ms apart.
const PERIOD_MS_MIN: u64 = 100;
/// Longest compaction period: etcd counts nanoseconds in 63 bits.
const PERIOD_MS_MAX: u64 = 9_223_372_036_854;

/// Why a value failed to parse. The caller adds the setting and its source.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidValue(String);

impl InvalidValue {
    /// Creates an error from its reason.
    pub fn new(reason: impl fmt::Display) -> Self {
        Self(reason.to_string())
    }
}

impl From<String> for InvalidValue {
    fn from(reason: String) -> Self {
        Self(reason)
    }
}

impl From<DurationError> for InvalidValue {
    fn from(error: DurationError) -> Self {
        Self::new(error)
    }
}

impl From<&str> for InvalidValue {
    fn from(reason: &str) -> Self {
        Self::new(reason)
    }
}

/// Checks a value against the definition of its setting.
///
/// # Errors
/// Returns the reason if the value is blank or too long, does not have the setting's type, is out of its bounds, or is
/// rejected by its validator.
pub fn validate(definition: &SettingDefinition, text: &str) -> Result<(), InvalidValue> {
    if text.trim().is_empty() {
        return Err("must not be empty; unset it instead".into());
    }
    if text.len() > VALUE_BYTES_MAX {
        return Err(format!("must be at most {} KiB long", VALUE_BYTES_MAX / 1024).into());
    }

    match definition.kind {
        SettingKind::Text if text.contains(char::is_control) => {
            return Err("must be one line without control characters".into());
        }
        SettingKind::Text | SettingKind::MultilineText => {}
        SettingKind::Bool => {
            choice(text, &["true", "false"])?;
        }
        SettingKind::Choice(words) => {
            choice(text, words)?;
        }
        SettingKind::Integer(min, max) => {
            let number = text
                .parse()
                .map_err(|_| format!("must be an integer from {min} to {max}"))?;
            check_bounds(number, min, max, |bound| bound.to_string())?;
        }
        SettingKind::Bytes(min, max) => check_bounds(bytes(text)?, min, max, show_bytes)?,
        SettingKind::Duration(min, max) => {
            check_bounds(parse_duration(text)?, min, max, show_duration)?;
        }
        SettingKind::LongDuration(min, max) => check_bounds(days(text)?, min, max, show_days)?,
        // The errors of serde are discarded, because they may quote a secret.
        SettingKind::List => {
            serde_json::from_str::<Vec<String>>(text)
                .map_err(|_| r#"must be a JSON array of strings, such as ["a", "b"]"#)?;
        }
        SettingKind::Json => {
            serde_json::from_str::<serde_json::Value>(text).map_err(|_| "must be valid JSON")?;
        }
    }

    match definition.validator {
        Some(validator) => Ok(validator(text)?),
        None => Ok(()),
    }
}

fn check_bounds<T: Ord + Copy>(
    value: T,
    min: T,
    max: T,
    show: fn(T) -> String,
) -> Result<(), InvalidValue> {
    if (min..=max).contains(&value) {
        return Ok(());
    }
    Err(format!("must be from {} to {}", show(min), show(max)).into())
}

/// Returns the one of `words` that equals `text`.
///
/// # Errors
/// Returns an error that lists `words` if none equals `text`.
pub fn choice(text: &str, words: &[&'static str]) -> Result<&'static str, InvalidValue> {
    let word = words.iter().copied().find(|word| *word == text);
    word.ok_or_else(|| format!("must be one of {}", words.join(", ")).into())
}

/// Parses a duration in Go's syntax, or a number of days such as `90d`.
///
/// # Errors
/// Returns an error if the text is not a duration, its unit is missing or unknown, or it is out of range.
pub fn days(text: &str) -> Result<Duration, InvalidValue> {
    if let Ok((number, "d")) = split(text) {
        let seconds = number.checked_mul(24 * 3600);
        return Ok(Duration::from_secs(
            seconds.ok_or(DurationError::OutOfRange)?,
        ));
    }

    parse_duration(text).map_err(|error| match error {
        DurationError::MissingUnit(number) if !number.contains('.') => {
            format!("a unit is missing: write {number}d or {number}h").into()
        }
        DurationError::MissingUnit(number) => format!("a unit is missing: write {number}h").into(),
        DurationError::UnknownUnit(unit) if unit == "d" => {
            "days must be a whole number without other units: write hours instead, such as 36h"
                .into()
        }
        DurationError::UnknownUnit(unit) => {
            format!("unknown unit {unit:?}: use ms, s, m, h or d").into()
        }
        error => error.into(),
    })
}

/// Parses a number of bytes, plain or with `KiB`, `MiB`, `GiB` or `TiB`.
///
/// # Errors
/// Returns an error if the number is negative or not an integer, the unit is unknown, or the size exceeds `u64`.
pub fn bytes(text: &str) -> Result<u64, InvalidValue> {
    let (number, unit) = split(text)?;
    let shift = match unit {
        "" | "B" => 0,
        "KiB" => 10,
        "MiB" => 20,
        "GiB" => 30,
        "TiB" => 40,
        other => {
            return Err(format!(
                "unknown unit {other:?}: use KiB, MiB, GiB or TiB, or plain bytes"
            )
            .into());
        }
    };
    number
        .checked_mul(1 << shift)
        .ok_or_else(|| "size out of range".into())
}

/// Formats a duration as in the settings.
#[must_use]
pub fn show_duration(value: Duration) -> String {
    let ms = value.as_millis();
    for (scale_ms, unit) in [(3_600_000, "h"), (60_000, "m"), (1000, "s")] {
        if ms >= scale_ms && ms.is_multiple_of(scale_ms) {
            return format!("{}{unit}", ms / scale_ms);
        }
    }
    format!("{ms}ms")
}

/// Like [`show_duration`], but formats whole days as [`days`] parses them.
#[must_use]
pub fn show_days(value: Duration) -> String {
    const DAY_MS: u128 = 24 * 3_600_000;
    match value.as_millis() {
        ms if ms > 0 && ms.is_multiple_of(DAY_MS) => format!("{}d", ms / DAY_MS),
        _ => show_duration(value),
    }
}

/// Formats a size as in the settings.
#[must_use]
pub fn show_bytes(value: u64) -> String {
    for (shift, unit) in [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")] {
        if value >> shift > 0 && value.trailing_zeros() >= shift {
            return format!("{}{unit}", value >> shift);
        }
    }
    value.to_string()
}

fn split(text: &str) -> Result<(u64, &str), InvalidValue> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at(digits);
    if text.starts_with('-') {
        return Err("must not be negative".into());
    }
    if text.contains(char::is_whitespace) {
        return Err("must have no spaces, as in 512MiB".into());
    }
    if number.is_empty() || unit.contains(|c: char| !c.is_alphabetic()) {
        return Err(
            "must be an integer without separators, and at most one unit, as in 1536MiB".into(),
        );
    }

    let number = number.parse().map_err(|_| "number out of range")?;
    Ok((number, unit))
}

/// Parses the retention of auto-compaction: `auto`, or in etcd's syntax a period if `is_periodic` is set, and otherwise
/// a number of revisions. 0 disables it.
///
/// # Errors
/// Returns an error if a period is not a duration or is out of range, or a number of revisions is not an integer of at
/// least 0.
pub fn compaction_policy(text: &str, is_periodic: bool) -> Result<CompactionPolicy, InvalidValue> {
    let retention = match text {
        "auto" => return Ok(CompactionPolicy::BySize),
        _ if is_periodic => period(text)?,
        _ => count(text)?,
    };
    Ok(retention.map_or(CompactionPolicy::Never, CompactionPolicy::Retain))
}

fn count(text: &str) -> Result<Option<Retention>, InvalidValue> {
    let parsed: Option<i64> = text.parse().ok().filter(|kept| *kept >= 0);
    let kept = parsed.ok_or("must be a number of revisions, or 0 to keep all")?;
    Ok((kept > 0).then_some(Retention::Revisions(kept)))
}

/// Parses a period. A number without a unit means hours, as in etcd.
fn period(text: &str) -> Result<Option<Retention>, InvalidValue> {
    let bare = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let period_ms = if bare {
        let hours: Option<u64> = text.parse().ok();
        hours.and_then(|hours| hours.checked_mul(3_600_000))
    } else {
        let period = parse_duration(text)?;
        // Rounded up, because 0 disables compaction.
        u64::try_from(period.as_nanos().div_ceil(1_000_000)).ok()
    };
    match period_ms {
        Some(0) => Ok(None),
        Some(PERIOD_MS_MIN..=PERIOD_MS_MAX) => Ok(period_ms.map(Retention::Period)),
        Some(..PERIOD_MS_MIN) => Err(format!("must be 0 or at least {PERIOD_MS_MIN}ms").into()),
        _ => Err("duration out of range".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_periods() {
        let hours = |n: u64| Ok(Some(Retention::Period(n * 3_600_000)));
        assert_eq!(period("0"), Ok(None));
        assert_eq!(period("0s"), Ok(None));
        assert_eq!(period("10"), hours(10));
        assert_eq!(period("1h"), hours(1));
        assert_eq!(period("0h60m0s"), hours(1));
        assert_eq!(period("1.5h"), period("90m"));
        assert_eq!(period("5m"), Ok(Some(Retention::Period(300_000))));
        assert_eq!(period("1m30s"), Ok(Some(Retention::Period(90_000))));

        for bad in [
            "",
            "-1",
            "h",
            "10ms",
            "500us",
            "1h30",
            "5 m",
            "99999999999999999999",
        ] {
            assert!(period(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn parses_revision_counts() {
        assert_eq!(count("0"), Ok(None));
        assert_eq!(count("1000"), Ok(Some(Retention::Revisions(1000))));
        for bad in ["", "-1", "1h", "1e3"] {
            assert!(count(bad).is_err(), "{bad:?}");
        }
    }
}
