//! Keyboard shortcuts: `/`, `g` followed by a letter, `?`, Esc. Inactive in text fields and with modifier keys, apart
//! from Ctrl K.

use leptos::ev;
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::{use_location, use_navigate};
use wasm_bindgen::JsCast;
use web_sys::{HtmlElement, HtmlInputElement, KeyboardEvent};

use crate::charts::chart_span::keep_span;
use crate::page_list::PAGES;
use crate::settings;

/// Element id of the prefix field.
pub(crate) const SEARCH_ID: &str = "prefix";

/// Action of a key press.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ShortcutAction {
    /// No action, or the first of two keys.
    None,
    Go(&'static str),
    Search,
    Help,
    Dismiss,
}

/// State of a shortcut with two keys.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Keyboard {
    /// Set after `g`.
    going: bool,
}

impl Keyboard {
    /// Handles a key press outside of text fields.
    pub(crate) fn press(&mut self, key: &str) -> ShortcutAction {
        if std::mem::take(&mut self.going) {
            let page = PAGES.iter().find(|page| page.key == key);
            return page.map_or(ShortcutAction::None, |page| ShortcutAction::Go(page.path));
        }

        self.going = key == "g";
        match key {
            "/" => ShortcutAction::Search,
            "?" => ShortcutAction::Help,
            "Escape" => ShortcutAction::Dismiss,
            _ => ShortcutAction::None,
        }
    }
}

/// Address to open on Esc, set by pages with something to close.
#[derive(Clone, Copy)]
pub(crate) struct EscapeTarget(pub(crate) RwSignal<Option<String>>);

/// Handles key presses while the page exists; `?` sets `help`, and Ctrl K sets `palette`, also in text fields.
pub(crate) fn listen(help: RwSignal<bool>, palette: RwSignal<bool>, dismiss: EscapeTarget) {
    let keyboard = StoredValue::new(Keyboard::default());
    let navigate = StoredValue::new_local(use_navigate());
    let search = use_location().search;
    let enabled = settings::settings().shortcuts;
    let go =
        move |to: &str| navigate.with_value(|navigate| navigate(to, NavigateOptions::default()));
    let handle = window_event_listener(ev::keydown, move |event| {
        if (event.ctrl_key() || event.meta_key()) && event.key() == "k" && !asked() {
            event.prevent_default();
            palette.set(true);
            return;
        }
        if typing(&event) {
            leave_field(&event);
            return;
        }

        let modified = event.ctrl_key() || event.alt_key() || event.meta_key();
        if modified || help.get_untracked() || asked() || !enabled.get_untracked() {
            return;
        }
        let Some(action) = keyboard.try_update_value(|keyboard| keyboard.press(&event.key()))
        else {
            return;
        };

        match action {
            ShortcutAction::None => return,
            ShortcutAction::Go(to) => go(&search.with_untracked(|search| keep_span(to, search))),
            ShortcutAction::Help => help.set(true),
            ShortcutAction::Search if focus_search() => {}
            ShortcutAction::Search => go("/keys?focus=prefix"),
            ShortcutAction::Dismiss => match dismiss.0.get_untracked() {
                Some(to) => go(&to),
                None => return,
            },
        }

        event.prevent_default();
    });
    on_cleanup(move || handle.remove());
}

/// Focuses the prefix field, if the page has one.
pub(crate) fn focus_search() -> bool {
    let found = document().get_element_by_id(SEARCH_ID);
    let Some(input) = found.and_then(|found| found.dyn_into::<HtmlInputElement>().ok()) else {
        return false;
    };
    input.select();
    input.focus().is_ok()
}

/// Returns `true` while a dialog is open, which then handles the keyboard.
fn asked() -> bool {
    let open = document().query_selector("dialog[open]");
    open.is_ok_and(|found| found.is_some())
}

fn target(event: &KeyboardEvent) -> Option<HtmlElement> {
    event.target()?.dyn_into().ok()
}

fn typing(event: &KeyboardEvent) -> bool {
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

#[cfg(test)]
mod tests {
    use super::*;

    fn pressed(keys: &[&str]) -> Vec<ShortcutAction> {
        let mut keyboard = Keyboard::default();
        keys.iter().map(|key| keyboard.press(key)).collect()
    }

    #[test]
    fn g_and_a_letter_go_somewhere() {
        assert_eq!(
            pressed(&["g", "k"]),
            [ShortcutAction::None, ShortcutAction::Go("/keys")]
        );
        assert_eq!(pressed(&["g", "o"])[1], ShortcutAction::Go("/"));
    }

    #[test]
    fn g_counts_for_one_key_only() {
        assert_eq!(
            pressed(&["g", "x", "k"]),
            [
                ShortcutAction::None,
                ShortcutAction::None,
                ShortcutAction::None
            ]
        );
        assert_eq!(
            pressed(&["g", "?", "?"])[1..],
            [ShortcutAction::None, ShortcutAction::Help]
        );
    }

    #[test]
    fn single_keys_act_at_once() {
        assert_eq!(
            pressed(&["/", "?", "Escape", "k"]),
            [
                ShortcutAction::Search,
                ShortcutAction::Help,
                ShortcutAction::Dismiss,
                ShortcutAction::None
            ]
        );
    }
}
