//! Restore from a single file: a plain snapshot, or an encrypted one from a backup target.

use std::fs::File;
use std::io::{self, Read as _, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use kvorum_etcd_files::bbolt::{ChecksumPolicy, read_snapshot};
use kvorum_member::SiteState;
use kvorum_pki::recovery_key::RecoveryKey;

use super::options::RestoreOptions;
use super::point_in_time::RestoreError;
use super::site_state::cluster_key;
use super::snapshot::{RestoredMember, restore};
use super::snapshot_copy::SnapshotCopy;
use crate::format::{DecryptionKeys, decode_snapshot};
use crate::offline::{OfflineError, open, reject_database_copy, rejected};

/// Start of an encrypted file.
const AGE_MAGIC: &[u8] = b"age-encryption.org/";

/// Restores `options.file`.
pub fn restore_snapshot_file(mut options: RestoreOptions) -> Result<RestoredMember, RestoreError> {
    if !is_encrypted(&options.file)? {
        return Ok(restore(&options)?);
    }

    let copy = SnapshotCopy::new(&options.data_dir)?;
    let mut output = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&copy.path)?;
    decrypt(&options.file, options.recovery_key(), &mut output)?;

    options.file = copy.path.clone();
    Ok(restore(&options)?)
}

/// Reads all of a file that [`restore_snapshot_file`] would restore, and writes nothing.
///
/// # Errors
/// Fails if the file is not a complete snapshot, or if the key does not open it.
pub fn verify_snapshot_file(
    file: &Path,
    recovery_key: Option<&RecoveryKey>,
    pki_dir: Option<&Path>,
) -> Result<(), RestoreError> {
    // The encryption authenticates the whole content.
    if is_encrypted(file)? {
        return decrypt(file, recovery_key, &mut io::sink());
    }

    let source = open(file)?;
    reject_database_copy(file)?;
    let name = file.display().to_string();
    let summary = read_snapshot(source, &name, ChecksumPolicy::Required, |_| Ok(()))
        .map_err(OfflineError::from)?;

    let state = SiteState::decode(&summary.tables.native_rows);
    cluster_key(&state, recovery_key, pki_dir)?;
    Ok(())
}

fn is_encrypted(file: &Path) -> Result<bool, RestoreError> {
    let mut start = Vec::new();
    open(file)?
        .take(AGE_MAGIC.len() as u64)
        .read_to_end(&mut start)?;
    Ok(start == AGE_MAGIC)
}

fn decrypt(
    file: &Path,
    key: Option<&RecoveryKey>,
    output: &mut impl Write,
) -> Result<(), RestoreError> {
    let key = key.ok_or_else(|| rejected("the snapshot is encrypted: specify --recovery-key"))?;
    let keys = DecryptionKeys::new(vec![key.private_key().clone()]);
    Ok(decode_snapshot(open(file)?, &keys, output)??)
}
