//! Digests by which an administrator confirms the exact content of something.

use bytes::Bytes;
use sha2::{Digest as _, Sha256};

/// Half of a SHA-256 resists the search for a second item with the same fingerprint.
pub(crate) const FINGERPRINT_BYTES: usize = 16;

/// Returns the fingerprint of an item. `kind` keeps items of different kinds apart.
pub(crate) fn fingerprint(kind: &str, fields: &[&[u8]]) -> Bytes {
    let mut digest = Sha256::new();
    for field in [kind.as_bytes()].iter().chain(fields) {
        digest.update((field.len() as u64).to_be_bytes());
        digest.update(field);
    }
    digest
        .finalize()
        .into_iter()
        .take(FINGERPRINT_BYTES)
        .collect()
}
