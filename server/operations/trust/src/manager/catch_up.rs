//! Tells the certificate manager when this member's CA state is no longer left over from before its start.

use std::time::Duration;

use kvorum_member::MemberHandle;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// Longest wait per reconciliation. A member without a quorum must still renew its certificates.
const WAIT_MAX: Duration = Duration::from_millis(500);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The first successful read barrier since the start.
///
/// It runs in a task of its own. On a slow link or a busy host, every barrier takes longer than [`WAIT_MAX`], and one that
/// ended with the wait would never succeed.
pub(super) struct CatchUp(watch::Receiver<bool>);

impl CatchUp {
    pub(super) fn start(handle: MemberHandle) -> Self {
        Self::after(async move {
            while handle.read_barrier().await.is_err() {
                sleep(RETRY_INTERVAL).await;
            }
        })
    }

    fn after(barrier: impl Future<Output = ()> + Send + 'static) -> Self {
        let (sender, receiver) = watch::channel(false);
        tokio::spawn(async move {
            barrier.await;
            sender.send_replace(true);
        });
        Self(receiver)
    }

    /// Returns `true` once the member has caught up. Until then, each call waits for that, but at most [`WAIT_MAX`].
    pub(super) async fn wait_briefly(&mut self) -> bool {
        let done = timeout(WAIT_MAX, self.0.wait_for(|is_done| *is_done)).await;
        matches!(done, Ok(Ok(_)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn barrier_may_take_longer_than_one_wait() {
        let mut catch_up = CatchUp::after(sleep(WAIT_MAX * 3 / 2));

        assert!(!catch_up.wait_briefly().await);
        assert!(catch_up.wait_briefly().await);
        assert!(catch_up.wait_briefly().await);
    }
}
