//! Parses the times that administrators type, on the command line and in the console.

use std::time::Duration;

use chrono::NaiveDate;

use super::Timestamp;

const DAY: Duration = Duration::from_hours(24);

/// Error returned by [`Timestamp::parse`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseTimeError {
    /// The text is not a time.
    #[error("expected a time such as 2026-12-01 14:05, followed by Z for UTC")]
    InvalidFormat,
    /// The text has the form of a time, but a field is too large or zero.
    #[error("no such date or time; the order is year, month and day, as in 2026-12-31 23:59")]
    OutOfRange,
    /// The time was skipped when daylight saving time began.
    #[error("this time does not exist in the local time zone")]
    Nonexistent,
    /// The time was repeated when daylight saving time ended. Contains the two offsets, such as `+02:00`.
    #[error(
        "this time occurs twice in the local time zone: append {0} for the first, or {1} for the second"
    )]
    Ambiguous(String, String),
}

impl Timestamp {
    /// Parses a time such as `2026-12-01 14:05`. The time of day, its seconds and their fraction are optional, and `T` may
    /// replace the space. The time is local unless it ends in `Z`, `UTC` or an offset such as `+02:00`. `local_offset_s` returns
    /// the seconds by which the local time zone is ahead of UTC at a given time.
    pub fn parse(text: &str, local_offset_s: impl Fn(Self) -> i64) -> Result<Self, ParseTimeError> {
        let (as_utc, offset_s) = parse_fields(&text.trim().to_ascii_uppercase())?;
        let with_offset = |offset_s: i64| Self(as_utc.0 - offset_s * 1000);
        if let Some(offset_s) = offset_s {
            return Ok(with_offset(offset_s));
        }

        // No zone is more than a day from UTC, so a change of its offset that affects this time lies between these two.
        let before = local_offset_s(as_utc - DAY);
        let after = local_offset_s(as_utc + DAY);
        let applies = |offset_s: i64| local_offset_s(with_offset(offset_s)) == offset_s;

        // A guess would be wrong half of the time, and a restore to the wrong hour contains what it should undo.
        match (applies(before), applies(after)) {
            (true, true) if before != after => Err(ParseTimeError::Ambiguous(
                format_offset(before),
                format_offset(after),
            )),
            (true, _) => Ok(with_offset(before)),
            (false, true) => Ok(with_offset(after)),
            (false, false) => Err(ParseTimeError::Nonexistent),
        }
    }
}

/// Returns the time that a text would be in UTC, and its offset in seconds if it has one.
fn parse_fields(text: &str) -> Result<(Timestamp, Option<i64>), ParseTimeError> {
    use ParseTimeError::{InvalidFormat, OutOfRange};

    let (date, rest) = text.split_once([' ', 'T']).unwrap_or((text, "0:0"));
    let (time, zone) = rest.split_at(rest.find(['Z', 'U', '+', '-']).unwrap_or(rest.len()));

    let (year, month, day) = parse_date(date).ok_or(InvalidFormat)?;
    let [hour, minute, second, milli] = parse_time_of_day(time.trim()).ok_or(InvalidFormat)?;
    let offset_s = match zone {
        "" => None,
        "UTC" => Some(0),
        zone => Some(parse_offset(zone).ok_or(InvalidFormat)?),
    };

    let as_utc = NaiveDate::from_ymd_opt(year, month, day)
        .and_then(|date| date.and_hms_milli_opt(hour, minute, second, milli))
        .ok_or(OutOfRange)?;
    Ok((Timestamp(as_utc.and_utc().timestamp_millis()), offset_s))
}

/// Returns the year, month and day. The year must have four digits, because the order of `01-12-26` is unknown.
fn parse_date(text: &str) -> Option<(i32, u32, u32)> {
    let [year, month, day] = numbers(text, '-')?[..] else {
        return None;
    };
    (text.find('-') == Some(4)).then_some((year.try_into().ok()?, month, day))
}

/// Returns the hour, minute, second and millisecond.
fn parse_time_of_day(text: &str) -> Option<[u32; 4]> {
    let (whole, fraction) = text.split_once(['.', ',']).unwrap_or((text, ""));
    if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let milli = format!("{fraction:0<3.3}").parse().ok()?;

    match numbers(whole, ':')?[..] {
        [hour, minute] if fraction.is_empty() => Some([hour, minute, 0, 0]),
        [hour, minute, second] => Some([hour, minute, second, milli]),
        _ => None,
    }
}

