//! The clients that watch a key, and so would see an edit.

use kvorum_admin_api::{endpoints, format};
use kvorum_ui_logic::pages::keys::watchers::Watchers;
use leptos::prelude::*;

use crate::api;
use crate::auth::use_auth;
use crate::loader::use_loader;

const REFRESH_MS: u32 = 5000;

/// Renders nothing for a user who may not see the Watches page.
#[component]
pub(super) fn WatchedBy(key: Vec<u8>) -> impl IntoView {
    if !use_auth().can_read_all() {
        return ().into_any();
    }

    let found = use_loader(
        move || key.clone(),
        |key| async move { Ok(Watchers::of(&key, &api::get(endpoints::ListWatches).await?)) },
    )
    .poll(REFRESH_MS);
    let row = |((client, range), count)| {
        let count = format::plural(count, "watcher", "watchers");
        view! { <li><span class="badge" data-level="neutral">{client}</span><code>{range}</code><span class="muted">{count}</span></li> }
    };
    let rows = move || {
        Some(
            found
                .get()?
                .groups
                .clone()
                .into_iter()
                .map(row)
                .collect_view(),
        )
    };
    let note = move || match (found.get(), found.status.failure.get()) {
        (Some(found), _) if !found.is_complete => "Not all watches were reported.",
        (Some(found), _) if found.groups.is_empty() => "No client watches this key.",
        (None, Some(_)) => "Failed to list the watches.",
        _ => "",
    };

    view! {
        <section class="watched-by" aria-label="Watched by">
            <h3>"Watched by"</h3>
            <ul>{rows}</ul>
            <p class="muted small">{note}</p>
        </section>
    }
    .into_any()
}
