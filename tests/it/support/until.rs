//! Async versions of the polling helpers in [`kvorum_tests::until`]. That library has no async runtime, because the
//! simulator uses it.

use std::fmt::Debug;
use std::time::{Duration, Instant};

use kvorum_tests::until::{POLL_INTERVAL, WAIT_TIMEOUT};

/// Like [`kvorum_tests::until::until`].
pub(crate) async fn until_async<T, E: Debug>(check: impl AsyncFnMut() -> Result<T, E>) -> T {
    let last = within_async(WAIT_TIMEOUT, check).await;
    last.unwrap_or_else(|error| panic!("{error:?}"))
}

/// Like [`kvorum_tests::until::within`].
pub(crate) async fn within_async<T, E>(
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
