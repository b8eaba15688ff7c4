//! Polling helpers, so that tests wait for a condition instead of sleeping.

use std::fmt::Debug;
use std::thread;
use std::time::{Duration, Instant};

/// Timeout for anything that must eventually happen. It is generous, so that tests pass on a busy host.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// Default interval between polls.
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Calls `poll` until it succeeds.
///
/// # Panics
/// With the last error, after [`WAIT_TIMEOUT`].
#[track_caller]
pub fn until<T, E: Debug>(poll: impl FnMut() -> Result<T, E>) -> T {
    within(WAIT_TIMEOUT, POLL_INTERVAL, poll).unwrap_or_else(|error| panic!("{error:?}"))
}

/// Calls `poll` every `interval` until it succeeds. Returns the last error once `timeout` has elapsed.
pub fn within<T, E>(
    timeout: Duration,
    interval: Duration,
    mut poll: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    let start = Instant::now();
    loop {
        match poll() {
            Err(_) if start.elapsed() < timeout => thread::sleep(interval),
            last => return last,
        }
    }
}

/// Like [`until()`], for async code.
pub async fn until_async<T, E: Debug>(check: impl AsyncFnMut() -> Result<T, E>) -> T {
    let last = within_async(WAIT_TIMEOUT, check).await;
    last.unwrap_or_else(|error| panic!("{error:?}"))
}

/// Like [`within`], for async code.
pub async fn within_async<T, E>(
    limit: Duration,
    mut check: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T, E> {
    let started = Instant::now();
    loop {
        match check().await {
            Err(_) if started.elapsed() < limit => tokio::time::sleep(POLL_INTERVAL).await,
            last => return last,
        }
    }
}

/// Creates something that expires after `ttl` without use, and renews it for twice that long. Panics if that fails.
///
/// The TTL can be short: if a busy host delays a renewal until an expiry would be correct, the attempt is repeated.
pub async fn outlive_ttl<T, E: Debug>(
    ttl: Duration,
    mut create: impl AsyncFnMut() -> T,
    mut renew: impl AsyncFnMut(&T) -> Result<(), E>,
) {
    until_async(async || {
        let mut last_sent = Instant::now();
        let subject = create().await;

        let created = Instant::now();
        while last_sent < created + 2 * ttl {
            tokio::time::sleep(ttl / 10).await;
            let sent = Instant::now();
            let renewal = renew(&subject).await;
            if last_sent.elapsed() >= ttl {
                return Err("the time between two renewals exceeded the TTL");
            }

            renewal.expect("a renewal resets the TTL");
            last_sent = sent;
        }

        Ok(())
    })
    .await;
}
