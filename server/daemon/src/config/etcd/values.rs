//! Converts etcd's values from Go syntax to kvorum's.

use std::time::Duration;

use kvorum_proto::{DurationError, parse_duration};

use super::flags::{EtcdFlag, FEATURE_GATES, ValueFormat};
use crate::config::error::{InvalidValue, quote_value};
use crate::config::parser::split;
use crate::config::sources::ConfigSource;
use crate::config::units;

/// Largest quota, in bytes.
const QUOTA_MAX: u64 = 1 << 50;
/// Shortest auto-compaction period.
const PERIOD_NS_MIN: i64 = 100_000_000;

/// Converts a value. `None` selects the default.
pub(super) fn convert(
    flag: &EtcdFlag,
    value: &str,
    source: &ConfigSource,
) -> Result<Option<String>, InvalidValue> {
    let number = |what: &str| integer(value).ok_or_else(|| format!("must be an integer{what}"));
    let converted = match flag.format {
        ValueFormat::Text => return text(flag, value),
        ValueFormat::Urls => urls(value),
        ValueFormat::Bool => {
            let on = switch(value, source).ok_or("use true or false")?;
            // As in etcd, `false` does not override `trusted-ca-file`.
            if !on && flag.name == "client-cert-auth" {
                return Ok(None);
            }
            on.to_string()
        }
        ValueFormat::Number => match (flag.name, number("")?) {
            ("bcrypt-cost", ..4 | 32..) | ("auth-token-ttl" | "max-concurrent-streams", 0) => {
                return Ok(None);
            }
            (_, number) => number.max(0).to_string(),
        },
        ValueFormat::Milliseconds => match number(" number of milliseconds")? {
            milliseconds @ 1..=50_000 => format!("{milliseconds}ms"),
            _ => return Err("must be from 1 to 50000".into()),
        },
        ValueFormat::Duration => {
            let in_file = value
                .parse()
                .ok()
                .filter(|_| matches!(source, ConfigSource::File(..)));
            match in_file.map_or_else(|| duration_ns(value), Ok)? {
                ..=0 => return Ok(None),
                nanoseconds => show_ns(nanoseconds),
            }
        }
        ValueFormat::Quota => match number(" number of bytes")? {
            0 => return Ok(None),
            ..0 => QUOTA_MAX.to_string(),
            bytes => bytes.to_string(),
        },
        ValueFormat::LogLevel => match value.to_ascii_lowercase().as_str() {
            "dpanic" | "panic" | "fatal" => "error".to_owned(),
            "warning" => "warn".to_owned(),
            level => level.to_owned(),
        },
        ValueFormat::LogFormat => match value {
            "console" => "text".to_owned(),
            format => format.to_owned(),
        },
    };
    Ok(Some(converted))
}

fn text(flag: &EtcdFlag, value: &str) -> Result<Option<String>, InvalidValue> {
    match flag.name {
        "feature-gates" => check_feature_gates(value)?,
        "metrics" if value != "extensive" => return Ok(None),
        "auth-token" => return Ok(Some(auth_token(value))),
        _ => {}
    }
    Ok(Some(value.to_owned()))
}

/// Removes the options that etcd ignores.
fn auth_token(value: &str) -> String {
    let is_known = |option: &&str| match option.split_once('=') {
        Some((name, _)) => {
            value.starts_with("jwt")
                && ["sign-method", "pub-key", "priv-key", "ttl"].contains(&name)
        }
        None => true,
    };
    value
        .split(',')
        .filter(is_known)
        .collect::<Vec<_>>()
        .join(",")
}

/// Converts the retention of automatic compaction, whose meaning depends on the mode.
pub(super) fn retention(value: &str, is_periodic: bool) -> Result<String, InvalidValue> {
    if let Some(count) = value.parse::<i64>().ok().filter(|count| *count >= 0) {
        let hours_max = i64::MAX / 3_600_000_000_000;
        return Ok(if is_periodic {
            count.min(hours_max)
        } else {
            count
        }
        .to_string());
    }
    Ok(match duration_ns(value)? {
        ..=0 => "0".to_owned(),
        nanoseconds if is_periodic => show_ns(nanoseconds.max(PERIOD_NS_MIN)),
        // In revision mode, etcd interprets a duration's nanoseconds as a revision count.
        nanoseconds => nanoseconds.to_string(),
    })
}

/// Normalizes URLs as Go does, and removes duplicates and the parts that etcd ignores.
fn urls(value: &str) -> String {
    let mut urls: Vec<String> = Vec::new();
    for url in split(value) {
        let url = match url.split_once("://") {
            Some((scheme, rest)) if scheme.to_ascii_lowercase().starts_with("http") => {
                let without_query = rest.split(['?', '#']).next().unwrap_or_default();
                let rest = without_query.rsplit('@').next().unwrap_or_default();
                let any_port = if rest.ends_with(':') { "0" } else { "" };
                format!("{}://{rest}{any_port}", scheme.to_ascii_lowercase())
            }
            _ => url.to_owned(),
        };
        if !urls.contains(&url) {
            urls.push(url);
        }
    }

    urls.join(",")
}

/// Parses an integer like Go's `strconv.ParseInt` with base 0.
fn integer(text: &str) -> Option<i128> {
    let (sign, text) = signed(text);
    let text = text.to_ascii_lowercase().replace('_', "");
    let (radix, digits) = match text.split_at_checked(2) {
        Some(("0x", digits)) => (16, digits),
        Some(("0o", digits)) => (8, digits),
        Some(("0b", digits)) => (2, digits),
        _ if text.starts_with('0') => (8, text.as_str()),
        _ => (10, text.as_str()),
    };
    Some(i128::from(sign) * i128::from(u64::from_str_radix(digits, radix).ok()?))
}

fn signed(text: &str) -> (i64, &str) {
    match text.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    }
}

/// Parses a signed duration into nanoseconds.
fn duration_ns(text: &str) -> Result<i64, InvalidValue> {
    let (sign, magnitude) = signed(text);
    let nanoseconds = parse_duration(magnitude)?.as_nanos();
    Ok(sign * i64::try_from(nanoseconds).map_err(|_| DurationError::OutOfRange)?)
}

/// Formats a positive duration, rounded to the nearest millisecond but not to 0.
fn show_ns(nanoseconds: i64) -> String {
    let milliseconds = (nanoseconds.unsigned_abs() + 500_000) / 1_000_000;
    units::show_duration(Duration::from_millis(milliseconds.max(1)))
}

/// Parses a boolean. In the configuration file, etcd also accepts YAML 1.1 booleans.
pub(super) fn switch(value: &str, source: &ConfigSource) -> Option<bool> {
    let is_yaml = matches!(source, ConfigSource::File(..));
    match value.to_ascii_lowercase().as_str() {
        "1" | "t" | "true" => Some(true),
        "0" | "f" | "false" => Some(false),
        "y" | "yes" | "on" if is_yaml => Some(true),
        "n" | "no" | "off" if is_yaml => Some(false),
        _ => None,
    }
}

fn check_feature_gates(value: &str) -> Result<(), InvalidValue> {
    let mut names = split(value)
        .filter_map(|gate| gate.split('=').next())
        .map(str::trim);
    match names.find(|name| !FEATURE_GATES.contains(name)) {
        Some(unknown) => Err(format!("unknown feature gate {}", quote_value(unknown)).into()),
        None => Ok(()),
    }
}
