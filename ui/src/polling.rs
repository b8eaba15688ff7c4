//! Repeated requests of a page that shows changing data, and whether the page is hidden.

use std::time::Duration;

use leptos::prelude::*;

/// Increments `again` at this interval as long as the current component exists. A hidden browser tab asks nothing, and
/// asks at once when it is shown again.
pub(crate) fn repeat_while_open(again: RwSignal<u32>, every_ms: u32) {
    let ask = move || {
        if !document().hidden() {
            // Without effect if the page no longer exists.
            let _ = again.try_update(|again| *again = again.wrapping_add(1));
        }
    };
    let shown = window_event_listener_untyped("visibilitychange", move |_| ask());
    let timer = set_interval_with_handle(ask, Duration::from_millis(every_ms.into()));

    // The browser's error value cannot be stored.
    let timer = timer.ok();
    on_cleanup(move || {
        shown.remove();
        if let Some(timer) = timer {
            timer.clear();
        }
    });
}

/// Returns `true` while the browser tab is hidden, as long as the current component exists.
pub(crate) fn use_hidden() -> RwSignal<bool> {
    let hidden = RwSignal::new(document().hidden());
    let changed = window_event_listener_untyped("visibilitychange", move |_| {
        hidden.set(document().hidden());
    });
    on_cleanup(move || changed.remove());
    hidden
}
