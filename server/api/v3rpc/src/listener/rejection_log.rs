//! Rate-limited log of rejected connections. It shows why a client fails, without letting a retry loop fill the disk.

use std::{net::IpAddr, time::Instant};

use crate::log_limit::LogLimit;

/// State of the log on one I/O thread.
#[derive(Debug, Default)]
pub(crate) struct RejectionLog(LogLimit);

impl RejectionLog {
    /// Logs a rejected connection, or counts it if the last line is too recent.
    pub(crate) fn log(&self, from: IpAddr, reason: &str) {
        if let Some(suppressed) = self.0.take_suppressed(Instant::now()) {
            tracing::warn!(remote = %from, reason, suppressed, "rejected connection on client endpoint");
        }
    }
}
