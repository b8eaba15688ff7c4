//! Limits a kind of log line that clients can cause, so that a flood of them displaces no other lines.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

/// Minimum time between two log lines. Those in between are only counted.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// State of one kind of line on one I/O thread.
#[derive(Debug, Default)]
pub(crate) struct LogLimit {
    last_logged: Cell<Option<Instant>>,
    suppressed: Cell<u64>,
}

impl LogLimit {
    /// Returns the number of lines that were left out since the last one, or `None` if it is too early for the next line.
    pub(crate) fn take_suppressed(&self, now: Instant) -> Option<u64> {
        let last_logged = self.last_logged.get();
        if last_logged
            .is_some_and(|last_logged| now.saturating_duration_since(last_logged) < LOG_INTERVAL)
        {
            self.suppressed.set(self.suppressed.get() + 1);
            return None;
        }
        self.last_logged.set(Some(now));
        Some(self.suppressed.take())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_limits_and_counts_suppressed_lines() {
        let log = LogLimit::default();
        let start = Instant::now();
        assert_eq!(log.take_suppressed(start), Some(0));
        for ms in [0, 1, 500, 999] {
            assert_eq!(log.take_suppressed(start + Duration::from_millis(ms)), None);
        }
        assert_eq!(log.take_suppressed(start + LOG_INTERVAL), Some(4));
        assert_eq!(log.take_suppressed(start + 2 * LOG_INTERVAL), Some(0));
    }
}
