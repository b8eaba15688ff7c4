//! Parsers for durations and sizes with units.

use std::time::Duration;

use kvorum_proto::{DurationError, parse_duration};

use super::error::InvalidValue;

/// Parses a duration in Go's syntax, or a number of days such as `90d`.
pub(crate) fn days(text: &str) -> Result<Duration, InvalidValue> {
    if let Ok((number, "d")) = split(text) {
        let seconds = number.checked_mul(24 * 3600);
        return Ok(Duration::from_secs(
            seconds.ok_or(DurationError::OutOfRange)?,
        ));
    }

    parse_duration(text).map_err(|error| match error {
        DurationError::MissingUnit(number) => {
            format!("a unit is missing: write {number}d or {number}h").into()
        }
        DurationError::UnknownUnit(unit) => {
            format!("unknown unit {unit:?}: use ms, s, m, h or d").into()
        }
        error => error.into(),
    })
}

/// Parses a number of bytes, plain or with `KiB`, `MiB`, `GiB` or `TiB`.
pub(crate) fn bytes(text: &str) -> Result<u64, InvalidValue> {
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
pub(crate) fn show_duration(value: Duration) -> String {
    let ms = value.as_millis();
    for (scale_ms, unit) in [(3_600_000, "h"), (60_000, "m"), (1000, "s")] {
        if ms >= scale_ms && ms.is_multiple_of(scale_ms) {
            return format!("{}{unit}", ms / scale_ms);
        }
    }
    format!("{ms}ms")
}

/// Formats a size as in the settings.
pub(crate) fn show_bytes(value: u64) -> String {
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
    if number.is_empty() || unit.starts_with('.') {
        return Err("must be an integer".into());
    }

    let number = number.parse().map_err(|_| "number out of range")?;
    Ok((number, unit))
}
