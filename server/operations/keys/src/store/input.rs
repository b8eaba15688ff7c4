//! Validation of the keys and values in requests.

use kvorum_admin_api::{ByteString, base64};
use kvorum_member::AdminError;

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

/// Rejects a revision below 1 in the field `name` of a request.
/// Rejects a number that cannot be a revision of the store. `name` is that of the parameter or field.
pub fn positive_revision(name: &str, revision: i64) -> Result<i64, AdminError> {
    if revision >= 1 {
        Ok(revision)
    } else {
        Err(AdminError::invalid(format!(
            "invalid {name} {revision}: must be a positive number"
        )))
    }
}
