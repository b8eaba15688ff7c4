//! Fallback page for unknown URLs.

use leptos::prelude::*;

#[component]
pub(crate) fn NotFoundPage() -> impl IntoView {
    view! {
        <div class="page">
            <h1 tabindex="-1">"Page not found"</h1>
            <p class="lead">"The requested page does not exist."</p>
            <p><a href="/" class="button">"Go to Overview"</a></p>
        </div>
    }
}
