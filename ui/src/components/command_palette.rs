//! Command palette: a dialog in which a few letters lead to a page, a task or a key.

use leptos::ev::{Event, KeyboardEvent, SubmitEvent};
use leptos::html::{Dialog, Input};
use leptos::prelude::*;
use leptos_router::hooks::use_navigate;

use crate::auth::use_auth;
use crate::keys_url::KeysUrl;
use crate::page_list::{self, PAGES, TASKS};

/// Maximum number of choices.
const CHOICES_MAX: usize = 9;

/// Returns the choices for a text, with their addresses. The last one opens the keys that begin with it.
fn choices(typed: &str, is_root: bool) -> Vec<(String, String)> {
    let typed = typed.trim();
    let lower = typed.to_ascii_lowercase();
    let pages = PAGES.iter();
    let pages = pages.filter(|page| is_root || !page.for_root);
    let pages = pages.map(|page| (page.name, page.path));
    let may_open = |href: &str| {
        let path = href.split('?').next().unwrap_or_default();
        is_root || page_list::find(path).is_none_or(|page| !page.for_root)
    };
    let known = pages.chain(TASKS.into_iter().filter(|(_, href)| may_open(href)));
    let fitting = known.filter(|(name, _)| name.to_ascii_lowercase().contains(&lower));
    let mut choices: Vec<_> = fitting
        .map(|(name, href)| (name.to_owned(), href.to_owned()))
        .take(CHOICES_MAX)
        .collect();
    if !typed.is_empty() {
        let keys = KeysUrl::default().under(typed.as_bytes());
        choices.push((format!("Keys that begin with {typed}"), keys.href()));
    }

    choices
}

#[component]
pub(crate) fn CommandPalette(open: RwSignal<bool>) -> impl IntoView {
    let dialog = NodeRef::<Dialog>::new();
    let input = NodeRef::<Input>::new();
    let typed = RwSignal::new(String::new());
    let chosen = RwSignal::new(0);
    let is_root = use_auth().is_root();
    let found = Memo::new(move |_| typed.with(|typed| choices(typed, is_root.get())));
    Effect::new(move || {
        let Some(dialog) = dialog.get() else { return };
        if open.get() && !dialog.open() {
            typed.set(String::new());
            chosen.set(0);
            // Fails only for a dialog outside of the document.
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
            let (_, href) = found.get(chosen.get_untracked())?;
            Some(href.clone())
        });
        if let Some(href) = href {
            open.set(false);
            navigate.with_value(|navigate| navigate(&href, Default::default()));
        }
    };

    let step = move |event: KeyboardEvent| {
        step(&event, chosen, found.with_untracked(Vec::len));
    };
    let choice = move |(index, (name, href)): (usize, (String, String))| {
        let is_chosen = move || (chosen.get() == index).then_some("true");
        view! { <li><a href=href aria-current=is_chosen on:click=move |_| open.set(false)>{name}</a></li> }
    };

    let type_text = move |event: Event| {
        typed.set(event_target_value(&event));
        chosen.set(0);
    };

    view! {
        <dialog
            class="help palette"
            node_ref=dialog
            aria-label="Find a page, a task or a key"
            on:cancel=move |_: Event| open.set(false)
            on:close=move |_| open.set(false)
        >
            <form on:submit=submit>
                <input
                    node_ref=input
                    aria-label="Page, task or key"
                    placeholder="Page, task or key"
                    autocomplete="off"
                    spellcheck="false"
                    prop:value=typed
                    on:input=type_text
                    on:keydown=step
                />
            </form>
            <ul>{move || found.get().into_iter().enumerate().map(choice).collect_view()}</ul>
        </dialog>
    }
    .into_any()
}

/// Moves the choice with the arrow keys.
fn step(event: &KeyboardEvent, chosen: RwSignal<usize>, choices: usize) {
    let last = choices.saturating_sub(1);
    match event.key().as_str() {
        "ArrowDown" => chosen.update(|chosen| *chosen = (*chosen + 1).min(last)),
        "ArrowUp" => chosen.update(|chosen| *chosen = chosen.saturating_sub(1)),
        _ => return,
    }
    event.prevent_default();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_letters_find_pages_tasks_and_keys() {
        let names = |typed: &str, may| {
            let found = choices(typed, may).into_iter();
            found.map(|(name, _)| name).collect::<Vec<_>>()
        };
        let found = names("MEMB", true);
        assert_eq!(
            found,
            ["Members", "Add a member", "Keys that begin with MEMB"]
        );
        assert!(names("users", true).contains(&"Users".to_owned()));
        assert!(!names("users", false).contains(&"Users".to_owned()));
        assert_eq!(names("", true).len(), CHOICES_MAX);
    }
}
