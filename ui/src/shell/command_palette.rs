//! Command palette for jumping to a page, an action or a key prefix.

use kvorum_ui_logic::shell::commands;
use leptos::ev::{Event, KeyboardEvent, SubmitEvent};
use leptos::html::{Dialog, Input};
use leptos::prelude::*;
use leptos_router::hooks::use_navigate;

use crate::auth::use_auth;

#[component]
pub(crate) fn CommandPalette(open: RwSignal<bool>) -> impl IntoView {
    let dialog = NodeRef::<Dialog>::new();
    let input = NodeRef::<Input>::new();
    let text = RwSignal::new(String::new());
    let selected = RwSignal::new(0);
    let rights = use_auth().rights();
    let found = Memo::new(move |_| text.with(|text| commands::find(text, rights.get())));
    Effect::new(move || {
        let Some(dialog) = dialog.get() else { return };
        if open.get() && !dialog.open() {
            text.set(String::new());
            selected.set(0);
            // Fails only if the dialog is not in the DOM.
            let _ = dialog.show_modal();
            if let Some(input) = input.get_untracked() {
                let _ = input.focus();
            }
        } else if !open.get() && dialog.open() {
            dialog.close();
        }
    });

    let navigate = StoredValue::new_local(use_navigate());
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        let href = found.with_untracked(|found| {
            let (_, href) = found.get(selected.get_untracked())?;
            Some(href.clone())
        });
        if let Some(href) = href {
            open.set(false);
            navigate.with_value(|navigate| navigate(&href, Default::default()));
        }
    };

    let move_selection = move |event: KeyboardEvent| {
        move_selection(&event, selected, found.with_untracked(Vec::len));
    };
    let choice = move |(index, (name, href)): (usize, (String, String))| {
        let is_selected = move || (selected.get() == index).then_some("true");
        view! { <li><a href=href aria-current=is_selected on:click=move |_| open.set(false)>{name}</a></li> }
    };

    let on_input = move |event: Event| {
        text.set(event_target_value(&event));
        selected.set(0);
    };

    view! {
        <dialog
            class="help palette"
            node_ref=dialog
            aria-label="Command palette"
            on:cancel=move |_: Event| open.set(false)
            on:close=move |_| open.set(false)
        >
            <form on:submit=submit>
                <input
                    node_ref=input
                    aria-label="Search pages, actions and keys"
                    placeholder="Search pages, actions and keys"
                    autocomplete="off"
                    spellcheck="false"
                    prop:value=text
                    on:input=on_input
                    on:keydown=move_selection
                />
            </form>
            <ul>{move || found.get().into_iter().enumerate().map(choice).collect_view()}</ul>
        </dialog>
    }
    .into_any()
}

/// Moves the selection with the arrow keys.
fn move_selection(event: &KeyboardEvent, selected: RwSignal<usize>, choices: usize) {
    let last = choices.saturating_sub(1);
    match event.key().as_str() {
        "ArrowDown" => selected.update(|selected| *selected = (*selected + 1).min(last)),
        "ArrowUp" => selected.update(|selected| *selected = selected.saturating_sub(1)),
        _ => return,
    }
    event.prevent_default();
}
