//! Jumps in a listing of several pages: to a key by its name, and to any line.

use kvorum_console_api::{KeyListing, KeyOutline, base64, format};
use leptos::ev::SubmitEvent;
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;

use super::{KeysContext, requests};
use crate::api::PAGE_LINES;
use crate::async_value::use_async_value;
use crate::auth::use_auth;
use crate::keys_url::KeysUrl;
use crate::text::bytes;

#[component]
pub(super) fn Jumps(listing: Memo<KeyListing>) -> impl IntoView {
    let shown: KeysContext = expect_context();
    let has_pages = Memo::new(move |_| {
        let is_later = shown.address.with(|address| address.cursor.is_some());
        is_later || listing.with(|listing| listing.next_cursor.is_some())
    });
    view! {
        <Show when=move || has_pages.get()>
            <div class="jumps">
                <KeyField/>
                <LineSlider listing/>
            </div>
        </Show>
    }
    .into_any()
}

/// Field for the name of a key, from which the listing then begins.
#[component]
fn KeyField() -> impl IntoView {
    let shown: KeysContext = expect_context();
    let typed = RwSignal::new(String::new());
    let navigate = use_navigate();
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        let key = typed.get_untracked();
        let to = shown
            .address
            .with_untracked(|address| address.jump_to_key(key.as_bytes()));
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
                on:input=move |event| typed.set(event_target_value(&event))
            />
        </form>
    }
}

/// Slider over all lines.
#[component]
fn LineSlider(listing: Memo<KeyListing>) -> impl IntoView {
    let shown: KeysContext = expect_context();
    let question = Memo::new(move |_| KeysUrl {
        prefix: shown.address.with(|address| address.prefix.clone()),
        flat: shown.address.with(|address| address.flat),
        revision: Some(listing.with(|listing| listing.revision)),
        ..KeysUrl::default()
    });

    let auth = use_auth();
    let outline = use_async_value(question, shown.again, move |question| async move {
        auth.check_read(&question.prefix)?;
        requests::outline(&question).await
    });

    // Without an outline there is no slider, and the listing itself says what is wrong.
    let lines = Memo::new(move |_| outline.with(|it| it.value.as_ref().map(|it| it.lines)));

    // Line that the slider was moved to, until the listing shows it.
    let pointed = RwSignal::new(None::<u64>);
    Effect::new(move || {
        shown.address.track();
        pointed.set(None);
    });

    let place = move || {
        let exact = pointed.get().or(shown.address.with(KeysUrl::position));
        let cursor = shown.address.with(|address| address.cursor.clone());
        outline.with(|outline| Place::of(outline.value.as_ref()?, exact, cursor))
    };
    let navigate = StoredValue::new_local(use_navigate());
    let go = move |event| {
        let position = event_target_value(&event).parse().unwrap_or_default();
        let to = outline.with_untracked(|outline| {
            let outline = outline.value.as_ref()?;
            Some(
                shown
                    .address
                    .with_untracked(|it| it.jump_to_line(position, outline)),
            )
        });

        // The slider may be moved again at once.
        let options = NavigateOptions {
            replace: true,
            scroll: false,
            ..NavigateOptions::default()
        };
        if let Some(to) = to {
            navigate.with_value(|go| go(&to.href(), options));
        }
    };

    move || {
        let lines = lines.get()?;
        let said = move || place().map(|place| place.sentence());
        let line = move || place().map_or(0, |place| place.line);
        let slider = view! {
            <div class="slider">
                <input
                    type="range"
                    aria-label="Go to line"
                    min="0"
                    max=lines.saturating_sub(1)
                    step=PAGE_LINES
                    prop:value=move || line().to_string()
                    aria-valuetext=said
                    on:input=move |event| pointed.set(event_target_value(&event).parse().ok())
                    on:change=go
                />
                <span class="quiet">{said}</span>
            </div>
        };
        Some(slider.into_any())
    }
}

/// Place in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Place {
    /// Number of lines before it.
    line: u64,
    /// False after a jump to a key: then `line` is that of the mark before it.
    is_exact: bool,
    lines: u64,
    /// Entry at the mark before the place.
    near: Vec<u8>,
}

impl Place {
    /// Returns the place of a known line, or of the key in a cursor.
    fn of(outline: &KeyOutline, line: Option<u64>, cursor: Option<String>) -> Option<Self> {
        let distance = outline.distance.max(1);
        let key = cursor.and_then(|cursor| base64::decode(&cursor));
        let before = |mark: &String| base64::decode(mark) <= key;
        let mark = match line {
            Some(line) => usize::try_from(line / distance).ok()?,
            None => outline.marks.partition_point(before).saturating_sub(1),
        };
        Some(Self {
            line: line.unwrap_or(mark as u64 * distance),
            is_exact: line.is_some(),
            lines: outline.lines,
            near: base64::decode(outline.marks.get(mark)?)?,
        })
    }

    fn sentence(&self) -> String {
        let line = format::count(self.line + 1);
        let lines = format::count(self.lines);
        let near = bytes::escaped(&self.near);
        if self.is_exact {
            format!("Line {line} of {lines}, near {near}")
        } else {
            format!("After line {line} of {lines}, near {near}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_place_of_a_key_is_that_of_the_mark_before_it() {
        let mark = |key: &str| base64::encode_url(key.as_bytes());
        let outline = KeyOutline {
            lines: 2500,
            marks: ["b", "d", "f"].map(mark).to_vec(),
            distance: 1000,
            ..KeyOutline::default()
        };
        let place = |line, cursor: &str| Place::of(&outline, line, Some(mark(cursor)));
        let said = |line, cursor| place(line, cursor).map(|place| place.sentence());

        for (line, cursor, sentence) in [
            (Some(1200), "x", "Line 1,201 of 2,500, near d"),
            (None, "e", "After line 1,001 of 2,500, near d"),
            (None, "d", "After line 1,001 of 2,500, near d"),
            (None, "a", "After line 1 of 2,500, near b"),
            (None, "z", "After line 2,001 of 2,500, near f"),
        ] {
            assert_eq!(said(line, cursor).as_deref(), Some(sentence));
        }

        assert_eq!(place(Some(9000), "a"), None);
    }
}
