//! The keys with which a member writes and reads backups.

use bytes::Bytes;
use kvorum_member::Record;
use kvorum_pki::recovery_key::BackupKey;
use kvorum_pki::seal::{self, ClusterKey};

use crate::format::{DecryptionKeys, PublicKey};

/// The key of the last backups, as [`MemberKeys::save`] returns it. A new key takes over their files once, and never trusts it again.
pub(crate) const KEY_RECORD: Record<Bytes> = Record::bytes("backup-writer-key");

const SEAL_PURPOSE: &[u8] = b"kvorum saved backup key";

/// A member's keys for backups.
#[derive(Clone, Debug)]
pub(crate) struct MemberKeys {
    pub(crate) backup_key: BackupKey,
    /// `None` in a cluster without its own CA.
    pub(crate) cluster_key: Option<ClusterKey>,
}

impl MemberKeys {
    /// Returns the keys that decrypt files, the current one first. That one changes with the generation of the cluster
    /// key, so a removed member reads no later backup.
    pub(crate) fn readers(&self) -> DecryptionKeys {
        let mut readers = self
            .cluster_key
            .as_ref()
            .map(ClusterKey::backup_readers)
            .unwrap_or_default();
        readers.extend(self.backup_key.readers());
        readers
    }

    /// Returns the keys to which a new file is encrypted.
    pub(crate) fn recipients(&self) -> Vec<PublicKey> {
        let mut recipients = vec![self.backup_key.recipient().clone()];
        recipients.extend(self.readers().first_public_key());
        recipients
    }

    /// Returns the backup key for storage, sealed if there is a cluster key.
    pub(crate) fn save(&self) -> Result<Bytes, kvorum_pki::PkiError> {
        let text = self.backup_key.to_text();
        match &self.cluster_key {
            Some(key) => seal::seal(key, text.as_bytes(), SEAL_PURPOSE).map(Bytes::from),
            None => Ok(Bytes::copy_from_slice(text.as_bytes())),
        }
    }

    /// Reverses [`save`](Self::save).
    pub(crate) fn load(saved: &[u8], cluster_key: Option<ClusterKey>) -> Option<Self> {
        let opened = cluster_key
            .as_ref()
            .and_then(|key| seal::open(key, saved, SEAL_PURPOSE));
        let text = std::str::from_utf8(opened.as_deref().map_or(saved, Vec::as_slice)).ok()?;
        Some(Self {
            backup_key: text.parse().ok()?,
            cluster_key,
        })
    }
}
