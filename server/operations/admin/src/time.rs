//! System time as Unix timestamps.

use std::time::{SystemTime, UNIX_EPOCH};

/// Returns the time in Unix seconds.
#[must_use]
pub fn unix_s() -> i64 {
    i64::try_from(unix_ms() / 1000).unwrap_or(i64::MAX)
}

/// Returns the time in Unix milliseconds.
#[must_use]
pub fn unix_ms() -> u64 {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}
