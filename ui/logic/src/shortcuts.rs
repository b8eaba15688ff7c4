//! Maps key presses to shortcut actions.

use crate::page_list;

/// Action triggered by a key press.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShortcutAction {
    /// No action, or the first of two keys.
    None,
    Go(&'static str),
    Search,
    Help,
    Dismiss,
    NextRow,
    PreviousRow,
}

/// State machine for two-key shortcuts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Keyboard {
    /// Whether the previous key was `g`.
    awaiting_page_key: bool,
}

impl Keyboard {
    /// Handles a key press outside of text fields.
    pub fn press(&mut self, key: &str) -> ShortcutAction {
        if std::mem::take(&mut self.awaiting_page_key) {
            let page = page_list::menu().find(|(.., letter)| *letter == key);
            return page.map_or(ShortcutAction::None, |(page, ..)| {
                ShortcutAction::Go(page.path)
            });
        }

        self.awaiting_page_key = key == "g";
        match key {
            "/" => ShortcutAction::Search,
            "?" => ShortcutAction::Help,
            "ArrowDown" => ShortcutAction::NextRow,
            "ArrowUp" => ShortcutAction::PreviousRow,
            "Escape" => ShortcutAction::Dismiss,
            _ => ShortcutAction::None,
        }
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
    fn g_and_letter_navigates() {
        assert_eq!(
            pressed(&["g", "k"]),
            [ShortcutAction::None, ShortcutAction::Go("/keys")]
        );
        assert_eq!(pressed(&["g", "o"])[1], ShortcutAction::Go("/"));
    }

    #[test]
    fn g_applies_to_next_key_only() {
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
    fn single_keys_trigger_immediately() {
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
