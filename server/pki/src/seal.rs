//! Encryption of secrets that are stored in the replicated state. The key is not part of that state.
//!
//! A sealed secret is a version byte, a random nonce of 12 bytes, and the ciphertext with its tag (ChaCha20-Poly1305).

use std::fmt;

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use zeroize::Zeroizing;

use crate::PkiError;

const VERSION: u8 = 1;

/// Encryption key of a cluster's secrets. Erased from memory on drop.
#[derive(Clone)]
pub struct SealKey(Zeroizing<[u8; 32]>);

impl SealKey {
    /// Generates a key.
    pub fn generate() -> Result<Self, PkiError> {
        let mut key = Zeroizing::new([0; 32]);
        getrandom::fill(&mut *key).map_err(PkiError::Random)?;
        Ok(Self(key))
    }

    /// Creates a key from the bytes returned by [`SealKey::as_bytes`].
    #[must_use]
    pub fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(Zeroizing::new(bytes))
    }

    /// Returns the key bytes, to be sent to a joining member.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Encodes the key for its file: hexadecimal digits and a line break.
    #[must_use]
    pub fn to_text(&self) -> Zeroizing<String> {
        let mut text = Zeroizing::new(String::with_capacity(80));
        HEXLOWER.encode_append(&*self.0, &mut text);
        text.push('\n');
        text
    }

    /// Parses the content of a key file. The error does not contain the text.
    pub fn from_text(text: &[u8]) -> Result<Self, PkiError> {
        let bytes = HEXLOWER_PERMISSIVE.decode(text.trim_ascii());
        let bytes = Zeroizing::new(bytes.unwrap_or_default());
        let key = <[u8; 32]>::try_from(&bytes[..]).map(Self::from_bytes);
        key.map_err(|_| {
            PkiError::Key(
                "a seal key must be 64 hex digits on one line: restore pki/seal.key".to_owned(),
            )
        })
    }

    fn cipher(&self) -> LessSafeKey {
        let key = UnboundKey::new(&CHACHA20_POLY1305, &*self.0);
        LessSafeKey::new(key.expect("the key has 32 bytes"))
    }
}

impl fmt::Debug for SealKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SealKey(…)")
    }
}

/// Encrypts a secret. [`open`] requires the same `purpose`, so that one secret cannot be substituted for another.
pub fn seal(key: &SealKey, plain: &[u8], purpose: &[u8]) -> Result<Vec<u8>, PkiError> {
    let mut nonce = [0; NONCE_LEN];
    getrandom::fill(&mut nonce).map_err(PkiError::Random)?;

    // Encrypted in place, so that no copy is left.
    let mut text = Zeroizing::new(plain.to_vec());
    let unique_nonce = Nonce::assume_unique_for_key(nonce);
    let purpose = Aad::from(purpose);
    let tag = key
        .cipher()
        .seal_in_place_separate_tag(unique_nonce, purpose, &mut text);
    let tag = tag.map_err(|_| PkiError::Key("too long to be sealed".to_owned()))?;
    Ok([&[VERSION][..], &nonce, &text, tag.as_ref()].concat())
}

/// Decrypts a secret. Returns `None` if the data is corrupt, or was encrypted with another key or for another purpose.
#[must_use]
pub fn open(key: &SealKey, sealed: &[u8], purpose: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let (nonce, text) = sealed
        .strip_prefix(&[VERSION])?
        .split_at_checked(NONCE_LEN)?;
    let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
    let mut text = Zeroizing::new(text.to_vec());
    let opened = key
        .cipher()
        .open_in_place(nonce, Aad::from(purpose), &mut text);
    let length = opened.ok()?.len();
    text.truncate(length);
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_requires_same_key_and_purpose() {
        let key = SealKey::generate().expect("random");
        for length in [0, 1, 138, 4096] {
            let plain = vec![7; length];
            let sealed = seal(&key, &plain, b"root").expect("sealed");
            assert_eq!(
                open(&key, &sealed, b"root").expect("opened").as_slice(),
                plain
            );
            assert_eq!(open(&key, &sealed, b"issuing"), None);
            let other = SealKey::generate().expect("random");
            assert_eq!(open(&other, &sealed, b"root"), None);
        }
    }

    #[test]
    fn detects_bit_flips_and_truncation() {
        let key = SealKey::from_bytes([9; 32]);
        let sealed = seal(&key, b"secret", b"").expect("sealed");
        assert_ne!(
            sealed,
            seal(&key, b"secret", b"").expect("sealed"),
            "nonces must differ"
        );

        for bit in 0..sealed.len() * 8 {
            let mut changed = sealed.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(open(&key, &changed, b""), None, "changed");
        }

        for length in 0..sealed.len() {
            assert_eq!(open(&key, &sealed[..length], b""), None, "truncated");
        }
    }

    #[test]
    fn key_round_trips_and_is_redacted() {
        let key = SealKey::generate().expect("random");
        let text = key.to_text();
        assert_eq!(
            SealKey::from_text(text.as_bytes())
                .expect("valid key")
                .as_bytes(),
            key.as_bytes()
        );
        assert_eq!(format!("{key:?}"), "SealKey(…)");

        for invalid in ["", "zz", &text[2..], &format!("{}00", text.trim())] {
            let error = SealKey::from_text(invalid.as_bytes())
                .expect_err("no key")
                .to_string();
            assert!(invalid.is_empty() || !error.contains(invalid.trim()));
        }
    }
}
