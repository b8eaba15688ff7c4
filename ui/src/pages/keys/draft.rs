//! Unsaved edit of a key. It is kept until the user saves or discards it, or signs out, so that it survives leaving the
//! editor, a reload or a session expiry. The draft of a revealed value is kept only in memory, which a reload clears.

use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::keys_url::KeysUrl;
use kvorum_ui_logic::pages::keys::changes::parent;
use kvorum_ui_logic::pages::keys::editor::lease_choice::LeaseChoice;
use kvorum_ui_logic::pages::keys::editor::version::Version;
use kvorum_ui_logic::text::bytes;
use kvorum_ui_logic::text::value_text::Notation;
use leptos::prelude::*;
use serde::{Deserialize, Serialize};

use super::KeysContext;
use super::version_diff::version;
use crate::tab_storage::{self, EDIT_PREFIX};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Draft {
    /// Name of a new key.
    pub(super) new_key: String,
    #[serde(default)]
    pub(super) key_notation: Notation,
    /// Content of the text field.
    pub(super) text: String,
    pub(super) notation: Notation,
    /// Version that the edit replaces.
    pub(super) base: Version,
    /// Version from which the text was derived.
    pub(super) start: Version,
    pub(super) lease: LeaseChoice,
    /// Whether the draft was kept from an earlier visit of the editor.
    #[serde(skip)]
    pub(super) is_kept: bool,
}

impl Draft {
    /// Returns the saved draft for this URL, or starts a new one from the displayed version. Returns `None` if
    /// the value is masked and `reveal` is not set.
    ///
    /// # Errors
    /// Returns an error if the key cannot be read, or is too large for a text field.
    pub(super) async fn open(url: &KeysUrl, reveal: bool) -> Result<Option<Self>, ApiError> {
        if let Some(saved) = Self::load(url).filter(|saved| reveal || !saved.is_revealed()) {
            // Showing a masked value again is audited, like any read of it.
            if let Some(key) = url.key.as_ref().filter(|_| saved.is_revealed()) {
                version(key, None, true).await?;
            }
            return Ok(Some(Self {
                is_kept: true,
                ..saved
            }));
        }
        let Some(key) = &url.key else {
            let key_notation = Notation::text_or_hex(&url.prefix, true);
            return Ok(Some(Self {
                new_key: key_notation.write(&url.prefix),
                key_notation,
                ..Self::default()
            }));
        };

        let base = version(key, None, reveal).await?;
        let start = match url.at {
            Some(at) => version(key, Some(at), reveal).await?,
            None => base.clone(),
        };

        Ok(base.zip(start).map(|(base, start)| {
            let notation = Notation::for_editing(&start.value);
            Self {
                text: notation.write(&start.value),
                notation,
                base,
                start,
                ..Self::default()
            }
        }))
    }

    /// Returns `true` if the draft contains a masked value.
    pub(super) fn is_revealed(&self) -> bool {
        self.base.is_revealed || self.start.is_revealed
    }

    fn is_edited(&self, url: &KeysUrl) -> bool {
        let value = self.notation.read(&self.text, &self.start.value);
        let name = self.key_notation.read(&self.new_key, b"");
        let is_named = url.key.is_none() && name.as_ref() != Ok(&url.prefix);
        value.ok().as_ref() != Some(&self.start.value)
            || self.lease != LeaseChoice::Keep
            || is_named
    }

    fn load(url: &KeysUrl) -> Option<Self> {
        let name = storage_name(url);
        tab_storage::held(&name).or_else(|| serde_json::from_str(&tab_storage::load(&name)?).ok())
    }

    /// Keeps the draft in memory, which is fast enough for each keystroke.
    pub(super) fn hold(self, url: &KeysUrl) {
        tab_storage::hold(&storage_name(url), self);
    }

    /// Keeps the draft in memory and in session storage, or discards it if it changes nothing.
    pub(super) fn save(self, url: &KeysUrl) {
        // If the storage is full, it must not keep an earlier draft.
        discard(url);
        if !self.is_edited(url) {
            return;
        }

        if !self.is_revealed()
            && let Ok(text) = serde_json::to_string(&self)
        {
            tab_storage::save(&storage_name(url), &text);
        }
        self.hold(url);
    }
}

/// Deletes the saved draft for this URL.
pub(super) fn discard(url: &KeysUrl) {
    tab_storage::remove(&storage_name(url));
}

/// The name consists of the link that opens the draft, a space, and the link's text.
fn storage_name(url: &KeysUrl) -> String {
    let (prefix, label) = match &url.key {
        Some(key) => (parent(key), bytes::escaped(key)),
        None => (&url.prefix[..], bytes::escaped(&url.prefix) + " (new key)"),
    };
    let editor = KeysUrl {
        prefix: prefix.to_vec(),
        key: url.key.clone(),
        at: url.at,
        edit: true,
        ..KeysUrl::default()
    };
    format!("{EDIT_PREFIX}{} {label}", editor.href())
}

/// Links to the drafts while the editor is closed, so that no one takes an edit for saved.
#[component]
pub(super) fn UnsavedEdits() -> impl IntoView {
    let url = expect_context::<KeysContext>().url;
    let link = |name: &String| {
        let (href, label) = name.split_once(' ')?;
        Some(view! { " "<a class="key" href=href.to_owned()>{label.to_owned()}</a> })
    };

    move || {
        let edits = tab_storage::edits();
        (!url.with(|url| url.edit) && !edits.is_empty()).then(|| {
            view! { <p class="inline-notice" role="status"><span>"Unsaved edits:"{edits.iter().map(link).collect_view()}</span></p> }
        })
    }
}
