//! Rate-limited log of rejected connections. It shows why a client fails, without letting a retry loop fill the disk.

use std::{
    cell::Cell,
    net::IpAddr,
    time::{Duration, Instant},
};

/// Minimum time between two log lines. Rejections in between are only counted.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// State of the log on one I/O thread.
#[derive(Debug, Default)]
pub(crate) struct RejectionLog {
    last_logged: Cell<Option<Instant>>,
    suppressed: Cell<u64>,
}

impl RejectionLog {
    /// Logs a rejected connection, or counts it if the last line is too recent.
    pub(crate) fn log(&self, from: IpAddr, reason: &str) {
        if let Some(suppressed) = self.take_suppressed(Instant::now()) {
            tracing::warn!(remote = %from, reason, suppressed, "rejected connection on client endpoint");
        }
    }

    /// Returns the number of connections rejected without a log line since the last one, or `None` if it is too early
    /// for the next line.
    fn take_suppressed(&self, now: Instant) -> Option<u64> {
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
        let log = RejectionLog::default();
        let start = Instant::now();
        assert_eq!(log.take_suppressed(start), Some(0));
        for ms in [0, 1, 500, 999] {
            assert_eq!(log.take_suppressed(start + Duration::from_millis(ms)), None);
        }
        assert_eq!(log.take_suppressed(start + LOG_INTERVAL), Some(4));
        assert_eq!(log.take_suppressed(start + 2 * LOG_INTERVAL), Some(0));
    }
}