/// Parses `Z`, `+02`, `+0200` or `+02:00` into seconds.
fn parse_offset(text: &str) -> Option<i64> {
    let (sign, digits) = match text.split_at_checked(1)? {
        ("Z", "") => return Some(0),
        ("+", digits) => (1, digits),
        ("-", digits) => (-1, digits),
        _ => return None,
    };

    let (hours, minutes) = match (digits.len(), &numbers(digits, ':')?[..]) {
        (2, &[hours]) => (hours, 0),
        (4, &[both]) => (both / 100, both % 100),
        (5, &[hours, minutes]) => (hours, minutes),
        _ => return None,
    };
    (hours < 24 && minutes < 60).then(|| sign * i64::from(hours * 3600 + minutes * 60))
}

fn numbers(text: &str, separator: char) -> Option<Vec<u32>> {
    let number = |digits: &str| digits.parse().ok().filter(|_| !digits.starts_with('+'));
    text.split(separator).map(number).collect()
}

fn format_offset(offset_s: i64) -> String {
    let sign = if offset_s < 0 { '-' } else { '+' };
    let minutes = offset_s.abs() / 60;
    format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utc(text: &str) -> Timestamp {
        Timestamp::parse(text, |_| 0).expect("a valid time")
    }

    /// Central European Time in 2026.
    fn berlin(text: &str) -> Result<Timestamp, ParseTimeError> {
        let summer = utc("2026-03-29 01:00")..utc("2026-10-25 01:00");
        Timestamp::parse(
            text,
            |time| if summer.contains(&time) { 7200 } else { 3600 },
        )
    }

    #[test]
    fn accepts_each_notation() {
        for text in [
            "2026-12-01 15:05",
            " 2026-12-01T15:05:00 ",
            "2026-12-01 14:05Z",
            "2026-12-01t14:05z",
            "2026-12-01  14:05:00 UTC",
            "2026-12-01T15:05:00,000000000+01:00",
            "2026-12-01T14:05:00.000Z",
            "2026-12-01 16:05+02:00",
            "2026-12-01 16:05:00 +0200",
            "2026-12-01 09:05-05",
        ] {
            assert_eq!(
                berlin(text),
                Ok(Timestamp::from_unix_s(1_796_133_900)),
                "{text}"
            );
        }

        assert_eq!(berlin("2026-12-01"), Ok(utc("2026-11-30 23:00")));
        assert_eq!(utc("1970-01-01 00:00:01.25").unix_ms(), 1250);
        assert_eq!(utc("1970-01-01 00:00:01.123456789").unix_ms(), 1123);
    }

    #[test]
    fn rejects_other_text() {
        for text in [
            "",
            "yesterday",
            "14:05",
            "01-12-26",
            "26-12-01 14:05",
            "01-12-2026",
            "2026-12-01 14",
            "2026-12-01 14:05+2",
            "2026-12-01 14:05Z+01",
            "2026-12-01 14:05:00.é",
        ] {
            assert_eq!(berlin(text), Err(ParseTimeError::InvalidFormat), "{text}");
        }
        for text in ["2026-13-01", "2026-02-30", "2026-12-01 25:00"] {
            assert_eq!(berlin(text), Err(ParseTimeError::OutOfRange), "{text}");
        }
    }

    #[test]
    fn rejects_local_times_that_are_skipped_or_repeated() {
        assert_eq!(berlin("2026-03-29 02:30"), Err(ParseTimeError::Nonexistent));
        let twice = ParseTimeError::Ambiguous("+02:00".to_owned(), "+01:00".to_owned());
        assert_eq!(berlin("2026-10-25 02:30"), Err(twice));

        assert_eq!(
            berlin("2026-10-25 02:30+02:00"),
            Ok(utc("2026-10-25 00:30"))
        );
        assert_eq!(berlin("2026-10-25 01:59"), Ok(utc("2026-10-24 23:59")));
        assert_eq!(berlin("2026-10-25 03:00"), Ok(utc("2026-10-25 02:00")));
    }
}
