//! Live state as a context for all pages.

use kvorum_admin_api::Overview;
use kvorum_admin_api::health::HealthSummary;
use kvorum_ui_logic::live::{ConnectionStatus, LiveState};
use leptos::prelude::*;

/// Live state and the browser's clock, provided as a context.
#[derive(Clone, Copy)]
pub(crate) struct LiveContext {
    pub(crate) live: RwSignal<LiveState>,
    /// Current time, updated once a second.
    pub(crate) clock_ms: RwSignal<u64>,
    pub(crate) connection: Memo<ConnectionStatus>,
    /// Cluster health for the window title, the top bar and the Overview page. `None` before the first event.
    pub(crate) summary: Memo<Option<HealthSummary>>,
}

impl LiveContext {
    /// Derives a value from the latest overview. It is the default until the first one arrives.
    pub(crate) fn select<T>(self, pick: impl Fn(&Overview) -> T + Send + Sync + 'static) -> Memo<T>
    where
        T: Default + PartialEq + Send + Sync + 'static,
    {
        Memo::new(move |_| {
            self.live
                .with(|live| live.overview.as_ref().map(&pick).unwrap_or_default())
        })
    }
}

pub(crate) fn use_live() -> LiveContext {
    expect_context()
}
