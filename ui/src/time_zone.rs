//! Formats and parses times in the selected time zone. Views that call these functions follow the selection.

use std::cell::Cell;

use kvorum_admin_api::{ParseTimeError, Timestamp};
use kvorum_ui_logic::time_zone::day_and_time_in;
use leptos::prelude::*;

thread_local! {
    /// Not a context, because tables are built in futures, which have none.
    static IS_UTC: Cell<Option<RwSignal<bool>>> = const { Cell::new(None) };
}

/// Follows this preference from now on. Until then, the zone is UTC.
pub(crate) fn follow(is_utc: RwSignal<bool>) {
    IS_UTC.set(Some(is_utc));
}

pub(crate) fn is_utc() -> bool {
    let Some(is_utc) = IS_UTC.get() else {
        return true;
    };

    // Unlike `get`, this is also correct outside of views.
    if leptos::reactive::graph::Observer::get().is_some() {
        is_utc.track();
    }
    is_utc.get_untracked()
}

/// Returns the UTC offset of the selected time zone at the given time.
pub(crate) fn offset_ms(unix_ms: u64) -> i64 {
    if is_utc() {
        0
    } else {
        local_offset_ms(unix_ms)
    }
}

/// Returns the browser's UTC offset at the given time.
pub(crate) fn local_offset_ms(unix_ms: u64) -> i64 {
    let date = js_sys::Date::new(&(unix_ms as f64).into());
    -(date.get_timezone_offset() as i64) * 60_000
}

/// Returns the date and the time of day, such as `2026-01-31` and `08:00:00`.
pub(crate) fn day_and_time(unix_ms: i64) -> (String, String) {
    day_and_time_in(unix_ms, offset_ms)
}

/// Returns the date with the time of day. Inputs of type `datetime-local` accept it.
pub(crate) fn moment(unix_ms: i64) -> String {
    let (day, time) = day_and_time(unix_ms);
    format!("{day} {time}")
}

/// Returns the time of day, preceded by the date unless it is today.
pub(crate) fn short(unix_ms: u64) -> String {
    let (day, time) = day_and_time(unix_ms.cast_signed());
    let (today, _) = day_and_time(js_sys::Date::now() as i64);
    if day == today {
        time
    } else {
        format!("{day} {time}")
    }
}

/// Error for a date field, into which no offset can be typed.
pub(crate) const UNCLEAR_TIME: &str =
    "Daylight saving time skips or repeats this time. Switch to UTC to select it.";

/// Parses a time in the selected time zone, unless it ends in `Z` or an offset.
pub(crate) fn parse(text: &str) -> Result<Timestamp, ParseTimeError> {
    Timestamp::parse(text, |time| offset_ms(time.unsigned_ms()) / 1000)
}
