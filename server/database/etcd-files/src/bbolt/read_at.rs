//! Random-access reads from memory or a file.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use kvorum_storage::{DiskFile, StorageError};

/// Source of bytes that can be read at any offset.
pub trait ReadAt {
    /// Returns the total length in bytes.
    fn bytes(&self) -> io::Result<u64>;

    /// Fills `buf` with the bytes at `offset`.
    ///
    /// Returns `UnexpectedEof` if the source ends before `buf` is full.
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()>;
}

impl ReadAt for &[u8] {
    fn bytes(&self) -> io::Result<u64> {
        Ok(self.len() as u64)
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        let start = usize::try_from(offset).ok();
        let end = start.and_then(|start| start.checked_add(buf.len()));
        let bytes = start.zip(end).and_then(|(start, end)| self.get(start..end));
        buf.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}

impl ReadAt for File {
    fn bytes(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        self.read_exact_at(buf, offset)
    }
}

impl ReadAt for Arc<dyn DiskFile> {
    fn bytes(&self) -> io::Result<u64> {
        self.len()
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        self.as_ref().read_at(offset, buf)
    }
}

pub(super) const ADVICE: &str = "take another snapshot, or restore from another backup";

pub(super) fn corrupt(name: &str, reason: impl Into<String>) -> StorageError {
    StorageError::Corrupt {
        file: name.into(),
        offset: None,
        first_missing: None,
        reason: reason.into(),
        action: ADVICE.into(),
    }
}

pub(super) fn length(source: &impl ReadAt, name: &str) -> Result<u64, StorageError> {
    let bytes = source.bytes();
    bytes.map_err(|e| StorageError::io(name, "read the length of", e))
}

pub(super) fn read_at(
    source: &impl ReadAt,
    name: &str,
    offset: u64,
    buf: &mut [u8],
) -> Result<(), StorageError> {
    let read = source.read_at(offset, buf);
    read.map_err(|e| match e.kind() {
        io::ErrorKind::UnexpectedEof => corrupt(name, "the file is truncated"),
        _ => StorageError::io(name, "read", e),
    })
}
