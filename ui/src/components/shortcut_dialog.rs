//! List of keyboard shortcuts in a modal dialog of the browser, which keeps the focus and closes on Esc.

use leptos::html::Dialog;
use leptos::prelude::*;

use crate::components::{Icon, IconName};
use crate::page_list::PAGES;

#[component]
pub(crate) fn ShortcutDialog(open: RwSignal<bool>) -> impl IntoView {
    let dialog = NodeRef::<Dialog>::new();
    Effect::new(move || {
        let Some(dialog) = dialog.get() else { return };
        if open.get() && !dialog.open() {
            // Fails only for a dialog outside of the document.
            let _ = dialog.show_modal();
        }
    });

    let close = move |_| {
        if let Some(dialog) = dialog.get_untracked() {
            dialog.close();
        }
    };

    // Esc triggers `cancel` at once, but `close` only later, when the next key may have been pressed already.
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

/// List of shortcuts.
#[component]
pub(crate) fn Shortcuts() -> impl IntoView {
    let line = |first: &'static str, key: &'static str, meaning: String| {
        let first = (!first.is_empty()).then(|| view! { <kbd>{first}</kbd> });
        view! { <div><dt>{first}<kbd>{key}</kbd></dt><dd>{meaning}</dd></div> }.into_any()
    };
    let pages = PAGES.iter();
    let pages = pages.map(|page| line("g", page.key, format!("Go to {}", page.name)));

    view! {
        <dl class="shortcuts">
            {line("Ctrl", "k", "Find a page, a task or a key".to_owned())}
            {line("", "/", "Jump to the prefix box".to_owned())}
            {pages.collect_view()}
            {line("", "?", "Show this list".to_owned())}
            {line("", "Esc", "Close what is open, or leave a field".to_owned())}
        </dl>
    }
}
