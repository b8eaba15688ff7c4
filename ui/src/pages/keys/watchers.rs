//! The clients that watch a key, and so would see an edit.

use kvorum_admin_api::{endpoints, format};
use kvorum_ui_logic::pages::keys::watchers::Watchers;
use leptos::prelude::*;

use crate::api;
use crate::async_value::use_async_value;
use crate::auth::use_auth;
use crate::polling::poll_while_mounted;

const REFRESH_MS: u32 = 5000;

/// Renders nothing for a user who may not see the Watches page.
#[component]
pub(super) fn WatchedBy(key: Vec<u8>) -> impl IntoView {
    if !use_auth().can_read_all() {
        return ().into_any();
    }

    let refresh = RwSignal::new(0);
    poll_while_mounted(refresh, REFRESH_MS);
    let found = use_async_value(Memo::new(move |_| key.clone()), refresh, |key| async move {
        Ok(Watchers::of(&key, &api::get(endpoints::ListWatches).await?))
    });
    let row = |((client, range), count)| {
        let count = format::plural(count, "watcher", "watchers");
        view! { <li><span class="badge" data-level="neutral">{client}</span><code>{range}</code><span class="muted">{count}</span></li> }
    };
    let rows = move || {
        Some(
            found
                .get()
                .value?
                .groups
                .into_iter()
                .map(row)
                .collect_view(),
        )
    };
    let note = move || {
        found.with(|found| match (&found.value, &found.failure) {
            (Some(found), _) if !found.is_complete => "Not all watches were reported.",
            (Some(found), _) if found.groups.is_empty() => "No client watches this key.",
            (None, Some(_)) => "Failed to list the watches.",
            _ => "",
        })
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
