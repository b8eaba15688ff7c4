//! Icons, drawn in the current text color, and the logo.

use kvorum_ui_logic::icons::IconName;
use leptos::prelude::*;

/// Decorative icon, hidden from screen readers.
#[component]
pub(crate) fn Icon(shape: IconName) -> impl IntoView {
    view! {
        <svg class="icon" viewBox="0 0 20 20" aria-hidden="true">
            <path d=shape.path()/>
        </svg>
    }
}

/// Logo: three members, two of which agree.
#[component]
pub(crate) fn Logo() -> impl IntoView {
    view! {
        <svg class="mark" viewBox="0 0 32 32" aria-hidden="true">
            <path class="mark-bond" d="M8.5 22.5 16 9"/>
            <path class="mark-open" d="M19 10.5 23.2 18.4M12.5 23.5h7"/>
            <circle class="mark-full" cx="16" cy="8" r="4.5"/>
            <circle class="mark-full" cx="8" cy="23.5" r="4.5"/>
            <circle class="mark-open" cx="24" cy="23.5" r="3.6"/>
        </svg>
    }
}
