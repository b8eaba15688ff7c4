//! Revision of the listing, and the number of newer ones.

use kvorum_console_api::format;
use leptos::prelude::*;

use super::KeysContext;
use crate::live_context::use_live;

#[component]
pub(super) fn RevisionBadge() -> impl IntoView {
    let shown: KeysContext = expect_context();
    let live = use_live().live;
    let newest = Memo::new(move |_| {
        live.with(|live| live.overview.as_ref().map(|it| it.now.store.revision))
    });
    let read_at = Memo::new(move |_| {
        let listed = shown
            .listing
            .with(|listing| listing.value.as_ref().map(|it| it.revision));
        let pinned = shown.address.with(|address| address.revision);
        listed.or(pinned).or(newest.get())
    });

    let newer = Memo::new(move |_| {
        newest
            .get()
            .zip(read_at.get())
            .map_or(0, |(new, old)| (new - old).max(0))
    });

    let pinned = Memo::new(move |_| shown.address.with(|address| address.revision.is_some()));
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
    let shown: KeysContext = expect_context();
    let text = move || format!("{} newer", format::signed(newer.get()));
    let refresh = move |_| shown.again.update(|again| *again += 1);
    let to_newest = move || {
        if pinned.get() {
            let href = shown.address.with(|address| address.newest().href());
            view! { <a href=href class="button">"To the newest"</a> }.into_any()
        } else {
            view! { <button on:click=refresh>"Refresh"</button> }.into_any()
        }
    };

    view! {
        <span class="quiet">{text}</span>
        {to_newest}
    }
}
