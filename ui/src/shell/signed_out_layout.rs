//! Layout of the login and setup pages.

use leptos::prelude::*;

use crate::components::Logo;
use crate::shell::ThemeSwitch;

#[component]
pub(crate) fn SignedOutLayout(title: &'static str, children: Children) -> impl IntoView {
    document().set_title(&format!("{title} · kvorum"));
    let host = window().location().host().unwrap_or_default();
    view! {
        <div class="auth">
            <header class="auth-header">
                <p class="brand"><Logo/><span>"kvorum"</span></p>
                <ThemeSwitch/>
            </header>
            <main id="main" class="card" tabindex="-1">
                <h1 tabindex="-1">{title}</h1>
                {children()}
            </main>
            <footer class="auth-footer muted small">
                "Console at " <code>{host}</code> " · " <a href="/manual" rel="external">"Manual"</a>
            </footer>
        </div>
    }
}
