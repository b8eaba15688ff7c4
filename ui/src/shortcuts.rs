//! Keyboard shortcuts: `/`, `g` followed by a letter, `?`, Esc and Ctrl+K. Except for Ctrl+K, they are ignored in text
//! fields and when a modifier key is held.

use kvorum_ui_logic::charts::chart_span::keep_span;
use kvorum_ui_logic::shortcuts::{Keyboard, ShortcutAction};
use leptos::ev;
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::{use_location, use_navigate};
use wasm_bindgen::JsCast;
use web_sys::{Element, HtmlElement, HtmlInputElement, KeyboardEvent};

use crate::settings;

/// Element ID of the search field that `/` focuses.
pub(crate) const SEARCH_ID: &str = "prefix";

/// URL to navigate to on Esc. Set by pages that have an open panel.
#[derive(Clone, Copy)]
pub(crate) struct EscapeTarget(pub(crate) RwSignal<Option<String>>);

/// Handles key presses while the current component is mounted. `?` sets `help`, and Ctrl+K sets `palette`.
pub(crate) fn listen(help: RwSignal<bool>, palette: RwSignal<bool>, dismiss: EscapeTarget) {
    let keyboard = StoredValue::new(Keyboard::default());
    let navigate = StoredValue::new_local(use_navigate());
    let search = use_location().search;
    let enabled = settings::settings().shortcuts;
    let go =
        move |to: &str| navigate.with_value(|navigate| navigate(to, NavigateOptions::default()));
    let handle = window_event_listener(ev::keydown, move |event| {
        if (event.ctrl_key() || event.meta_key()) && event.key() == "k" && !is_dialog_open() {
            event.prevent_default();
            palette.set(true);
            return;
        }
        if is_typing(&event) {
            leave_field(&event);
            return;
        }

        let modified = event.ctrl_key() || event.alt_key() || event.meta_key();
        if modified || help.get_untracked() || is_dialog_open() || !enabled.get_untracked() {
            return;
        }
        let Some(action) = keyboard.try_update_value(|keyboard| keyboard.press(&event.key()))
        else {
            return;
        };

        match action {
            ShortcutAction::NextRow
                if focus_row(&event, Element::next_element_sibling).is_some() => {}
            ShortcutAction::PreviousRow
                if focus_row(&event, Element::previous_element_sibling).is_some() => {}
            ShortcutAction::None | ShortcutAction::NextRow | ShortcutAction::PreviousRow => return,
            ShortcutAction::Go(to) => go(&search.with_untracked(|search| keep_span(to, search))),
            ShortcutAction::Help => help.set(true),
            ShortcutAction::Search if focus_search() => {}
            ShortcutAction::Search => go("/keys?focus=prefix"),
            ShortcutAction::Dismiss => match dismiss.0.get_untracked() {
                Some(to) => {
                    let options = NavigateOptions {
                        scroll: false,
                        ..NavigateOptions::default()
                    };
                    navigate.with_value(|navigate| navigate(&to, options));
                }
                None => return,
            },
        }

        event.prevent_default();
    });
    on_cleanup(move || handle.remove());
}

/// Focuses the search field, if the page has one.
pub(crate) fn focus_search() -> bool {
    let found = document().get_element_by_id(SEARCH_ID);
    let Some(input) = found.and_then(|found| found.dyn_into::<HtmlInputElement>().ok()) else {
        return false;
    };
    input.select();
    input.focus().is_ok()
}

/// Returns `true` while a dialog or a menu is open, which then handles the keyboard.
fn is_dialog_open() -> bool {
    let open = document().query_selector("dialog[open], :popover-open");
    open.is_ok_and(|found| found.is_some())
}

fn target(event: &KeyboardEvent) -> Option<HtmlElement> {
    event.target()?.dyn_into().ok()
}

fn is_typing(event: &KeyboardEvent) -> bool {
    target(event).is_some_and(|target| {
        matches!(target.tag_name().as_str(), "INPUT" | "TEXTAREA" | "SELECT")
            || target.is_content_editable()
    })
}

/// Removes the focus from a text field on Esc.
fn leave_field(event: &KeyboardEvent) {
    if event.key() == "Escape"
        && let Some(target) = target(event)
    {
        let _ = target.blur();
    }
}

/// Moves the focus to a neighboring row of a listing, or from the page itself to its first key.
fn focus_row(event: &KeyboardEvent, neighbor: fn(&Element) -> Option<Element>) -> Option<()> {
    let focused = target(event)?;
    let row = match focused.closest(".listing tbody tr").ok()? {
        Some(row) => neighbor(&row)?,
        None if focused.matches("body, main, h1, nav a").ok()? => document()
            .query_selector(".keys .listing tbody tr")
            .ok()??,
        None => return None,
    };

    let link: HtmlElement = row.query_selector("a").ok()??.dyn_into().ok()?;
    link.focus().ok()
}
