//! Snapshots for the backups, each proven to be restorable.

use std::path::PathBuf;

use kvorum_backup::{
    BackupFile, BackupTarget, Catalog, DecryptionKeys, Encryptor, PublicKey, Snapshot,
};
use kvorum_core::auth::AuthInfo;
use kvorum_member::offline::{StoreHash, snapshot_hash, temp_file};
use kvorum_member::{MemberHandle, SnapshotChunk, SnapshotStream};
use tracing::{info, warn};

use super::{encrypt_for, spool};

/// Proven snapshot, and the files that are no longer needed since it exists.
#[derive(Debug)]
pub(super) struct SavedSnapshot {
    snapshot: Snapshot,
    deleted: Vec<BackupFile>,
}

impl SavedSnapshot {
    /// Enters the changes into the list of files.
    pub(super) fn apply(self, catalog: &mut Catalog) {
        catalog.add(BackupFile::Snapshot(self.snapshot));
        catalog.add(BackupFile::Proof(self.snapshot));
        self.deleted.into_iter().for_each(|it| catalog.remove(it));
    }
}

/// Saves a snapshot, proves it, and deletes what is older than the retention.
///
/// # Errors
/// Returns the reason for which there is no new snapshot.
pub(super) async fn save(
    handle: MemberHandle,
    folder: BackupTarget,
    mut catalog: Catalog,
    scratch: PathBuf,
    retention_ms: i64,
    public_keys: &[PublicKey],
) -> Result<SavedSnapshot, String> {
    let stream = handle.snapshot(&AuthInfo::internal()).await;
    let mut stream = stream.map_err(|error| error.to_string())?;
    let first = stream.next().await.map_err(|error| error.to_string())?;
    let first = first.ok_or("the member ended the snapshot")?;

    // At once, before a compaction makes it impossible.
    let store = handle.store_hash(first.revision).await;
    let store = store.map_err(|error| format!("the store cannot be hashed: {error}"))?;
    let snapshot = Snapshot {
        revision: first.revision,
        unix_ms: handle.time().now_ms,
        is_encrypted: !public_keys.is_empty(),
    };
    let file = BackupFile::Snapshot(snapshot);
    if folder.needs_copy(file) {
        let bytes = first.remaining_bytes + first.blob.len() as u64;
        let checked = spool::check_room(&scratch, bytes);
        checked.map_err(|error| format!("a snapshot cannot be read back: {error}"))?;
    }

    let key = upload(&folder, file, public_keys, first, &mut stream).await?;
    if let Err(error) = prove(&folder, file, &key, scratch, store).await {
        // It must not be taken for a good one. If this fails, it still has no proof.
        let _ = folder.delete(&[file]).await;
        return Err(error);
    }

    let proof = encrypt_for(public_keys, format!("{:08x}\n", store.hash).into());
    let proof = proof.map_err(|error| error.to_string())?;
    let proven = folder.put(BackupFile::Proof(snapshot), proof).await;
    proven.map_err(|error| error.to_string())?;
    info!(
        file = folder.shown(file),
        revision = snapshot.revision,
        "a snapshot is saved, and proven to be restorable"
    );

    let saved = SavedSnapshot {
        snapshot,
        deleted: Vec::new(),
    };
    saved.apply(&mut catalog);

    let time = handle.time();
    let mut deleted = catalog.expired(time.settled_ms - retention_ms, time.now_ms);
    if let Err(error) = folder.delete(&deleted).await {
        warn!(%error, "old backups cannot be deleted; this is tried again after the next snapshot");
        deleted.clear();
    }

    Ok(SavedSnapshot { snapshot, deleted })
}

/// Writes a snapshot, and returns the key of this file.
async fn upload(
    folder: &BackupTarget,
    file: BackupFile,
    public_keys: &[PublicKey],
    first: SnapshotChunk,
    stream: &mut SnapshotStream,
) -> Result<DecryptionKeys, String> {
    let mut encryptor = None;
    let mut key = DecryptionKeys::Private(Vec::new());
    if file.is_encrypted() {
        let new = Encryptor::new(public_keys).map_err(|e| e.to_string())?;
        key = DecryptionKeys::File(new.file_key());
        encryptor = Some(new);
    }

    let upload = folder.upload(file, encryptor).await;
    let mut upload = upload.map_err(|e| e.to_string())?;
    let mut next = Some(first);
    while let Some(chunk) = next {
        let written = upload.write(chunk.blob).await.map_err(|e| e.to_string());
        let read = match written {
            Ok(()) => stream.next().await.map_err(|e| e.to_string()),
            Err(error) => Err(error),
        };
        next = match read {
            Ok(next) => next,
            Err(error) => {
                upload.abort().await;
                return Err(error);
            }
        };
    }

    let finished = upload.finish().await;
    finished.map(|()| key).map_err(|error| error.to_string())
}

/// Reads a snapshot back as a restore does, and compares its hash with that of the store.
async fn prove(
    folder: &BackupTarget,
    file: BackupFile,
    key: &DecryptionKeys,
    scratch: PathBuf,
    store: StoreHash,
) -> Result<(), String> {
    let copy = folder.local_copy(file, temp_file(&scratch), key).await;
    let copy = copy.map_err(|error| error.to_string())?;
    let hashing = tokio::task::spawn_blocking(move || snapshot_hash(copy.path(), &store));
    let hash = hashing.await.map_err(|error| error.to_string())?;
    let hash = hash.map_err(|error| format!("it cannot be read back: {error}"))?;
    if hash == store.hash {
        Ok(())
    } else {
        Err(format!(
            "{} has the hash {hash:08x}, and the store had {:08x} at revision {}: it was deleted",
            folder.shown(file),
            store.hash,
            store.revision
        ))
    }
}
