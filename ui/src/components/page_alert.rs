//! The alert that concerns the current page, from the same checks as the Overview.

use kvorum_ui_logic::components::page_alert::most_urgent;
use leptos::prelude::*;

use crate::components::with_code;
use crate::live_context::use_live;

/// Shows the most urgent alert about the page at `path`. The Overview has the others, and the remedies.
#[component]
pub(super) fn PageAlert(path: &'static str) -> impl IntoView {
    let context = use_live();
    let alert = Memo::new(move |_| {
        let now_ms = context.clock_ms.get();
        context.live.with(|live| {
            let overview = live
                .overview
                .as_ref()
                .filter(|_| !live.is_outdated(now_ms))?;
            most_urgent(&overview.checks, path).cloned()
        })
    });

    view! {
        <Show when=move || alert.with(Option::is_some)>
            <section class="alert-banner" data-level=move || alert.get().map(|check| check.severity.as_str()) aria-label="Alert">
                <i class="dot"></i>
                <p>
                    <strong>{move || alert.get().map(|check| check.title)}</strong>
                    {move || alert.get().map(|check| with_code(&check.detail))}
                </p>
                <a class="button" href="/">"Open Overview"</a>
            </section>
        </Show>
    }
    .into_any()
}
