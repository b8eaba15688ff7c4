//! Button that copies a text and confirms it.

use std::time::Duration;

use leptos::prelude::*;
use wasm_bindgen_futures::JsFuture;

use crate::components::{Icon, IconName};

const SAID_FOR: Duration = Duration::from_millis(1500);

/// Button that copies `text`; `what` completes the label "Copy …".
#[component]
pub(crate) fn CopyButton(#[prop(into)] text: Signal<String>, what: &'static str) -> impl IntoView {
    let copied = RwSignal::new(false);
    let copy = move |_| {
        let promise = window()
            .navigator()
            .clipboard()
            .write_text(&text.get_untracked());
        leptos::task::spawn_local(async move {
            // Rejected without a secure context or permission; the text can still be selected.
            if JsFuture::from(promise).await.is_ok() {
                // The button may no longer exist, and setting its signal has no effect then.
                let say = move |said| {
                    let _ = copied.try_set(said);
                };
                say(true);
                set_timeout(move || say(false), SAID_FOR);
            }
        });
    };

    let shape = move || {
        if copied.get() {
            IconName::Done
        } else {
            IconName::Copy
        }
    };

    let label = move || {
        if copied.get() {
            "Copied".to_owned()
        } else {
            format!("Copy {what}")
        }
    };
    view! {
        <button class="copy" class:done=copied aria-label=label title=label on:click=copy>
            {move || view! { <Icon shape=shape()/> }}
        </button>
    }
}
