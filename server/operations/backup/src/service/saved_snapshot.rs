//! Uploads and verifies backup snapshots.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_member::{MemberHandle, Record, SnapshotChunk, SnapshotStream, StoreHash};
use tracing::warn;

use super::archive::Archive;
use super::error::BackupError;
use super::history::History as _;
use super::records::{read, replicate};
use super::writer::UploadedSnapshot;
use crate::backup_target::{BackupTarget, Upload};
use crate::format::{BackupFile, DecryptionKeys, SnapshotEncoder, SnapshotFile};
use crate::offline::{snapshot_hash, temp_file};

/// The file name and the ID of the upload in progress, separated by a space. No member can abort an upload
/// when it crashes or loses its connection, so whichever saves the next snapshot does.
const UPLOAD_RECORD: Record<String> = Record::text("backup-upload");

/// Uploads a snapshot, reads it back through `temp_dir`, and compares it with the store. `oldest_revision` is the first
/// restorable one of the timeline, if it has one; keys that were deleted by then are of no use to a listing.
pub(super) async fn save(
    handle: MemberHandle,
    archive: Arc<Archive>,
    folder: BackupTarget,
    temp_dir: PathBuf,
    oldest_revision: Option<i64>,
) -> Result<UploadedSnapshot, BackupError> {
    // The snapshot is first written to the data disk. The copy that is read back later takes the place of that file.
    if !handle.maintenance().has_space_for_snapshot() {
        return Err(folder
            .pause_error()
            .map_or(BackupError::NoSpace, Into::into));
    }

    abort_interrupted_upload(&handle, &folder).await;

    let deleted_after = oldest_revision.unwrap_or(i64::MAX);
    let mut stream = handle.maintenance().backup_snapshot(deleted_after).await?;
    let time = archive.now();
    let first = stream.next().await?.ok_or(BackupError::EmptySnapshot)?;

    // Hash the store immediately, before a compaction can remove this revision.
    let store = handle
        .maintenance()
        .live_hash(first.revision)
        .await
        .map_err(BackupError::StoreHash)?;
    let file = SnapshotFile {
        revision: first.revision,
        time,
    };

    // The upload may take hours, and must not keep holding back compaction if backups are turned off.
    let keys = archive.keys()?;
    drop(archive);

    let mut upload = folder
        .upload(
            BackupFile::Snapshot(file),
            SnapshotEncoder::new(&keys.recipients())?,
        )
        .await?;
    if let Some(id) = &upload.id {
        record_upload(
            &handle,
            Some(format!("{} {id}", BackupFile::Snapshot(file))),
        )
        .await;
    }

    if let Err(error) = write_chunks(&mut upload, first, &mut stream).await {
        upload.abort().await;
        return Err(error);
    }
    let (digest, bytes) = upload.finish().await?;
    record_upload(&handle, None).await;

    let uploaded = UploadedSnapshot {
        file,
        digest,
        bytes,
    };
    if let Err(error) = verify(&folder, uploaded, &keys.readers(), &temp_dir, store).await {
        // If this fails too, the file has no entry, and retention deletes it.
        let _ = folder.delete(&[BackupFile::Snapshot(file)]).await;
        return Err(error);
    }
    Ok(uploaded)
}

async fn abort_interrupted_upload(handle: &MemberHandle, folder: &BackupTarget) {
    let record = read(handle, &UPLOAD_RECORD).unwrap_or_default();

    if let Some((name, id)) = record.split_once(' ')
        && let Some(file) = BackupFile::parse(name)
        && let Err(error) = folder.abort_upload(file, id).await
    {
        warn!(%error, "failed to abort an interrupted upload");
    }
}

/// A failure does not stop the backup. It leaves the upload to the bucket's lifecycle rule.
async fn record_upload(handle: &MemberHandle, upload: Option<String>) {
    replicate(handle, &UPLOAD_RECORD, |recorded| {
        recorded.clone_from(&upload)
    })
    .await;
}

async fn write_chunks(
    upload: &mut Upload<'_>,
    first: SnapshotChunk,
    stream: &mut SnapshotStream,
) -> Result<(), BackupError> {
    upload.write(&first.blob).await?;
    while let Some(chunk) = stream.next().await? {
        upload.write(&chunk.blob).await?;
    }
    Ok(())
}

/// File that is deleted on drop, even if its task is canceled.
struct TempFile(PathBuf);

impl Drop for TempFile {
    fn drop(&mut self) {
        // It may not have been created.
        let _ = std::fs::remove_file(&self.0);
    }
}

/// Reads a snapshot back as a restore would, and compares its hash with the store's.
async fn verify(
    folder: &BackupTarget,
    snapshot: UploadedSnapshot,
    keys: &DecryptionKeys,
    temp_dir: &Path,
    store: StoreHash,
) -> Result<(), BackupError> {
    let file = BackupFile::Snapshot(snapshot.file);
    let copy = TempFile(temp_file(temp_dir));
    folder
        .download(file, snapshot.digest, keys, &copy.0, |_, _| {})
        .await?;

    let hashing = tokio::task::spawn_blocking(move || snapshot_hash(&{ copy }.0, &store));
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
