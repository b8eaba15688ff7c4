//! Unsaved edit of a key. It stays in the browser's tab until its account signs out, so that a reload or an expired
//! login loses nothing.

use kvorum_console_api::{KeyDetail, base64};
use serde::{Deserialize, Serialize};

use super::difference::version;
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
    fn from(view: Option<KeyDetail>) -> Self {
        view.map_or_else(Self::default, |view| Self {
            value: view.value.bytes(),
            revision: view.row.mod_revision,
        })
    }
}

/// Unsaved edit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Draft {
    /// Name of a new key.
    pub(super) new_key: String,
    /// Content of the text field.
    pub(super) text: String,
    pub(super) notation: Notation,
    pub(super) base: BaseVersion,
    /// The edit was begun earlier.
    #[serde(skip)]
    pub(super) is_kept: bool,
}

impl Draft {
    /// Returns the edit that the address asks for: an unsaved one, or a new one from the shown version.
    ///
    /// # Errors
    /// Returns an error if the key cannot be read, or is too large for a text field.
    pub(super) async fn open(address: &KeysUrl) -> Result<Self, ApiError> {
        if let Some(kept) = Self::load(address) {
            return Ok(Self {
                is_kept: true,
                ..kept
            });
        }
        let Some(key) = &address.key else {
            return Ok(Self {
                new_key: String::from_utf8(address.prefix.clone()).unwrap_or_default(),
                ..Self::default()
            });
        };

        let base = BaseVersion::from(version(key, None).await?);
        let start = match address.at {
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

    fn load(address: &KeysUrl) -> Option<Self> {
        serde_json::from_str(&tab_storage::load(&slot(address))?).ok()
    }

    /// Stores the edit. Without storage, as in private mode, it lives as long as the page.
    pub(super) fn keep(&self, address: &KeysUrl) {
        if let Ok(text) = serde_json::to_string(self) {
            tab_storage::keep(&slot(address), &text);
        }
    }
}

/// Deletes the unsaved edit of this address.
pub(super) fn discard(address: &KeysUrl) {
    tab_storage::remove(&slot(address));
}

/// Returns the name under which an edit is stored.
fn slot(address: &KeysUrl) -> String {
    let key = base64::encode_url(address.key.as_deref().unwrap_or_default());
    format!("{key}.{}", address.at.unwrap_or_default())
}
