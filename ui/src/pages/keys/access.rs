//! What a user sees who may not read all keys.

use leptos::prelude::*;

use crate::auth::use_auth;

/// Shown instead of a prefix under which the user may read nothing. `all` is the page's URL without a prefix.
#[component]
pub(super) fn NotReadable(all: &'static str) -> impl IntoView {
    let readable = use_auth().readable();
    if !readable.has_any_under(b"") {
        return view! {
            <div class="notice">
                <h2>"No readable keys"</h2>
                <p>"Ask an administrator for a role with read access. With write access, you can still create keys."</p>
            </div>
        }
        .into_any();
    }

    view! {
        <div class="notice">
            <h2>"Permission denied"</h2>
            <p>{format!("You may read no keys under this prefix. Your roles cover {}.", readable.describe())}</p>
            <p><a class="button" href=all>"Show your keys"</a></p>
        </div>
    }
    .into_any()
}

/// Says that a view of `prefix` is incomplete, if it is.
#[component]
pub(super) fn PartialNotice(prefix: Signal<Vec<u8>>) -> impl IntoView {
    let readable = use_auth().readable();
    let text = format!("Showing only what you may read: {}.", readable.describe());
    let is_partial = move || {
        prefix.with(|prefix| readable.has_any_under(prefix) && !readable.has_all_under(prefix))
    };

    view! { <Show when=is_partial><p class="muted small partial-notice">{text.clone()}</p></Show> }
        .into_any()
}
