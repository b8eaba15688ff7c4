//! Formats times in a time zone that is given by its UTC offset.

use kvorum_admin_api::format;

/// Returns the date and the time of day, such as `2026-01-31` and `08:00:00`. `offset_ms` returns the UTC offset at a
/// given time.
pub fn day_and_time_in(unix_ms: i64, offset_ms: fn(u64) -> i64) -> (String, String) {
    let moment = format::moment(unix_ms + offset_ms(unix_ms.unsigned_abs()));
    let (day, time) = moment.split_once('T').unwrap_or_default();
    (day.to_owned(), time.replace('Z', ""))
}
