//! Encryption of secrets that are stored in the replicated state. That state has the key only in envelopes,
//! one for each member.
//!
//! A sealed secret is a version byte, a random nonce of 12 bytes, and the ciphertext with its tag (ChaCha20-Poly1305).

use std::fmt;

use aws_lc_rs::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hmac;
use zeroize::Zeroizing;

use crate::PkiError;
use crate::age_keys::{DecryptionKeys, PrivateKey, PublicKey, derive_bytes};

const VERSION: u8 = 1;

const KEY_BYTES: usize = 32;

/// Encryption key of a cluster's secrets, with all its earlier generations. Erased from memory on drop.
///
/// The newest generation seals, and all of them open. A new generation therefore needs no re-encryption: whoever held an
/// earlier one has already had what it sealed.
#[derive(Clone)]
pub struct ClusterKey(Zeroizing<Vec<u8>>);

impl ClusterKey {
    /// Generates the first generation.
    pub fn generate() -> Result<Self, PkiError> {
        Self(Zeroizing::default()).with_new_generation()
    }

    /// Returns this key with one more generation.
    pub fn with_new_generation(&self) -> Result<Self, PkiError> {
        let mut keys = Zeroizing::new(vec![0; KEY_BYTES + self.0.len()]);
        let (newest, earlier) = keys.split_at_mut(KEY_BYTES);
        getrandom::fill(newest).map_err(PkiError::Random)?;
        earlier.copy_from_slice(&self.0);
        Ok(Self(keys))
    }

    /// Returns each generation as a key of its own, newest first.
    pub fn generations(&self) -> impl Iterator<Item = Self> {
        let keys = self.0.chunks(KEY_BYTES);
        keys.map(|key| Self(Zeroizing::new(key.to_vec())))
    }

    /// Encrypts this key to one holder, in the age format.
    pub fn to_envelope(&self, holder: &PublicKey) -> Result<Vec<u8>, PkiError> {
        let envelope = holder.encrypt(&self.0);
        envelope
            .map_err(|error| PkiError::Key(format!("failed to encrypt the cluster key: {error}")))
    }

    /// Decrypts the result of [`to_envelope`](Self::to_envelope). Returns `None` if it is corrupt or for another holder.
    #[must_use]
    pub fn from_envelope(envelope: &[u8], holder: &PrivateKey) -> Option<Self> {
        let keys = holder.decrypt(envelope)?;
        (!keys.is_empty() && keys.len() % KEY_BYTES == 0).then_some(Self(keys))
    }

    /// Returns the keys with which members read backups: one for each generation, newest first.
    #[must_use]
    pub fn backup_readers(&self) -> DecryptionKeys {
        let keys = self
            .0
            .chunks(KEY_BYTES)
            .map(|key| PrivateKey::derive(key, "backup reader"));
        DecryptionKeys::new(keys.collect())
    }

    /// Returns a digest (HMAC-SHA-256) by which members compare a secret, and with which no one else can test guesses. It uses
    /// the first generation, so it never changes.
    #[must_use]
    pub fn digest(&self, secret: &[u8]) -> Vec<u8> {
        let first = &self.0[self.0.len() - KEY_BYTES..];
        let key = hmac::Key::new(
            hmac::HMAC_SHA256,
            &*derive_bytes(first, "digest of a secret"),
        );
        hmac::sign(&key, secret).as_ref().to_vec()
    }

    /// Returns a cipher for each generation, newest first.
    fn ciphers(&self) -> impl Iterator<Item = LessSafeKey> {
        let keys = self
            .0
            .chunks(KEY_BYTES)
            .map(|key| UnboundKey::new(&CHACHA20_POLY1305, key));
        keys.map(|key| LessSafeKey::new(key.expect("the key has 32 bytes")))
    }
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterKey(…)")
    }
}

/// Encrypts a secret. [`open`] requires the same `purpose`, so that one secret cannot be substituted for another.
pub fn seal(key: &ClusterKey, plain: &[u8], purpose: &[u8]) -> Result<Vec<u8>, PkiError> {
    let mut nonce = [0; NONCE_LEN];
    getrandom::fill(&mut nonce).map_err(PkiError::Random)?;

    // Encrypted in place, so that no copy is left.
    let mut text = Zeroizing::new(plain.to_vec());
    let unique_nonce = Nonce::assume_unique_for_key(nonce);
    let purpose = Aad::from(purpose);
    let newest = key.ciphers().next().expect("a key has a generation");
    let tag = newest
        .seal_in_place_separate_tag(unique_nonce, purpose, &mut text)
        .map_err(|_| PkiError::Key("too long to be sealed".to_owned()))?;
    Ok([&[VERSION][..], &nonce, &text, tag.as_ref()].concat())
}

/// Decrypts a secret. Returns `None` if the data is corrupt, or was encrypted with another key or for another purpose.
#[must_use]
pub fn open(key: &ClusterKey, sealed: &[u8], purpose: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let (nonce, text) = sealed
        .strip_prefix(&[VERSION])?
        .split_at_checked(NONCE_LEN)?;

    key.ciphers().find_map(|cipher| {
        let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
        let mut text = Zeroizing::new(text.to_vec());
        let length = cipher
            .open_in_place(nonce, Aad::from(purpose), &mut text)
            .ok()?
            .len();
        text.truncate(length);
        Some(text)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_requires_same_key_and_purpose() {
        let key = ClusterKey::generate().expect("random");
        for length in [0, 1, 138, 4096] {
            let plain = vec![7; length];
            let sealed = seal(&key, &plain, b"root").expect("sealed");
            assert_eq!(
                open(&key, &sealed, b"root").expect("opened").as_slice(),
                plain
            );
            assert_eq!(open(&key, &sealed, b"issuing"), None);
            let other = ClusterKey::generate().expect("random");
            assert_eq!(open(&other, &sealed, b"root"), None);
        }
    }

    #[test]
    fn detects_bit_flips_and_truncation() {
        let key = ClusterKey::generate().expect("random");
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
    fn new_generation_opens_old_secrets_but_not_the_reverse() {
        let (holder, other) = (PrivateKey::generate(), PrivateKey::generate());
        let old = ClusterKey::generate().expect("random");
        let envelope = old
            .with_new_generation()
            .and_then(|new| new.to_envelope(&holder.public_key()))
            .expect("encrypts");
        assert!(ClusterKey::from_envelope(&envelope, &other).is_none());

        let new = ClusterKey::from_envelope(&envelope, &holder).expect("decrypts");
        assert!(open(&new, &seal(&old, b"x", b"").expect("sealed"), b"").is_some());
        assert!(open(&old, &seal(&new, b"x", b"").expect("sealed"), b"").is_none());
        assert_eq!(format!("{new:?}"), "ClusterKey(…)");
    }
}
