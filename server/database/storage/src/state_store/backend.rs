//! redb storage backend over a `DiskFile`, and the conversion of redb's errors.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use redb::{BackendError, DatabaseError, StorageBackend};

use crate::disk::DiskFile;
use crate::error::StorageError;

/// redb storage backend. Does not lock the file, because the lock of the data directory already ensures exclusive
/// access.
#[derive(Debug)]
pub(super) struct DiskBackend {
    file: Arc<dyn DiskFile>,
    access_blocked: Arc<AtomicBool>,
    /// Once set, a page beyond the end of the file reads as zeros instead of failing.
    pub(super) pads_reads: Arc<AtomicBool>,
}

impl DiskBackend {
    /// Creates a backend. Once `access_blocked` is set, it rejects all access to the file.
    pub(super) fn new(file: Arc<dyn DiskFile>, access_blocked: Arc<AtomicBool>) -> Self {
        Self {
            file,
            access_blocked,
            pads_reads: Arc::default(),
        }
    }

    fn file_if_accessible(&self) -> io::Result<&dyn DiskFile> {
        if self.access_blocked.load(Ordering::SeqCst) {
            Err(io::Error::other("the file was replaced"))
        } else {
            Ok(&*self.file)
        }
    }
}

impl StorageBackend for DiskBackend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file_if_accessible()?.len()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        match self.file_if_accessible()?.read_at(offset, out) {
            Err(error)
                if error.kind() == io::ErrorKind::UnexpectedEof
                    && self.pads_reads.load(Ordering::SeqCst) =>
            {
                out.fill(0);
                Ok(())
            }
            result => Ok(result?),
        }
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.file_if_accessible()?.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.file_if_accessible()?.sync()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.file_if_accessible()?.write_at(offset, data)?)
    }
}

pub(super) fn convert_open_error(path: &Path, error: DatabaseError) -> StorageError {
    match error {
        DatabaseError::UpgradeRequired(format) => {
            StorageError::corrupt_file(path, format!("redb file format {format} is not supported"))
        }
        DatabaseError::Storage(error) => convert_storage_error(path, "open", error),
        other => StorageError::corrupt_file(path, other.to_string()),
    }
}

pub(super) fn convert_error(path: &Path, op: &'static str, error: redb::Error) -> StorageError {
    match error {
        // A corrupt length makes redb read past the end of the file. That is corruption, not a transient I/O error.
        redb::Error::Io(source) if source.kind() == io::ErrorKind::UnexpectedEof => {
            StorageError::corrupt_file(path, "the file is truncated")
        }
        redb::Error::Io(source) => StorageError::io(path, op, source),
        redb::Error::PreviousIo => StorageError::Poisoned(path.to_path_buf()),
        other => StorageError::corrupt_file(path, format!("redb error: {other}")),
    }
}

pub(super) fn convert_storage_error(
    path: &Path,
    op: &'static str,
    error: redb::StorageError,
) -> StorageError {
    match error {
        // redb's error for a file without its magic number.
        redb::StorageError::Io(e) if e.kind() == io::ErrorKind::InvalidData => {
            StorageError::corrupt(
                path,
                0,
                format!("not a kvorum state store, or corrupt ({e})"),
            )
        }
        error => convert_error(path, op, error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unexpected_eof_is_corruption() {
        let path = Path::new(crate::file_names::STATE);
        let eof = || io::Error::from(io::ErrorKind::UnexpectedEof);
        let denied = || io::Error::from(io::ErrorKind::PermissionDenied);
        for error in [
            convert_error(path, "open", redb::Error::Io(eof())),
            convert_storage_error(path, "read", redb::StorageError::Io(eof())),
        ] {
            assert!(matches!(error, StorageError::Corrupt { .. }), "{error}");
        }

        let error = convert_error(path, "open", redb::Error::Io(denied()));
        assert!(!matches!(error, StorageError::Corrupt { .. }), "{error}");
    }
}
