//! Unsaved edit of a key. It is kept in session storage until the user signs out, so that it survives a reload or a
//! session expiry.

use kvorum_console_api::{KeyDetail, base64};
use serde::{Deserialize, Serialize};

use super::version_diff::version;
use crate::api::ApiError;
use crate::keys_url::KeysUrl;
use crate::tab_storage;
use crate::text::value_text::Notation;

/// Version of the key that an edit replaces.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BaseVersion {
    pub(super) value: Vec<u8>,
    /// Modification revision; 0 if the key does not exist.
    pub(super) revision: i64,
}

impl From<Option<KeyDetail>> for BaseVersion {
    fn from(detail: Option<KeyDetail>) -> Self {
        detail.map_or_else(Self::default, |detail| Self {
            value: detail.value.bytes(),
            revision: detail.row.mod_revision,
        })
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Draft {
    /// Name of a new key.
    pub(super) new_key: String,
    /// Content of the text field.
    pub(super) text: String,
    pub(super) notation: Notation,
    pub(super) base: BaseVersion,
    /// Whether the draft was restored from session storage.
    #[serde(skip)]
    pub(super) is_kept: bool,
}

impl Draft {
    /// Returns the saved draft for this URL, or starts a new one from the displayed version.
    ///
    /// # Errors
    /// Returns an error if the key cannot be read, or is too large for a text field.
    pub(super) async fn open(url: &KeysUrl) -> Result<Self, ApiError> {
        if let Some(saved) = Self::load(url) {
            return Ok(Self {
                is_kept: true,
                ..saved
            });
        }
        let Some(key) = &url.key else {
            return Ok(Self {
                new_key: String::from_utf8(url.prefix.clone()).unwrap_or_default(),
                ..Self::default()
            });
        };

        let base = BaseVersion::from(version(key, None).await?);
        let start = match url.at {
            Some(at) => BaseVersion::from(version(key, Some(at)).await?).value,
            None => base.value.clone(),
        };
        let notation = Notation::of(&start);
        Ok(Self {
            text: notation.write(&start),
            notation,
            base,
            ..Self::default()
        })
    }

    fn load(url: &KeysUrl) -> Option<Self> {
        serde_json::from_str(&tab_storage::load(&storage_key(url))?).ok()
    }

    /// Saves the draft. If storage is unavailable, as in private browsing, it lasts only until the page is closed.
    pub(super) fn save(&self, url: &KeysUrl) {
        if let Ok(text) = serde_json::to_string(self) {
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
