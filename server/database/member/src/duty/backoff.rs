//! Spaces out the attempts at something that costs even when it fails.

use std::time::Duration;

use tokio::time::Instant;

use super::failure::Failure;

/// Delays the next attempt after an error. The delay doubles with each error since the last success.
#[derive(Debug)]
pub struct Backoff {
    delay_min: Duration,
    delay_max: Duration,
    errors: Option<Errors>,
}

/// Attempts that have failed in a row.
#[derive(Debug)]
struct Errors {
    delay: Duration,
    retry_at: Instant,
    last_cause: String,
}

impl Backoff {
    /// Returns a backoff whose first attempt is due.
    #[must_use]
    pub const fn new(delay_min: Duration, delay_max: Duration) -> Self {
        Self {
            delay_min,
            delay_max,
            errors: None,
        }
    }

    /// Runs `attempt` if it is due. Only a [`Failure::Error`] causes a delay.
    ///
    /// # Errors
    /// Returns the failure of `attempt`, or the last error if it is not due.
    pub async fn attempt(
        &mut self,
        attempt: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        if let Some(errors) = &self.errors
            && Instant::now() < errors.retry_at
        {
            return Err(Failure::Error(errors.last_cause.clone()));
        }

        let result = attempt.await;
        match &result {
            Ok(()) => self.errors = None,
            Err(Failure::Error(cause)) => self.delay(cause),
            Err(Failure::Postponed | Failure::Transient(_)) => {}
        }
        result
    }

    fn delay(&mut self, cause: &str) {
        let doubled = self.errors.as_ref().map(|errors| 2 * errors.delay);
        let delay = doubled.unwrap_or(self.delay_min).min(self.delay_max);

        self.errors = Some(Errors {
            delay,
            retry_at: Instant::now() + delay,
            last_cause: cause.to_owned(),
        });
    }

    /// Returns `true` if an attempt has had an error since the last success.
    #[must_use]
    pub const fn is_failing(&self) -> bool {
        self.errors.is_some()
    }

    /// Makes the next attempt due, because the cause may have been repaired.
    pub fn retry_now(&mut self) {
        if let Some(errors) = &mut self.errors {
            errors.retry_at = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tries once a second, and returns the seconds in which the attempt ran.
    async fn attempts(failure: Failure, seconds: u64) -> Vec<u64> {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(8));
        let mut attempts = Vec::new();
        for second in 0..seconds {
            let attempt = async {
                attempts.push(second);
                Err(failure.clone())
            };
            assert_eq!(backoff.attempt(attempt).await, Err(failure.clone()));
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        attempts
    }

    #[tokio::test(start_paused = true)]
    async fn only_errors_double_the_delay() {
        let after_errors = attempts(Failure::error("no disk"), 33).await;
        assert_eq!(after_errors, [0, 1, 3, 7, 15, 23, 31]);

        let after_elections = attempts(Failure::transient("no leader"), 5).await;
        assert_eq!(after_elections, [0, 1, 2, 3, 4]);
    }
}
