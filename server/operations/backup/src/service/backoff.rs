//! Exponential backoff for retries.

use std::time::{Duration, Instant};

const MIN_DELAY: Duration = Duration::from_secs(2);
const MAX_DELAY: Duration = Duration::from_secs(300);

/// Delay after consecutive failures.
pub(super) struct Backoff {
    until: Instant,
    delay: Duration,
}

impl Default for Backoff {
    fn default() -> Self {
        Self {
            until: Instant::now(),
            delay: MIN_DELAY,
        }
    }
}

impl Backoff {
    pub(super) fn has_elapsed(&self) -> bool {
        self.remaining().is_zero()
    }

    pub(super) fn remaining(&self) -> Duration {
        self.until.saturating_duration_since(Instant::now())
    }

    pub(super) fn failed(&mut self) {
        self.until = Instant::now() + self.delay;
        self.delay = (self.delay * 2).min(MAX_DELAY);
    }
}
