//! The administrator's offline key that opens backups, and the part of it that members have.

use std::fmt;
use std::str::FromStr;

use aws_lc_rs::hmac;
use data_encoding::HEXLOWER;
use zeroize::Zeroizing;

use crate::age_keys::{
    DecryptionKeys, KeyError, PRIVATE_KEY_PREFIX, PrivateKey, PublicKey, derive_bytes,
};

const BACKUP_KEY_PREFIX: &str = "kvorum-backup-key:";

/// Decrypts and authenticates backups. It is an age identity, so the `age` tool can decrypt them too.
#[derive(Clone, Debug)]
pub struct RecoveryKey(PrivateKey);

impl RecoveryKey {
    /// Generates a key.
    #[must_use]
    pub fn generate() -> Self {
        Self(PrivateKey::generate())
    }

    /// Returns the contents of a key file.
    #[must_use]
    pub fn to_text(&self) -> Zeroizing<String> {
        let (public, private) = (self.0.public_key(), self.0.to_text());
        Zeroizing::new(format!(
            "# kvorum recovery key\n# public key: {public}\n{}\n",
            *private
        ))
    }

    /// Returns the key that decrypts.
    #[must_use]
    pub const fn private_key(&self) -> &PrivateKey {
        &self.0
    }

    /// Returns the part that members get. The recovery key cannot be computed from it.
    #[must_use]
    pub fn backup_key(&self) -> BackupKey {
        BackupKey {
            recipient: self.0.public_key(),
            secret: derive_bytes(self.0.to_text().as_bytes(), "backup authentication"),
        }
    }
}

impl FromStr for RecoveryKey {
    type Err = KeyError;

    /// Parses a key file. Of several keys, the first counts.
    fn from_str(text: &str) -> Result<Self, KeyError> {
        Ok(Self(PrivateKey::parse_file(text)?.remove(0)))
    }
}

/// Lets a member encrypt backups to the recovery key, and authenticate them.
#[derive(Clone, PartialEq, Eq)]
pub struct BackupKey {
    recipient: PublicKey,
    secret: Zeroizing<[u8; 32]>,
}

impl BackupKey {
    /// Returns the public half of the recovery key, which also identifies it.
    #[must_use]
    pub const fn recipient(&self) -> &PublicKey {
        &self.recipient
    }

    /// Returns the HMAC-SHA-256 of a message.
    #[must_use]
    pub fn tag(&self, message: &[u8]) -> hmac::Tag {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &*self.secret), message)
    }

    /// Returns the key with which members read backups if the cluster has no cluster key.
    #[must_use]
    pub fn readers(&self) -> DecryptionKeys {
        DecryptionKeys::new(vec![PrivateKey::derive(&*self.secret, "backup reader")])
    }

    /// Returns the key as one line.
    #[must_use]
    pub fn to_text(&self) -> Zeroizing<String> {
        Zeroizing::new(format!(
            "{BACKUP_KEY_PREFIX}{}:{}",
            self.recipient,
            HEXLOWER.encode(&*self.secret)
        ))
    }
}

impl FromStr for BackupKey {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        if text.contains(PRIVATE_KEY_PREFIX) {
            return Err(KeyError::UnexpectedPrivateKey);
        }

        let parts = text
            .trim()
            .strip_prefix(BACKUP_KEY_PREFIX)
            .and_then(|rest| rest.split_once(':'));
        let (recipient, secret) = parts.ok_or(KeyError::InvalidBackupKey)?;
        let secret = HEXLOWER
            .decode(secret.as_bytes())
            .ok()
            .and_then(|bytes| bytes.try_into().ok());
        Ok(Self {
            recipient: recipient.parse()?,
            secret: Zeroizing::new(secret.ok_or(KeyError::InvalidBackupKey)?),
        })
    }
}

impl fmt::Debug for BackupKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BackupKey(for {})", self.recipient)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_round_trip_and_are_not_confused() {
        let key = RecoveryKey::generate();
        let (file, line) = (key.to_text(), key.backup_key().to_text());
        assert_eq!(
            file.parse::<RecoveryKey>().map(|key| key.backup_key()),
            line.parse()
        );
        assert_ne!(
            RecoveryKey::generate().backup_key().secret,
            key.backup_key().secret
        );

        assert_eq!(
            file.parse::<BackupKey>(),
            Err(KeyError::UnexpectedPrivateKey)
        );
        assert_eq!(
            line.parse::<RecoveryKey>().err(),
            Some(KeyError::NoPrivateKey)
        );
        assert_eq!(
            line[..line.len() - 2].parse::<BackupKey>(),
            Err(KeyError::InvalidBackupKey)
        );
    }
}
