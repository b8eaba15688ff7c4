//! Unsaved edit of a key. It is kept in session storage until the user signs out, so that it survives a reload or a
//! session expiry. The draft of a revealed value is never stored.

use kvorum_admin_api::base64;
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::keys_url::KeysUrl;
use kvorum_ui_logic::text::value_text::Notation;
use serde::{Deserialize, Serialize};

use super::lease_field::LeaseChoice;
use super::version_diff::{Version, version};
use crate::tab_storage;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Draft {
    /// Name of a new key.
    pub(super) new_key: String,
    /// Content of the text field.
    pub(super) text: String,
    pub(super) notation: Notation,
    /// Version that the edit replaces.
    pub(super) base: Version,
    /// Version from which the text was derived.
    pub(super) start: Version,
    pub(super) lease: LeaseChoice,
    /// Whether the draft was restored from session storage.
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
        if !reveal && let Some(saved) = Self::load(url) {
            return Ok(Some(Self {
                is_kept: true,
                ..saved
            }));
        }
        let Some(key) = &url.key else {
            return Ok(Some(Self {
                new_key: String::from_utf8(url.prefix.clone()).unwrap_or_default(),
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

    fn load(url: &KeysUrl) -> Option<Self> {
        serde_json::from_str(&tab_storage::load(&storage_key(url))?).ok()
    }

    /// Saves the draft. If storage is unavailable, as in private browsing, it lasts only until the page is closed.
    pub(super) fn save(&self, url: &KeysUrl) {
        if !self.is_revealed()
            && let Ok(text) = serde_json::to_string(self)
        {
            tab_storage::save(&storage_key(url), &text);
        }
    }
}

/// Deletes the saved draft for this URL.
pub(super) fn discard(url: &KeysUrl) {
    tab_storage::remove(&storage_key(url));
}

fn storage_key(url: &KeysUrl) -> String {
    let key = base64::encode_url(url.key.as_deref().unwrap_or_default());
    format!("{key}.{}", url.at.unwrap_or_default())
}
