//! Durations in the syntax of Go's `time.ParseDuration`, which etcd uses in flags and settings.

use std::time::Duration;

/// Error parsing a duration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    #[error("must be a duration such as 1.5s or 1h30m")]
    Invalid,
    #[error("must not be negative")]
    Negative,
    #[error("must have no spaces or commas, as in 1.5s or 1h30m")]
    Separator,
    /// Holds the number that has no unit.
    #[error("a unit is missing: write {0}ms or {0}s")]
    MissingUnit(String),
    #[error("unknown unit {0:?}: use ms, s, m or h")]
    UnknownUnit(String),
    #[error("duration out of range")]
    OutOfRange,
}

/// Parses an unsigned duration such as `500ms`, `1.5s` or `1h30m`. Only `0` needs no unit. As in Go, the limit is
/// `i64::MAX` nanoseconds (292 years).
pub fn parse_duration(text: &str) -> Result<Duration, DurationError> {
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    if text.starts_with('-') {
        return Err(DurationError::Negative);
    }
    if text.contains(|c: char| c.is_whitespace() || c == ',') {
        return Err(DurationError::Separator);
    }

    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    let mut total_ns: i64 = 0;
    let mut rest = text;
    loop {
        let (number, tail) = rest.split_at(rest.find(|c| !is_numeric(c)).unwrap_or(rest.len()));
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        // The advice for a bare number would be wrong for `1h30`.
        if unit.is_empty() && number != text {
            return Err(DurationError::Invalid);
        }
        total_ns = total_ns
            .checked_add(component_ns(number, unit)?)
            .ok_or(DurationError::OutOfRange)?;

        rest = tail;
        if rest.is_empty() {
            return Ok(Duration::from_nanos(total_ns.unsigned_abs()));
        }
    }
}

fn component_ns(number: &str, unit: &str) -> Result<i64, DurationError> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if (whole.is_empty() && fraction.is_empty()) || fraction.contains('.') {
        return Err(DurationError::Invalid);
    }

    let unit_ns: i64 = match unit {
        "ns" => 1,
        // The micro sign and the Greek letter mu.
        "us" | "µs" | "μs" => 1_000,
        "ms" => 1_000_000,
        "s" => 1_000_000_000,
        "m" => 60_000_000_000,
        "h" => 3_600_000_000_000,
        "" => return Err(DurationError::MissingUnit(number.to_owned())),
        _ => return Err(DurationError::UnknownUnit(unit.to_owned())),
    };

    let digit = |byte: u8| i64::from(byte - b'0');
    let fraction_ns = fraction
        .bytes()
        .rev()
        .fold(0, |sum, byte| (sum + digit(byte) * unit_ns) / 10);
    whole
        .bytes()
        .try_fold(0_i64, |sum, byte| {
            sum.checked_mul(10)?.checked_add(digit(byte))
        })
        .and_then(|whole| whole.checked_mul(unit_ns)?.checked_add(fraction_ns))
        .ok_or(DurationError::OutOfRange)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_go_syntax() {
        for (text, nanoseconds) in [
            ("0", 0),
            ("0s", 0),
            ("7ns", 7),
            ("1.5µs", 1_500),
            (".25ms", 250_000),
            ("1.s", 1_000_000_000),
            ("1m1.5s", 61_500_000_000),
            ("0.333333333333333333333h", 1_199_999_999_999),
            ("2562047h47m16.854775807s", i64::MAX.unsigned_abs()),
        ] {
            assert_eq!(
                parse_duration(text),
                Ok(Duration::from_nanos(nanoseconds)),
                "{text}"
            );
        }
    }

    #[test]
    fn rejects_invalid_durations() {
        for (text, error) in [
            ("", DurationError::Invalid),
            ("ms", DurationError::Invalid),
            (".s", DurationError::Invalid),
            ("1.2.3s", DurationError::Invalid),
            ("-1m", DurationError::Negative),
            ("2", DurationError::MissingUnit("2".to_owned())),
            ("1h30", DurationError::Invalid),
            ("1h 30m", DurationError::Separator),
            ("1,5h", DurationError::Separator),
            ("5d", DurationError::UnknownUnit("d".to_owned())),
            ("2562047h47m16.854775808s", DurationError::OutOfRange),
            ("99999999999999999999ns", DurationError::OutOfRange),
        ] {
            assert_eq!(parse_duration(text), Err(error), "{text}");
        }
    }
}
