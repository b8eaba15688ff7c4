//! Polling timer and tab visibility.

use std::time::Duration;

use leptos::prelude::*;

/// Calls `reload` periodically while the current component is mounted. Polling pauses while the tab is hidden and
/// resumes immediately when it becomes visible.
pub(crate) fn poll_while_mounted(reload: Callback<()>, interval_ms: u32) {
    let tick = move || {
        if !document().hidden() {
            reload.try_run(());
        }
    };
    let listener = window_event_listener_untyped("visibilitychange", move |_| tick());
    let timer = set_interval_with_handle(tick, Duration::from_millis(interval_ms.into()));

    // The error is a `JsValue`, which is not `Send`, so `on_cleanup` cannot capture it.
    let timer = timer.ok();
    on_cleanup(move || {
        listener.remove();
        if let Some(timer) = timer {
            timer.clear();
        }
    });
}

/// Returns a signal that is `true` while the browser tab is hidden.
pub(crate) fn use_hidden() -> RwSignal<bool> {
    let hidden = RwSignal::new(document().hidden());
    let listener = window_event_listener_untyped("visibilitychange", move |_| {
        hidden.set(document().hidden());
    });
    on_cleanup(move || listener.remove());
    hidden
}
