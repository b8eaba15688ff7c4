//! User preferences (theme, time zone and keyboard shortcuts), persisted in local storage.

use kvorum_ui_logic::settings::Theme;
use leptos::prelude::*;

/// Storage key of the theme. `assets/theme.js` reads it before the first paint.
const THEME: &str = "kvorum.theme";
const SHORTCUTS: &str = "kvorum.shortcuts";
const TIME_ZONE: &str = "kvorum.time-zone";

/// User preferences, provided as a context.
#[derive(Clone, Copy)]
pub(crate) struct Settings {
    pub(crate) theme: RwSignal<Theme>,
    pub(crate) shortcuts: RwSignal<bool>,
    /// Whether times are shown in UTC instead of the browser's time zone.
    pub(crate) is_utc: RwSignal<bool>,
}

impl Settings {
    /// Loads the preferences and saves changes.
    pub(crate) fn provide() {
        let settings = Self {
            theme: RwSignal::new(Theme::named(&load(THEME).unwrap_or_default())),
            shortcuts: RwSignal::new(load(SHORTCUTS).as_deref() != Some("off")),
            is_utc: RwSignal::new(load(TIME_ZONE).as_deref() == Some("utc")),
        };
        Effect::new(move || {
            let theme = settings.theme.get().name();
            save(THEME, theme);
            if let Some(root) = document().document_element() {
                // The attribute sets `color-scheme`.
                let _ = root.set_attribute("data-theme", theme);
            }
        });
        Effect::new(move || {
            let state = if settings.shortcuts.get() {
                "on"
            } else {
                "off"
            };
            save(SHORTCUTS, state);
        });
        Effect::new(move || {
            save(
                TIME_ZONE,
                if settings.is_utc.get() {
                    "utc"
                } else {
                    "local"
                },
            )
        });
        crate::time_zone::follow(settings.is_utc);
        provide_context(settings);
    }
}

pub(crate) fn settings() -> Settings {
    expect_context()
}

/// Returns a stored preference.
pub(crate) fn load(name: &str) -> Option<String> {
    window().local_storage().ok()??.get_item(name).ok()?
}

/// Saves a preference. If storage is unavailable, as in private browsing, it lasts only until the page is closed.
pub(crate) fn save(name: &str, value: &str) {
    if let Ok(Some(storage)) = window().local_storage() {
        let _ = storage.set_item(name, value);
    }
}
