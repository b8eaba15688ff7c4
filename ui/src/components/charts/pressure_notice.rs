//! The hosts' CPU and I/O pressure, shown beside a high latency.

use leptos::prelude::*;

use crate::charts::history::HistoryContext;

/// Empty unless writes were slow in the displayed range. The history needs the series `Process`.
#[component]
pub(crate) fn PressureNotice() -> impl IntoView {
    let slowdown = expect_context::<HistoryContext>().slowdown;
    let notice = move || {
        let text = slowdown.get()?.describe()?;
        Some(view! { <p class="inline-notice"><span>{text}</span></p> })
    };
    notice.into_any()
}
