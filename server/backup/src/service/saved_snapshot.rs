//! Saves and verifies backup snapshots.

use std::path::{Path, PathBuf};

use kvorum_core::auth::AuthInfo;
use kvorum_member::{MemberHandle, SnapshotChunk, SnapshotStream, StoreHash};
use tracing::{info, warn};

use super::encrypt_for;
use super::error::BackupError;
use crate::catalog::Catalog;
use crate::format::{BackupFile, DecryptionKeys, Encryptor, PrivateKey, PublicKey, Snapshot};
use crate::offline::{snapshot_hash, temp_file};
use crate::target::{BackupTarget, Upload, spool};

/// A verified snapshot, and the expired files that were deleted after saving it.
#[derive(Debug)]
pub(super) struct SavedSnapshot {
    snapshot: Snapshot,
    bytes: u64,
    deleted: Vec<BackupFile>,
}

impl SavedSnapshot {
    /// Updates the catalog accordingly.
    pub(super) fn apply(self, catalog: &mut Catalog) {
        catalog.add(BackupFile::Snapshot(self.snapshot));
        catalog.add(BackupFile::Verified(self.snapshot));
        catalog.set_size(self.snapshot, self.bytes);
        self.deleted
            .into_iter()
            .for_each(|file| catalog.remove(file));
    }
}

/// Saves a snapshot, verifies it, and deletes the files that are past retention.
pub(super) async fn save(
    handle: MemberHandle,
    folder: BackupTarget,
    mut catalog: Catalog,
    temp_dir: PathBuf,
    retention_ms: i64,
    public_keys: &[PublicKey],
) -> Result<SavedSnapshot, BackupError> {
    let mut stream = handle.maintenance().snapshot(&AuthInfo::internal()).await?;
    let first = stream.next().await?.ok_or(BackupError::EmptySnapshot)?;

    // Hash the store immediately, before a compaction can remove this revision.
    let store = handle.maintenance().store_hash(first.revision).await;
    let store = store.map_err(BackupError::StoreHash)?;
    let snapshot = Snapshot {
        revision: first.revision,
        unix_ms: handle.time().now_ms,
        is_encrypted: !public_keys.is_empty(),
    };
    let file = BackupFile::Snapshot(snapshot);
    if folder.needs_copy(file) {
        let bytes = first.remaining_bytes + first.blob.len() as u64;
        spool::check_free_space(&temp_dir, bytes).map_err(BackupError::NoSpace)?;
    }

    let key = upload(&folder, file, public_keys, first, &mut stream).await?;
    if let Err(error) = verify(&folder, file, &key, &temp_dir, store).await {
        // Best effort: if the deletion fails, the snapshot still lacks its verification marker.
        let _ = folder.delete(&[file]).await;
        return Err(error);
    }

    let bytes = folder.size(file).await?;
    let marker = encrypt_for(public_keys, format!("{:08x}\n", store.hash).into())?;
    folder.put(BackupFile::Verified(snapshot), marker).await?;
    info!(
        file = folder.location(file),
        revision = snapshot.revision,
        "saved and verified backup snapshot"
    );

    let saved = SavedSnapshot {
        snapshot,
        bytes,
        deleted: Vec::new(),
    };
    saved.apply(&mut catalog);

    let time = handle.time();
    let mut deleted = catalog.expired(time.settled_ms - retention_ms, time.now_ms);
    if let Err(error) = folder.delete(&deleted).await {
        warn!(%error, "failed to delete expired backups; retrying after the next snapshot");
        deleted.clear();
    }

    Ok(SavedSnapshot {
        snapshot,
        bytes,
        deleted,
    })
}

/// Uploads a snapshot and returns the keys needed to read it back.
async fn upload(
    folder: &BackupTarget,
    file: BackupFile,
    public_keys: &[PublicKey],
    first: SnapshotChunk,
    stream: &mut SnapshotStream,
) -> Result<DecryptionKeys, BackupError> {
    let mut encryptor = None;
    let mut keys = Vec::new();
    if file.is_encrypted() {
        // Members have no private backup key, so add a one-time recipient whose key is dropped after verification.
        let one_time_key = PrivateKey::generate();
        let recipients = [public_keys, &[one_time_key.public_key()]].concat();
        encryptor = Some(Encryptor::new(&recipients)?);
        keys.push(one_time_key);
    }

    let mut upload = folder.upload(file, encryptor).await?;
    if let Err(error) = write_chunks(&mut upload, first, stream).await {
        upload.abort().await;
        return Err(error);
    }

    upload.finish().await?;
    Ok(DecryptionKeys::new(keys))
}

async fn write_chunks(
    upload: &mut Upload<'_>,
    first: SnapshotChunk,
    stream: &mut SnapshotStream,
) -> Result<(), BackupError> {
    upload.write(first.blob).await?;
    while let Some(chunk) = stream.next().await? {
        upload.write(chunk.blob).await?;
    }
    Ok(())
}

/// Reads a snapshot back as a restore would, and compares its hash with the store's.
async fn verify(
    folder: &BackupTarget,
    file: BackupFile,
    key: &DecryptionKeys,
    temp_dir: &Path,
    store: StoreHash,
) -> Result<(), BackupError> {
    let copy = folder.local_copy(file, temp_file(temp_dir), key).await?;
    let hashing = tokio::task::spawn_blocking(move || snapshot_hash(copy.path(), &store));
    let hash = hashing.await?.map_err(BackupError::ReadBack)?;

    if hash != store.hash {
        return Err(BackupError::HashMismatch {
            location: folder.location(file),
            hash,
            store,
        });
    }
    Ok(())
}
