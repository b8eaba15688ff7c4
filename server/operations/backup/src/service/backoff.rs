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

/// Number of snapshots in a row that replace a lost one without a delay.
const PROMPT_REPLACEMENTS: u32 = 3;
const REPLACEMENT_DELAY: Duration = Duration::from_mins(10);

/// Delay after snapshots that were saved and then lost. A [`Backoff`] would not limit those uploads, because each succeeds.
#[derive(Default)]
pub(super) struct Replacements {
    count: u32,
    until: Option<Instant>,
}

impl Replacements {
    pub(super) fn remaining(&self) -> Duration {
        let remaining = |until: Instant| until.saturating_duration_since(Instant::now());
        self.until.map_or(Duration::ZERO, remaining)
    }

    /// Notes a saved snapshot. The delay never exceeds the usual `interval` between snapshots.
    pub(super) fn saved(&mut self, is_replacement: bool, interval: Duration) {
        self.count = if is_replacement { self.count + 1 } else { 0 };
        self.until = self
            .count
            .checked_sub(PROMPT_REPLACEMENTS + 1)
            .map(|doublings| {
                let delay = REPLACEMENT_DELAY * 2_u32.saturating_pow(doublings);
                Instant::now() + delay.min(interval)
            });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacements_slow_down_to_the_interval_until_a_snapshot_lasts() {
        let mut replacements = Replacements::default();
        let mut minutes_after = |is_replacement| {
            replacements.saved(is_replacement, Duration::from_hours(1));
            replacements.remaining().as_secs().div_ceil(60)
        };
        assert_eq!(
            [true; 8].map(&mut minutes_after),
            [0, 0, 0, 10, 20, 40, 60, 60]
        );
        assert_eq!([false, true].map(minutes_after), [0, 0]);
    }
}
