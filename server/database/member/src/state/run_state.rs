//! Whether a member is ready, stopping, or has stopped on its own.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::watch;

use crate::exit_reason::ExitReason;

/// Phase of one run of a member. Each of its changes is final.
#[derive(Debug, Default)]
pub(crate) struct RunState {
    is_ready: watch::Sender<bool>,
    is_stopping: AtomicBool,
    exit_reason: watch::Sender<Option<ExitReason>>,
}

impl RunState {
    /// Records that this member has caught up with a leader and knows the cluster version.
    pub(crate) fn set_ready(&self) {
        self.is_ready
            .send_if_modified(|is_ready| !std::mem::replace(is_ready, true));
    }

    pub(crate) fn is_ready(&self) -> bool {
        *self.is_ready.borrow()
    }

    pub(crate) async fn wait_ready(&self) {
        let mut changes = self.is_ready.subscribe();
        let waited = changes.wait_for(|is_ready| *is_ready).await;
        waited.expect("`self` keeps the sender alive");
    }

    pub(crate) fn set_stopping(&self) {
        self.is_stopping.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::SeqCst)
    }

    /// Stops the member. Later failures are usually consequences, so only the first reason is kept.
    pub(crate) fn end(&self, reason: ExitReason) {
        self.set_stopping();
        self.exit_reason.send_if_modified(|current| {
            let is_first = current.is_none();
            if is_first {
                // A removal is no failure. The caller of `wait_exit` reports it.
                if reason != ExitReason::Removed {
                    tracing::error!(?reason, "stopping this member");
                }
                *current = Some(reason);
            }
            is_first
        });
    }

    pub(crate) async fn wait_exit(&self) -> ExitReason {
        let mut changes = self.exit_reason.subscribe();
        let waited = changes.wait_for(Option::is_some).await;
        let reason = waited.expect("`self` keeps the sender alive").clone();
        reason.expect("the wait ends with a reason")
    }
}
