//! Usage bar. It is drawn as SVG, whose widths are attributes and not styles.

use leptos::prelude::*;

use kvorum_console_api::format;

/// Usage bar. `used` and `shadow` are fractions of the total; the shadow is space that is occupied but could be freed.
#[component]
pub(crate) fn UsageBar(
    label: &'static str,
    #[prop(into)] used: Signal<f64>,
    #[prop(into)] shadow: Signal<f64>,
) -> impl IntoView {
    let width = |part: f64| format!("{:.2}", part.clamp(0.0, 1.0) * 100.0);
    let level = move || match shadow.get() {
        part if part > 0.95 => "critical",
        part if part > 0.8 => "warning",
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
            aria-valuenow=move || format!("{:.1}", shadow.get() * 100.0)
            aria-valuetext=move || format!("{} used", format::percent(shadow.get()))
        >
            <svg viewBox="0 0 100 1" preserveAspectRatio="none" aria-hidden="true">
                <rect class="meter-shadow" height="1" width=move || width(shadow.get())/>
                <rect class="meter-used" height="1" width=move || width(used.get())/>
            </svg>
        </div>
    }
}
