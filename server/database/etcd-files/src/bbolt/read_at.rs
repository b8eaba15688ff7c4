//! Random-access reads from memory or a file.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_storage::{DiskFile, StorageError};

/// Bytes that a [`ReadAhead`] reads after a jump, and at most while the reads are in order.
const WINDOW_BYTES_MIN: u64 = 4 << 10;
const WINDOW_BYTES_MAX: u64 = 128 << 10;

/// Source of bytes that can be read at any offset.
pub trait ReadAt {
    /// Returns the total length in bytes.
    fn bytes(&self) -> io::Result<u64>;

    /// Fills `buf` with the bytes at `offset`.
    ///
    /// Returns `UnexpectedEof` if the source ends before `buf` is full.
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()>;
}

impl<S: ReadAt + ?Sized> ReadAt for &S {
    fn bytes(&self) -> io::Result<u64> {
        S::bytes(self)
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        S::read_at(self, offset, buf)
    }
}

impl ReadAt for [u8] {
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

/// The part of a source that was read last. Pages mostly follow each other, so that one read serves many of them.
#[derive(Debug)]
pub(super) struct ReadAhead {
    start: u64,
    window: Bytes,
    /// Offset at which reading ahead stops.
    limit: u64,
}

impl ReadAhead {
    pub(super) const fn new(limit: u64) -> Self {
        Self {
            start: 0,
            window: Bytes::new(),
            limit,
        }
    }

    /// Returns a range of the source. The caller has limited its length.
    pub(super) fn read(
        &mut self,
        source: &impl ReadAt,
        name: &str,
        range: Range<u64>,
    ) -> Result<Bytes, StorageError> {
        let window_bytes = self.window.len() as u64;
        let end = self.start + window_bytes;

        if range.start < self.start || range.end > end {
            let is_in_order = (self.start..end + window_bytes).contains(&range.start);
            let ahead = if is_in_order { 2 * window_bytes } else { 0 };
            let ahead = ahead.clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX);
            let until = (range.start + ahead).min(self.limit).max(range.end);

            let mut window = vec![0; to_usize(until - range.start)];
            read_at(source, name, range.start, &mut window)?;
            (self.start, self.window) = (range.start, window.into());
        }

        let within = to_usize(range.start - self.start)..to_usize(range.end - self.start);
        Ok(self.window.slice(within))
    }
}

fn to_usize(bytes: u64) -> usize {
    usize::try_from(bytes).expect("the size of a page is limited")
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
