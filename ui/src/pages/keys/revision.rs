//! Badge with the listing's revision and how far it is behind the latest revision.

use kvorum_console_api::format;
use leptos::prelude::*;

use super::KeysContext;
use crate::live_context::use_live;

#[component]
pub(super) fn RevisionBadge() -> impl IntoView {
    let context: KeysContext = expect_context();
    let live = use_live().live;
    let latest = Memo::new(move |_| {
        live.with(|live| {
            live.overview
                .as_ref()
                .map(|overview| overview.now.store.revision)
        })
    });
    let read_at = Memo::new(move |_| {
        let listed = context
            .listing
            .with(|listing| listing.value.as_ref().map(|page| page.revision));
        let pinned = context.url.with(|url| url.revision);
        listed.or(pinned).or(latest.get())
    });

    let newer = Memo::new(move |_| {
        latest
            .get()
            .zip(read_at.get())
            .map_or(0, |(new, old)| (new - old).max(0))
    });

    let pinned = Memo::new(move |_| context.url.with(|url| url.revision.is_some()));
    view! {
        <p class="pin" role="status">
            <span>
                {move || if pinned.get() { "Pinned to revision " } else { "Revision " }}
                <b>{move || read_at.get().map(format::signed)}</b>
            </span>
            {move || (newer.get() > 0).then(|| view! { <Newer newer pinned/> })}
        </p>
    }
}

#[component]
fn Newer(newer: Memo<i64>, pinned: Memo<bool>) -> impl IntoView {
    let context: KeysContext = expect_context();
    let text = move || format!("{} newer", format::signed(newer.get()));
    let on_refresh = move |_| context.refresh.update(|count| *count += 1);
    let to_latest = move || {
        if pinned.get() {
            let href = context.url.with(|url| url.latest().href());
            view! { <a href=href class="button">"Go to latest"</a> }.into_any()
        } else {
            view! { <button on:click=on_refresh>"Refresh"</button> }.into_any()
        }
    };

    view! {
        <span class="muted">{text}</span>
        {to_latest}
    }
}
