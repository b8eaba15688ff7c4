//! Page heading with its primary action.

use leptos::prelude::*;

use crate::auth::use_auth;

/// Page title with one line of help. `children`, such as tabs and a primary button, are placed on the right.
#[component]
pub(crate) fn PageHeader(
    #[prop(into)] title: String,
    help: &'static str,
    #[prop(optional)] children: Option<Children>,
) -> impl IntoView {
    view! {
        <header class="head page-header">
            <div>
                <h1 tabindex="-1">{title}</h1>
                <p class="muted">{help}</p>
            </div>
            {children.map(|children| children())}
        </header>
    }
    .into_any()
}

/// Primary button that links to a URL which opens a dialog; see `ConfirmContext::open_on_query`. Hidden if login is
/// disabled, because the server then rejects all modifications.
#[component]
pub(crate) fn PrimaryLink(label: &'static str, #[prop(into)] href: String) -> impl IntoView {
    let user = use_auth().current_user();
    let link = move || {
        user.with(Option::is_some).then(|| {
            view! { <a class="button primary" role="button" href=href.clone() prop:replace=true data-noscroll="" on:keydown=click_on_space>{label}</a> }
        })
    };
    link.into_any()
}

/// Activates a link with the space bar, as users expect of a button.
fn click_on_space(event: leptos::ev::KeyboardEvent) {
    if event.key() == " " {
        event.prevent_default();
        event_target::<web_sys::HtmlElement>(&event).click();
    }
}
