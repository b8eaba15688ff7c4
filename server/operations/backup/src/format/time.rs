//! Times in file names. The format is stored and authenticated, so it must not change.

use chrono::{DateTime, NaiveDateTime};
use kvorum_types::Timestamp;

const TIMESTAMP_FORMAT: &str = "%Y%m%dT%H%M%S%.3fZ";

pub(super) fn format_timestamp(time: Timestamp) -> String {
    let utc = DateTime::from_timestamp_millis(time.unix_ms()).unwrap_or_default();
    utc.format(TIMESTAMP_FORMAT).to_string()
}

pub(super) fn parse_timestamp(text: &str) -> Option<Timestamp> {
    let time = NaiveDateTime::parse_from_str(text, TIMESTAMP_FORMAT).ok()?;
    Some(Timestamp::from_unix_ms(time.and_utc().timestamp_millis()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_have_utc_to_the_millisecond() {
        let time = Timestamp::from_unix_ms(1_700_000_000_047);
        assert_eq!(format_timestamp(time), "20231114T221320.047Z");
        assert_eq!(parse_timestamp("20231114T221320.047Z"), Some(time));
    }
}
