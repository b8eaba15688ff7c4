//! Watches page: what is watched, by whom, and who is behind.

mod list;
mod table;

use leptos::prelude::*;

use crate::auth::use_auth;
use crate::components::{EmptyView, PageHeader};
use list::WatchList;

#[component]
pub(crate) fn WatchesPage() -> impl IntoView {
    let content = if use_auth().can_read_all() {
        view! { <WatchList/> }.into_any()
    } else {
        view! {
            <PageHeader/>
            <EmptyView
                title="Requires read access to all keys"
                text="The list of watches contains the names of other users' keys."
                action=Some(("Follow your own keys", "/keys/changes".to_owned()))
            />
        }
        .into_any()
    };
    view! { <div class="page watches">{content}</div> }.into_any()
}
