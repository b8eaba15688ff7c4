//! Controls for jumping to a key or row in a paginated listing.

use kvorum_admin_api::KeyListing;
use kvorum_ui_logic::keys_url::KeysUrl;
use kvorum_ui_logic::pages::keys::jump_controls::Position;
use leptos::ev::SubmitEvent;
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;

use super::follow::follow_listing;
use super::{KeysContext, requests};
use crate::api::PAGE_SIZE;
use crate::loader::use_loader;

/// Shortest time between two outlines.
const OUTLINE_INTERVAL_MS: u64 = 10_000;

#[component]
pub(super) fn JumpControls(listing: Memo<KeyListing>) -> impl IntoView {
    let context: KeysContext = expect_context();
    let has_pages = Memo::new(move |_| {
        let is_later = context.url.with(|url| url.cursor.is_some());
        is_later || listing.with(|listing| listing.next_cursor.is_some())
    });
    view! {
        <Show when=move || has_pages.get()>
            <div class="jumps">
                <KeyField/>
                <RowSlider/>
            </div>
        </Show>
    }
    .into_any()
}

/// Input that moves the listing to a given key.
#[component]
fn KeyField() -> impl IntoView {
    let context: KeysContext = expect_context();
    let text = RwSignal::new(String::new());
    let navigate = use_navigate();
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        let key = text.get_untracked();
        let to = context
            .url
            .with_untracked(|url| url.jump_to_key(key.as_bytes()));
        navigate(&to.href(), NavigateOptions::default());
    };
    view! {
        <form class="prefix" on:submit=submit>
            <label for="jump-key">"Go to key"</label>
            <input
                id="jump-key"
                type="text"
                autocomplete="off"
                autocapitalize="none"
                spellcheck="false"
                on:input=move |event| text.set(event_target_value(&event))
            />
        </form>
    }
}

/// Slider that moves the listing to any row. Its outline reads every name, so it follows the store slowly.
#[component]
fn RowSlider() -> impl IntoView {
    let context: KeysContext = expect_context();
    let params = Memo::new(move |_| KeysUrl {
        prefix: context.url.with(|url| url.prefix.clone()),
        flat: context.url.with(|url| url.flat),
        revision: context.url.with(|url| url.revision),
        ..KeysUrl::default()
    });

    let outline = use_loader(
        move || params.get(),
        |params| async move { requests::outline(&params).await },
    );
    follow_listing(
        outline,
        params,
        |outline| outline.revision,
        OUTLINE_INTERVAL_MS,
    );

    // If the outline fails to load, hide the slider. The listing already reports the error.
    let lines = Memo::new(move |_| Some(outline.get()?.lines));

    // Slider position, until the listing has navigated there.
    let slider_row = RwSignal::new(None::<u64>);
    Effect::new(move || {
        context.url.track();
        slider_row.set(None);
    });

    let position = move || {
        let exact = slider_row.get().or(context.url.with(KeysUrl::position));
        let cursor = context.url.with(|url| url.cursor.clone());
        Position::of(&*outline.get()?, exact, cursor)
    };
    let navigate = StoredValue::new_local(use_navigate());
    let on_change = move |event| {
        let row = event_target_value(&event).parse().unwrap_or_default();
        let to = untrack(|| Some(context.url.read().jump_to_row(row, &*outline.get()?)));

        // Replace the history entry, because the slider is often moved several times in a row.
        let options = NavigateOptions {
            replace: true,
            scroll: false,
            ..NavigateOptions::default()
        };
        if let Some(to) = to {
            navigate.with_value(|navigate| navigate(&to.href(), options));
        }
    };

    let has_outline = Memo::new(move |_| lines.get().is_some());
    move || {
        has_outline.get().then_some(())?;
        let label = move || position().map(|position| position.describe());
        let row = move || position().map_or(0, |position| position.row);
        let slider = view! {
            <div class="slider">
                <input
                    type="range"
                    aria-label="Go to row"
                    min="0"
                    max=move || lines.get().unwrap_or_default().saturating_sub(1)
                    step=PAGE_SIZE
                    prop:value=move || row().to_string()
                    aria-valuetext=label
                    on:input=move |event| slider_row.set(event_target_value(&event).parse().ok())
                    on:change=on_change
                />
                <span class="muted">{label}</span>
            </div>
        };
        Some(slider.into_any())
    }
}
