//! Live state as a context for all pages.

use std::sync::Arc;

use kvorum_console_api::health::HealthSummary;
use kvorum_console_api::{DiskReport, MemberReport};
use leptos::prelude::*;

use crate::live::{ConnectionStatus, LiveState};

pub(crate) type DiskReports = Arc<Vec<MemberReport<DiskReport>>>;

/// Live state and the browser's clock, provided as a context.
#[derive(Clone, Copy)]
pub(crate) struct LiveContext {
    pub(crate) live: RwSignal<LiveState>,
    /// Current time, updated once a second.
    pub(crate) clock_ms: RwSignal<u64>,
    /// Cluster health for the window title, the top bar and the Overview page. `None` before the first event.
    pub(crate) summary: Memo<Option<HealthSummary>>,
    pub(crate) disks: RwSignal<DiskReports>,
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
