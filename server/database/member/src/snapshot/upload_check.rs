//! Verifies an uploaded snapshot file. The upload is spooled to a temporary file, because its pages are not read in
//! order.

use std::path::PathBuf;
use std::sync::Arc;

use kvorum_admin_api::space::upload_blocker;
use kvorum_core::Error;
use kvorum_core::auth::{AuthInfo, RequiredPermission};
use kvorum_etcd_files::bbolt::ChecksumPolicy;
use kvorum_storage::{DataDir, DiskFile, RealDisk, StorageError, temp_file};
use tokio::sync::OwnedSemaphorePermit;

use crate::handle::MaintenanceHandle;
use crate::snapshot::download::{SPACE_CHECK_BYTES, SnapshotError, check_space};
use crate::snapshot::status::{SnapshotStatus, read_status};

/// Maximum number of keys that are counted. Each takes up to 18 bytes of memory.
const KEYS_MAX: usize = 4 << 20;

/// Error from uploading or verifying a snapshot file.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SnapshotUploadError {
    /// The member cannot accept an upload now.
    #[error(transparent)]
    Rejected(#[from] SnapshotError),
    /// The file is too large for the disk.
    #[error("{0}")]
    TooLarge(String),
    /// The file is corrupt, incomplete, unreadable or not a snapshot.
    #[error(transparent)]
    Unusable(#[from] StorageError),
}

/// Snapshot file that is being received. Dropping it deletes it.
#[derive(Debug)]
pub struct SnapshotUpload {
    data_dir: PathBuf,
    file: Arc<dyn DiskFile>,
    bytes: u64,
    /// Free disk space in bytes when the upload started.
    disk_free: u64,
    /// Size at which the free space is checked again, in bytes.
    next_check: u64,
    _permit: OwnedSemaphorePermit,
}

impl MaintenanceHandle<'_> {
    /// Prepares to receive a snapshot file. It may take half of the free disk space, and only one is received at a
    /// time.
    ///
    /// # Errors
    /// Returns an error if the caller lacks the root role, the member is stopping, too many snapshots are in progress,
    /// or the disk is too full.
    pub fn receive_snapshot(
        self,
        caller: &AuthInfo,
    ) -> Result<SnapshotUpload, SnapshotUploadError> {
        let allowed = self
            .handle
            .authorize(caller, &[RequiredPermission::RootRole]);
        allowed.map_err(SnapshotError::from)?;
        if self.handle.shared.is_stopping() {
            return Err(SnapshotError::from(Error::Stopped).into());
        }

        let permit = self
            .handle
            .shared
            .store
            .try_begin_upload()
            .ok_or(SnapshotError::TooMany)?;
        let data_dir = self.handle.shared.options.data_dir.clone();
        check_space(&data_dir, SPACE_CHECK_BYTES)?;

        let (file, _) = temp_file::create_unlinked(&RealDisk::new(&data_dir))?;
        Ok(SnapshotUpload {
            disk_free: DataDir::free_bytes(&data_dir).unwrap_or(u64::MAX),
            data_dir,
            file,
            bytes: 0,
            next_check: SPACE_CHECK_BYTES,
            _permit: permit,
        })
    }
}

impl SnapshotUpload {
    /// Appends a part of the file. Blocks the thread.
    ///
    /// # Errors
    /// Returns an error if the file is too large for the disk, or cannot be written.
    pub fn write(&mut self, part: &[u8]) -> Result<(), SnapshotUploadError> {
        let bytes = self.bytes + part.len() as u64;
        if let Some(reason) = upload_blocker(bytes, self.disk_free) {
            return Err(SnapshotUploadError::TooLarge(reason));
        }

        if bytes >= self.next_check {
            check_space(&self.data_dir, SPACE_CHECK_BYTES)?;
            self.next_check = bytes + SPACE_CHECK_BYTES;
        }

        let written = self.file.write_at(self.bytes, part);
        written.map_err(|e| {
            SnapshotError::Storage(format!("failed to store the uploaded file: {e}"))
        })?;
        self.bytes = bytes;
        Ok(())
    }

    /// Verifies the SHA-256 at the end of the file, and reads all of its pages and entries. Blocks the thread.
    ///
    /// # Errors
    /// Fails if the file is corrupt, incomplete or not a snapshot.
    pub fn check(self) -> Result<SnapshotStatus, SnapshotUploadError> {
        let status = read_status(self.file, "the file", ChecksumPolicy::Required, KEYS_MAX);
        Ok(status?)
    }
}
