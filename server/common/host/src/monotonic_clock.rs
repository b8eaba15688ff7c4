//! Monotonic clock of a member: milliseconds since its start. The replica uses no other clock.

use std::time::Instant;

/// Clock that counts from its start, and never moves backward.
#[derive(Clone, Copy, Debug)]
pub struct MonotonicClock(Instant);

impl MonotonicClock {
    /// Starts a clock at 0.
    #[must_use]
    pub fn start() -> Self {
        Self(Instant::now())
    }

    /// Returns the milliseconds since the start.
    #[must_use]
    pub fn now_ms(self) -> u64 {
        u64::try_from(self.0.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}
