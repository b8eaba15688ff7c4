//! Serial numbers and expiration dates as text.

use kvorum_admin_api::format;

use crate::time_zone::day_and_time_in;

/// Number of serial number digits displayed.
const SERIAL_DIGITS: usize = 12;
/// One day in milliseconds.
pub const DAY_MS: u64 = 24 * 3600 * 1000;

/// Shortens a long serial number.
pub fn abbreviate(serial: &str) -> String {
    match serial.get(..SERIAL_DIGITS) {
        Some(first) if serial.len() > SERIAL_DIGITS => format!("{first}…"),
        _ => serial.to_owned(),
    }
}

/// Returns the expiration date or, if less than a day remains, the remaining time. `offset_ms` returns the UTC offset
/// at a given time.
pub fn format_expiry(unix_ms: i64, left_ms: u64, offset_ms: fn(u64) -> i64) -> String {
    match left_ms {
        0 => "expired".to_owned(),
        left if left < DAY_MS => format!("in {}", format::duration(left / 60_000 * 60_000)),
        // Certificates that never expire are dated in the year 9999.
        left if left > 5000 * 365 * DAY_MS => "never".to_owned(),
        _ => day_and_time_in(unix_ms, offset_ms).0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn abbreviates_long_serial_numbers() {
        assert_eq!(abbreviate("0a0b"), "0a0b");
        assert_eq!(abbreviate("0123456789ab"), "0123456789ab");
        assert_eq!(abbreviate("0123456789abc"), "0123456789ab…");
    }

    #[test]
    fn formats_expiry() {
        let format_expiry = |unix_ms, left_ms| format_expiry(unix_ms, left_ms, |_| 0);
        let unix_ms = 2_113_905_600_000;
        assert_eq!(format_expiry(unix_ms, 3652 * DAY_MS), "2036-12-26");
        assert_eq!(format_expiry(unix_ms, 30 * 60_000 + 999), "in 30 min");
        assert_eq!(format_expiry(unix_ms, 0), "expired");
        assert_eq!(format_expiry(unix_ms, 7000 * 365 * DAY_MS), "never");
    }
}
