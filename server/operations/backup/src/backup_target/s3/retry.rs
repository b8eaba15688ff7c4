//! How long a failed request is repeated.
//!
//! `object_store` counts its limit from the start of a request, which a large part on a slow link exceeds, and it reports
//! nothing while it waits. Our limit counts from the first failure.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::error::S3ConnectError;
use crate::backup_target::purpose::Purpose;

/// A member reports the failure, and tries again later. This is shorter than a step of the connection test may take.
const MEMBER_LIMIT: Duration = Duration::from_secs(8);
/// A restore would have to start over. Its signatures are valid for 15 minutes.
const RESTORE_LIMIT: Duration = Duration::from_secs(300);
/// A server that has never responded is probably at another address.
const FIRST_CONTACT_LIMIT: Duration = Duration::from_secs(1);
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Retries of the requests to one server.
#[derive(Debug)]
pub(super) struct Retries {
    purpose: Purpose,
    has_responded: AtomicBool,
    last_warning: Mutex<Option<Instant>>,
}

impl Retries {
    pub(super) const fn new(purpose: Purpose) -> Self {
        Self {
            purpose,
            has_responded: AtomicBool::new(false),
            last_warning: Mutex::new(None),
        }
    }

    /// Repeats `attempt` while it fails for a reason that may pass.
    pub(super) async fn run<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, S3ConnectError>
    where
        F: Future<Output = Result<T, S3ConnectError>>,
    {
        let mut first_failure = None;
        // The first retry is immediate, because the server may only have closed an idle connection.
        let mut pause = Duration::ZERO;

        loop {
            let result = attempt().await;
            if matches!(result, Ok(_) | Err(S3ConnectError::Unavailable(_))) {
                self.has_responded.store(true, Ordering::Relaxed);
            }
            let error = match result {
                Err(error) if error.is_transient() => error,
                result => return result,
            };

            let waited = first_failure.get_or_insert_with(Instant::now).elapsed();
            let left = self.limit().saturating_sub(waited);
            if left <= pause {
                return Err(error);
            }

            if !pause.is_zero() && left > FIRST_CONTACT_LIMIT {
                self.warn(&error, left);
            }
            sleep(pause).await;
            pause = (pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
        }
    }

    fn limit(&self) -> Duration {
        match self.purpose {
            _ if !self.has_responded.load(Ordering::Relaxed) => FIRST_CONTACT_LIMIT,
            Purpose::Member => MEMBER_LIMIT,
            Purpose::Restore(_) => RESTORE_LIMIT,
        }
    }

    /// Many requests fail together, so not each of them warns.
    fn warn(&self, error: &S3ConnectError, left: Duration) {
        let mut last_warning = self.last_warning.lock();
        if let Purpose::Restore(warn) = self.purpose
            && last_warning.is_none_or(|last| last.elapsed() >= PAUSE_MAX)
        {
            *last_warning = Some(Instant::now());
            warn(&format!("{error}; retrying for up to {} s", left.as_secs()));
        }
    }
}
