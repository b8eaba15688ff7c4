//! Live state as a context for all pages.

use kvorum_admin_api::health::HealthSummary;
use leptos::prelude::*;

use crate::live::{ConnectionStatus, LiveState};

/// Live state and the browser's clock, provided as a context.
#[derive(Clone, Copy)]
pub(crate) struct LiveContext {
    pub(crate) live: RwSignal<LiveState>,
    /// Current time, updated once a second.
    pub(crate) clock_ms: RwSignal<u64>,
    /// Cluster health for the window title, the top bar and the Overview page. `None` before the first event.
    pub(crate) summary: Memo<Option<HealthSummary>>,
}

impl LiveContext {
    pub(crate) fn connection_status(self) -> ConnectionStatus {
        let now_ms = self.clock_ms.get();
        self.live.with(|live| live.connection_status(now_ms))
    }
}

pub(crate) fn use_live() -> LiveContext {
    expect_context()
}
