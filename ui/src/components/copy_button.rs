//! Copy-to-clipboard button.

use std::time::Duration;

use kvorum_ui_logic::icons::IconName;
use leptos::prelude::*;
use wasm_bindgen_futures::JsFuture;

use crate::components::Icon;

const FEEDBACK_DURATION: Duration = Duration::from_millis(1500);

/// Copies `text` to the clipboard. The button's label is "Copy `subject`".
#[component]
pub(crate) fn CopyButton(
    #[prop(into)] text: Signal<String>,
    subject: &'static str,
) -> impl IntoView {
    let copied = RwSignal::new(false);
    let copy = move |_| {
        let promise = window()
            .navigator()
            .clipboard()
            .write_text(&text.get_untracked());
        leptos::task::spawn_local(async move {
            // Fails without a secure context or permission. The user can still select the text.
            if JsFuture::from(promise).await.is_ok() {
                // No-op if the button has been unmounted.
                let set_copied = move |value| {
                    let _ = copied.try_set(value);
                };
                set_copied(true);
                set_timeout(move || set_copied(false), FEEDBACK_DURATION);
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
            format!("Copy {subject}")
        }
    };
    view! {
        <button class="copy" class:done=copied aria-label=label title=label on:click=copy>
            {move || view! { <Icon shape=shape()/> }}
        </button>
    }
}
