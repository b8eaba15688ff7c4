//! Byte strings in JSON: always as base64, and also as text if possible.

use serde::{Deserialize, Serialize};

use crate::base64;

/// Key or value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ByteString {
    /// Bytes in standard base64 with padding. Authoritative.
    #[cfg_attr(feature = "openapi", schema(format = Byte))]
    pub base64: String,
    /// Text form, if the bytes are valid UTF-8. For human readers; ignored when received.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
}

impl ByteString {
    /// Encodes `bytes`.
    #[must_use]
    pub fn new(bytes: &[u8]) -> Self {
        Self {
            base64: base64::encode(bytes),
            text: std::str::from_utf8(bytes).ok().map(str::to_owned),
        }
    }

    /// Returns the decoded bytes; empty if the base64 is invalid.
    #[must_use]
    pub fn bytes(&self) -> Vec<u8> {
        match &self.text {
            Some(text) => text.clone().into_bytes(),
            None => base64::decode(&self.base64).unwrap_or_default(),
        }
    }
}
