//! Validation of the keys and values in requests.

use kvorum_admin_api::{ByteString, base64};

use crate::error::AdminError;

/// Decodes the field `name` of a request. Only its base64 is authoritative.
pub fn decode_bytes(name: &str, encoded: &ByteString) -> Result<Vec<u8>, AdminError> {
    base64::decode(&encoded.base64)
        .ok_or_else(|| AdminError::invalid(format!("{name}.base64 is not base64")))
}

/// Rejects the empty key.
pub fn not_empty(key: Vec<u8>) -> Result<Vec<u8>, AdminError> {
    if key.is_empty() {
        Err(AdminError::unprocessable(
            "key is empty; a key must have at least one byte",
        ))
    } else {
        Ok(key)
    }
}
