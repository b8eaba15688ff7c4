//! Base64 as the console uses it: the standard alphabet in bodies, and the URL-safe alphabet in URLs.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE_NO_PAD};

/// Encodes with the standard alphabet and padding.
#[must_use]
pub fn encode(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Encodes with the URL-safe alphabet, without padding. The result needs no escaping in a query.
#[must_use]
pub fn encode_url(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

/// Decodes either alphabet, with or without padding. Returns `None` for invalid text.
#[must_use]
pub fn decode(text: &str) -> Option<Vec<u8>> {
    let unpadded = text.trim_end_matches('=');
    let standard = STANDARD_NO_PAD.decode(unpadded);
    standard.or_else(|_| URL_SAFE_NO_PAD.decode(unpadded)).ok()
}
