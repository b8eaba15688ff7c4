//! Key pairs for encrypted backups, written as `age` writes them.

use std::fmt::{self, Display};
use std::str::FromStr;

use bech32::primitives::decode::CheckedHrpstring;
use bech32::{Bech32, Hrp};
use x25519_dalek::StaticSecret;
use zeroize::Zeroizing;

use super::{EncryptionError, random};

/// Beginnings of the texts, before the `1` of their encoding.
const PUBLIC: &str = "age";
const PRIVATE: &str = "age-secret-key-";

/// Public key: files can be encrypted to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PublicKey(pub(super) x25519_dalek::PublicKey);

/// Private key: it opens files that were encrypted to its public key.
#[derive(Clone)]
pub struct PrivateKey(pub(super) StaticSecret);

/// Reason for which a text is no key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// It is something else, or damaged.
    #[error(
        "is no public key for backups: those of `kvorum backup-key` and age-keygen have 62 characters, and begin with age1"
    )]
    NotPublic,
    /// It is a private key.
    #[error(
        "has a private key, which no member may have: use the public key that belongs to it, which begins with age1"
    )]
    Private,
    /// There is no private key in a file.
    #[error(
        "has no private key for backups: such a file is made by `kvorum backup-key` or age-keygen, and has a line that \
         begins with AGE-SECRET-KEY-1"
    )]
    NoPrivate,
    /// A private key is damaged.
    #[error("line {0} is a damaged private key: was it copied whole?")]
    DamagedPrivate(usize),
}

/// Returns the bytes of a key with this beginning.
fn decode(text: &str, begin: &str) -> Option<Zeroizing<[u8; 32]>> {
    let text = CheckedHrpstring::new::<Bech32>(text).ok()?;
    let mut key = Zeroizing::new([0; 32]);
    let mut bytes = text.byte_iter();
    for (to, from) in key.iter_mut().zip(&mut bytes) {
        *to = from;
    }
    let is_key = text.byte_iter().len() == key.len();
    (is_key && text.hrp().to_lowercase() == begin).then_some(key)
}

impl FromStr for PublicKey {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        if text.to_ascii_lowercase().starts_with(PRIVATE) {
            return Err(KeyError::Private);
        }
        let key = decode(text, PUBLIC).ok_or(KeyError::NotPublic)?;
        Ok(Self((*key).into()))
    }
}

impl Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let begin = Hrp::parse(PUBLIC).map_err(|_| fmt::Error)?;
        let written = bech32::encode_lower_to_fmt::<Bech32, _>(f, begin, self.0.as_bytes());
        written.map_err(|_| fmt::Error)
    }
}

impl PrivateKey {
    /// Creates a random key.
    ///
    /// # Errors
    /// Returns an error if the system has no random numbers.
    pub fn generate() -> Result<Self, EncryptionError> {
        Ok(Self(StaticSecret::from(*random::<32>()?)))
    }

    /// Returns the public key that belongs to it.
    #[must_use]
    pub fn public_key(&self) -> PublicKey {
        PublicKey((&self.0).into())
    }

    /// Returns its text, which is all that is needed to read the backups.
    ///
    /// # Errors
    /// Returns an error if it cannot be encoded, which is a bug.
    pub fn to_text(&self) -> Result<Zeroizing<String>, EncryptionError> {
        let begin = Hrp::parse(PRIVATE).map_err(|_| EncryptionError::Cipher)?;
        let text = bech32::encode_upper::<Bech32>(begin, self.0.as_bytes());
        text.map(Zeroizing::new)
            .map_err(|_| EncryptionError::Cipher)
    }

    /// Reads all keys of a file, each on a line of its own. Lines with `#` are comments.
    ///
    /// # Errors
    /// Returns an error if there is none, or one is damaged.
    pub fn parse_file(text: &str) -> Result<Vec<Self>, KeyError> {
        let lines = text.lines().map(str::trim).enumerate();
        let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let keys = lines.map(|(number, line)| {
            if !line.to_ascii_lowercase().starts_with(PRIVATE) {
                return Err(KeyError::NoPrivate);
            }
            let key = decode(line, PRIVATE).ok_or(KeyError::DamagedPrivate(number + 1))?;
            Ok(Self(StaticSecret::from(*key)))
        });
        let keys: Vec<Self> = keys.collect::<Result<_, _>>()?;
        if keys.is_empty() {
            Err(KeyError::NoPrivate)
        } else {
            Ok(keys)
        }
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PrivateKey(of {})", self.public_key())
    }
}
