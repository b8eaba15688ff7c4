//! Modal dialog that lists the keyboard shortcuts.

use kvorum_ui_logic::icons::IconName;
use kvorum_ui_logic::page_list;
use leptos::html::Dialog;
use leptos::prelude::*;

use crate::auth::use_auth;
use crate::components::Icon;
use crate::settings::settings;

#[component]
pub(crate) fn ShortcutDialog(open: RwSignal<bool>) -> impl IntoView {
    let dialog = NodeRef::<Dialog>::new();
    Effect::new(move || {
        let Some(dialog) = dialog.get() else { return };
        if open.get() && !dialog.open() {
            // Fails only if the dialog is not in the DOM.
            let _ = dialog.show_modal();
        }
    });

    let close = move |_| {
        if let Some(dialog) = dialog.get_untracked() {
            dialog.close();
        }
    };

    // Handle `cancel` as well: Esc fires it immediately, while `close` can arrive after the next key press.
    view! {
        <dialog
            class="help"
            node_ref=dialog
            aria-labelledby="help-title"
            on:cancel=move |_: leptos::ev::Event| open.set(false)
            on:close=move |_| open.set(false)
        >
            <header>
                <h2 id="help-title">"Keyboard shortcuts"</h2>
                <button class="ghost square" aria-label="Close" on:click=close>
                    <Icon shape=IconName::Close/>
                </button>
            </header>
            <Shortcuts/>
        </dialog>
    }
}

#[component]
fn Shortcuts() -> impl IntoView {
    let line = |first: &'static str, key: &'static str, description: String| {
        let first = (!first.is_empty()).then(|| view! { <kbd>{first}</kbd> });
        view! { <div><dt>{first}<kbd>{key}</kbd></dt><dd>{description}</dd></div> }.into_any()
    };
    let rights = use_auth().rights().get_untracked();
    let pages = page_list::menu()
        .filter(|(page, ..)| page.is_open_to(rights))
        .map(|(_, label, _, key)| line("g", key, format!("Go to {label}")));
    let enabled = settings().shortcuts;

    view! {
        <dl class="shortcuts">
            {line("Ctrl", "k", "Open command palette".to_owned())}
            {line("", "/", "Focus search field".to_owned())}
            {line("↑", "↓", "Move through the keys".to_owned())}
            {pages.collect_view()}
            {line("", "?", "Show keyboard shortcuts".to_owned())}
            {line("", "Esc", "Close panel or leave field".to_owned())}
        </dl>
        <label class="option">
            <input type="checkbox" prop:checked=enabled on:change=move |event| enabled.set(event_target_checked(&event))/>
            "Enable shortcuts"
        </label>
    }
}
