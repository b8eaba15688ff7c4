//! Usage bar, drawn as SVG so that its widths are attributes rather than inline styles.

use leptos::prelude::*;

use kvorum_admin_api::format;

/// Usage bar. `used` and `allocated` are fractions of the total; `allocated` also includes reclaimable space.
#[component]
pub(crate) fn UsageBar(
    label: &'static str,
    #[prop(into)] used: Signal<f64>,
    #[prop(into)] allocated: Signal<f64>,
) -> impl IntoView {
    let width = |fraction: f64| format!("{:.2}", fraction.clamp(0.0, 1.0) * 100.0);
    let level = move || match allocated.get() {
        fraction if fraction > 0.95 => "critical",
        fraction if fraction > 0.8 => "warning",
        _ => "good",
    };

    view! {
        <div
            class="meter"
            data-level=level
            role="meter"
            aria-label=label
            aria-valuemin="0"
            aria-valuemax="100"
            aria-valuenow=move || format!("{:.1}", allocated.get() * 100.0)
            aria-valuetext=move || format!("{} used", format::percent(allocated.get()))
        >
            <svg viewBox="0 0 100 1" preserveAspectRatio="none" aria-hidden="true">
                <rect class="meter-shadow" height="1" width=move || width(allocated.get())/>
                <rect class="meter-used" height="1" width=move || width(used.get())/>
            </svg>
        </div>
    }
}
