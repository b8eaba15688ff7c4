//! One page of the key listing: folders, keys and pagination.

use std::sync::Arc;

use kvorum_admin_api::KeyListing;
use kvorum_ui_logic::keys_url::KeysUrl;
use kvorum_ui_logic::pages::keys::listing::{describe_position, parent_of};
use leptos::prelude::*;

use super::KeysContext;
use super::follow::LivePin;
use super::jump_controls::JumpControls;
use super::rows::KeyTable;

#[component]
pub(super) fn Listing() -> impl IntoView {
    let context: KeysContext = expect_context();
    let listing = Memo::new(move |_| {
        context
            .listing
            .get()
            .map(Arc::unwrap_or_clone)
            .unwrap_or_default()
    });
    let is_outdated = context.listing.status.is_outdated;
    let folders = Memo::new(move |_| listing.with(|listing| listing.folders.clone()));
    let keys = Memo::new(move |_| listing.with(|listing| listing.keys.clone()));
    let parent = Memo::new(move |_| {
        listing.with(|listing| parent_of(&context.url.get(), &listing.prefix.bytes()))
    });

    view! {
        <div class="card listing" class:stale=is_outdated aria-busy=move || is_outdated.get().to_string()>
            <KeyTable folders keys parent/>
            <Footer listing/>
        </div>
    }
}

#[component]
fn Footer(listing: Memo<KeyListing>) -> impl IntoView {
    let context: KeysContext = expect_context();
    let lines = move || listing.with(|listing| (listing.folders.len() + listing.keys.len()) as u64);
    let count = move || {
        let position = context.url.with(KeysUrl::position);
        listing.with(|listing| describe_position(listing, position))
    };
    let first = move || {
        let later = context.url.with(|url| url.cursor.is_some());
        let href = context.url.with(|url| url.first_page().href());
        later.then(|| view! { <a href=href class="button">"First page"</a> })
    };

    let next_href = Memo::new(move |_| {
        let cursor = listing.with(|listing| listing.next_cursor.clone())?;
        Some(
            context
                .url
                .with(|url| url.next_page(&cursor, lines()).href()),
        )
    });
    let next = move || {
        next_href
            .get()
            .map(|href| view! { <a href=href class="button">"Next page"</a> })
    };

    let is_following = Signal::derive(move || context.url.with(KeysUrl::is_live));
    let loaded = Signal::derive(move || listing.with(|listing| listing.revision));
    // A backup has no counts or outlines of whole folders.
    let is_store = Memo::new(move |_| context.url.with(|url| url.backup.is_none()));

    view! {
        <footer>
            <span class="muted">{move || is_store.get().then(count)}</span>
            <span class="spacer"></span>
            <LivePin is_following freshness=context.freshness loaded/>
            {first}
            {next}
            <Show when=move || is_store.get()><JumpControls listing/></Show>
        </footer>
    }
}
