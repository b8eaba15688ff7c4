//! X25519 key pairs of members and of encrypted backups, in age's text encoding.

#![expect(
    deprecated,
    reason = "age recommends post-quantum keys, but existing backups and settings use X25519"
)]

use std::fmt::{self, Display};
use std::str::FromStr;

use age::secrecy::ExposeSecret as _;
use age::x25519;
use aws_lc_rs::hkdf;
use zeroize::Zeroizing;

pub(crate) const PRIVATE_KEY_PREFIX: &str = "AGE-SECRET-KEY-";

/// Error parsing a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("invalid public key")]
    InvalidPublicKey,
    /// It would provide no encryption.
    #[error("the public key is a low-order point")]
    LowOrderPublicKey,
    #[error(
        "not a recovery key: the file from `kvorum backup setup` has a line that starts with AGE-SECRET-KEY-1"
    )]
    NoPrivateKey,
    #[error("invalid key on line {0}: check that it was copied completely")]
    InvalidPrivateKey(usize),
    #[error(
        "this is the recovery key, which members must not have: `kvorum backup setup --recovery-key FILE` derives \
         their part of it"
    )]
    UnexpectedPrivateKey,
    #[error("not a backup key: `kvorum backup setup` creates one")]
    InvalidBackupKey,
}

/// Public key to which backups or the cluster key are encrypted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey(x25519::Recipient);

impl PublicKey {
    /// Encrypts a small secret to this key.
    pub(crate) fn encrypt(&self, plain: &[u8]) -> Result<Vec<u8>, age::EncryptError> {
        age::encrypt(&self.0, plain)
    }

    /// Returns the key for age's streaming API.
    #[must_use]
    pub fn as_recipient(&self) -> &dyn age::Recipient {
        &self.0
    }
}

impl FromStr for PublicKey {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        // Bech32 allows either case, but age accepts only one.
        let key = text.to_ascii_lowercase().parse();
        match key {
            Ok(_) if has_low_order(text) => Err(KeyError::LowOrderPublicKey),
            key => key.map(Self).map_err(|_| KeyError::InvalidPublicKey),
        }
    }
}

/// Returns `true` if every shared secret with this key is zero, in which case age panics. Any scalar shows that, because
/// X25519 makes it a multiple of the cofactor.
fn has_low_order(text: &str) -> bool {
    let decoded = bech32::decode(&text.to_ascii_lowercase()).ok();
    let point = decoded.and_then(|(_, bytes)| <[u8; 32]>::try_from(bytes).ok());
    point.is_none_or(|point| x25519_dalek::x25519([1; 32], point) == [0; 32])
}

impl Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Display::fmt(&self.0, f)
    }
}

/// Derives 256 bits from a secret with HKDF-SHA-256 (RFC 5869).
pub(crate) fn derive_bytes(secret: &[u8], purpose: &str) -> Zeroizing<[u8; 32]> {
    let key = hkdf::Salt::new(hkdf::HKDF_SHA256, b"kvorum").extract(secret);
    let mut bytes = Zeroizing::new([0; 32]);
    let filled = key
        .expand(&[purpose.as_bytes()], hkdf::HKDF_SHA256)
        .and_then(|output| output.fill(&mut *bytes));
    filled.expect("the length is that of the hash");
    bytes
}

/// Private key that decrypts backups or the cluster key.
#[derive(Clone)]
pub struct PrivateKey(x25519::Identity);

impl PrivateKey {
    #[must_use]
    pub fn generate() -> Self {
        Self(x25519::Identity::generate())
    }

    /// Derives a key from a secret with 256 bits of entropy. Different purposes give unrelated keys.
    pub(crate) fn derive(secret: &[u8], purpose: &str) -> Self {
        let prefix = bech32::Hrp::parse_unchecked(PRIVATE_KEY_PREFIX);
        let text = bech32::encode_upper::<bech32::Bech32>(prefix, &*derive_bytes(secret, purpose));
        let text = Zeroizing::new(text.expect("32 bytes fit"));
        Self(text.parse().expect("any 32 bytes are a key"))
    }

    #[must_use]
    pub fn public_key(&self) -> PublicKey {
        PublicKey(self.0.to_public())
    }

    /// Decrypts the result of [`PublicKey::encrypt`]. Returns `None` if it is corrupt or for another key.
    pub(crate) fn decrypt(&self, encrypted: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        age::decrypt(&self.0, encrypted).ok().map(Zeroizing::new)
    }

    /// Returns the secret key in its text encoding.
    #[must_use]
    pub fn to_text(&self) -> Zeroizing<String> {
        Zeroizing::new(self.0.to_string().expose_secret().to_owned())
    }

    /// Parses a key file with one or more keys, one per line. Lines that start with `#` are comments.
    pub fn parse_file(text: &str) -> Result<Vec<Self>, KeyError> {
        let mut keys = Vec::new();
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }

            let line = Zeroizing::new(line.to_ascii_uppercase());
            if !line.starts_with(PRIVATE_KEY_PREFIX) {
                return Err(KeyError::NoPrivateKey);
            }
            let key = line
                .parse()
                .map_err(|_| KeyError::InvalidPrivateKey(number))?;
            keys.push(Self(key));
        }

        if keys.is_empty() {
            return Err(KeyError::NoPrivateKey);
        }
        Ok(keys)
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PrivateKey(for {})", self.public_key())
    }
}

/// Private keys to try on encrypted files.
#[derive(Clone, Debug, Default)]
pub struct DecryptionKeys(Vec<PrivateKey>);

impl DecryptionKeys {
    #[must_use]
    pub const fn new(keys: Vec<PrivateKey>) -> Self {
        Self(keys)
    }

    /// Adds the keys of another set.
    pub fn extend(&mut self, other: Self) {
        let known: Vec<_> = self.0.iter().map(PrivateKey::public_key).collect();
        self.0.extend(
            other
                .0
                .into_iter()
                .filter(|key| !known.contains(&key.public_key())),
        );
    }

    /// Returns the public key of the first key.
    #[must_use]
    pub fn first_public_key(&self) -> Option<PublicKey> {
        self.0.first().map(PrivateKey::public_key)
    }

    /// Returns the keys in the format of [`PrivateKey::parse_file`].
    #[must_use]
    pub fn to_text(&self) -> Zeroizing<String> {
        Zeroizing::new(
            self.0
                .iter()
                .map(|key| format!("{}\n", *key.to_text()))
                .collect(),
        )
    }

    /// Returns the keys for age's streaming API.
    pub fn identities(&self) -> impl Iterator<Item = &dyn age::Identity> {
        self.0.iter().map(|key| &key.0 as &dyn age::Identity)
    }
}
