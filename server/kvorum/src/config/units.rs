//! Parsers for durations and sizes with units.

use std::time::Duration;

use super::error::InvalidValue;

/// Parses a duration such as `100ms`, `5s`, `10m` or `1h`.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let (number, unit) = split(text)?;
    let scale_ms = match unit {
        "ms" => 1,
        "s" => 1000,
        "m" => 60_000,
        "h" => 3_600_000,
        "" => return Err(format!("a unit is missing: write {number}ms or {number}s")),
        other => return Err(format!("unknown unit {other:?}: use ms, s, m or h")),
    };
    number
        .checked_mul(scale_ms)
        .map(Duration::from_millis)
        .ok_or_else(|| "longer than can be counted".to_owned())
}

/// Parses a duration that may also be in days, such as `90d`.
pub(crate) fn days(text: &str) -> Result<Duration, String> {
    match split(text)? {
        (number, "d") => number
            .checked_mul(24 * 3600)
            .map(Duration::from_secs)
            .ok_or_else(|| "longer than can be counted".to_owned()),
        (number, "") => Err(format!("a unit is missing: write {number}d or {number}h")),
        (_, "ms" | "s" | "m" | "h") => duration(text),
        (_, other) => Err(format!("unknown unit {other:?}: use ms, s, m, h or d")),
    }
}

/// Parses a sum of durations such as `1h30m`, the format of Go and of etcd's flags.
pub(crate) fn duration_sum(text: &str) -> Result<Duration, String> {
    let mut sum = Duration::ZERO;
    let mut rest = text;
    loop {
        let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
        let unit = rest.bytes().skip(digits);
        let unit = unit.take_while(|byte| !byte.is_ascii_digit()).count();
        let (first, later) = rest.split_at(digits + unit);
        sum = sum
            .checked_add(duration(first)?)
            .ok_or("longer than can be counted")?;
        if later.is_empty() {
            return Ok(sum);
        }

        rest = later;
    }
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

fn split(text: &str) -> Result<(u64, &str), String> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at(digits);
    if text.starts_with('-') {
        return Err("must not be negative".to_owned());
    }
    if number.is_empty() || unit.starts_with('.') {
        return Err("not a whole number".to_owned());
    }

    let number = number
        .parse()
        .map_err(|_| "number out of range".to_owned())?;
    Ok((number, unit))
}
