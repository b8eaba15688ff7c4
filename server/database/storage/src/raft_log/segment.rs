//! Segment files: names and header block.
//!
//! | bytes | field |
//! |---|---|
//! | 0..8 | magic `KVORUMLG` |
//! | 8..12 | format version |
//! | 12..16 | CRC-32C of bytes 0..12 and 16..64 |
//! | 16..24 | file ID, incremented with each segment, also when a file is reused |
//! | 24..32 | salt, which prevents a stored value from looking like a frame |
//! | 32..40 | length of the file, to detect truncation |
//! | 40..64 | zero |
//!
//! All format versions keep this layout of the first 64 bytes, so that an old build can report a newer version. All
//! numbers are little-endian.

use std::path::Path;

use crate::aligned_buffer::BLOCK;
use crate::byte_array::{array4, array8};
use crate::error::StorageError;

/// Format version that this build reads and writes.
pub(crate) const FORMAT: u32 = 2;

const MAGIC: &[u8; 8] = b"KVORUMLG";
const HEADER_LEN: usize = 64;

/// File ID and salt of a segment. Part of all checksums in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentId {
    pub(crate) file_id: u64,
    pub(crate) salt: u64,
}

impl SegmentId {
    /// Returns the file name. Names sort by file ID.
    pub(crate) fn name(self) -> String {
        name(self.file_id)
    }

    /// Returns the header block of a file with `bytes` bytes.
    pub(crate) fn header(self, bytes: u64) -> Vec<u8> {
        let mut block = vec![0; BLOCK];
        block[0..8].copy_from_slice(MAGIC);
        block[8..12].copy_from_slice(&FORMAT.to_le_bytes());
        block[16..24].copy_from_slice(&self.file_id.to_le_bytes());
        block[24..32].copy_from_slice(&self.salt.to_le_bytes());
        block[32..40].copy_from_slice(&bytes.to_le_bytes());
        let crc = header_crc(&block);
        block[12..16].copy_from_slice(&crc.to_le_bytes());
        block
    }

    /// Takes the salt from a header block without checking it. If it is wrong, no frame passes its checksums.
    pub(crate) fn unchecked(block: &[u8], file_id: u64) -> Self {
        Self {
            file_id,
            salt: u64::from_le_bytes(array8(&block[24..])),
        }
    }

    /// Decodes and checks the header block of the file with this ID and a length of `bytes` bytes.
    pub(crate) fn parse(
        block: &[u8],
        file_id: u64,
        bytes: u64,
        path: &Path,
    ) -> Result<Self, StorageError> {
        if block.len() < HEADER_LEN || &block[0..8] != MAGIC {
            return Err(StorageError::corrupt(
                path,
                0,
                "bad magic: not a kvorum log file, or corrupt",
            ));
        }
        if u32::from_le_bytes(array4(&block[12..])) != header_crc(block) {
            return Err(StorageError::corrupt(
                path,
                8,
                "file header checksum mismatch",
            ));
        }

        let format = u32::from_le_bytes(array4(&block[8..]));
        StorageError::check_format(path, format, FORMAT)?;

        let id = Self::unchecked(block, u64::from_le_bytes(array8(&block[16..])));
        if id.file_id != file_id {
            let reason = format!("the file name does not match segment ID {}", id.file_id);
            return Err(StorageError::corrupt(path, 16, reason));
        }

        let expected = u64::from_le_bytes(array8(&block[32..]));
        if bytes != expected {
            let reason = format!("the file has {bytes} bytes, expected {expected}");
            return Err(StorageError::corrupt(path, bytes.min(expected), reason));
        }

        Ok(id)
    }
}

fn header_crc(block: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&block[..12]), &block[16..HEADER_LEN])
}

/// Returns the name of a complete segment.
pub(crate) fn name(file_id: u64) -> String {
    format!("{file_id:016x}.log")
}

/// Returns the name of an incomplete segment, which never contains data.
pub(crate) fn new_name(file_id: u64) -> String {
    format!("{file_id:016x}.new")
}

/// Returns the name of a spare file, which was a segment and can be reused.
pub(crate) fn spare_name(file_id: u64) -> String {
    format!("{file_id:016x}.spare")
}

/// Returns the name of a segment that a repair has replaced.
pub(crate) fn corrupt_name(file_id: u64) -> String {
    format!("{file_id:016x}.corrupt")
}

/// Parsed name of a file in the log directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FileName {
    Segment(u64),
    New(u64),
    Spare(u64),
    Corrupt(u64),
}

impl FileName {
    /// Parses a file name; `None` for unknown files, which are ignored.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let (stem, kind) = name.split_once('.')?;
        if stem.len() != 16 || !stem.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f')) {
            return None;
        }

        let id = u64::from_str_radix(stem, 16).ok()?;
        match kind {
            "log" => Some(Self::Segment(id)),
            "new" => Some(Self::New(id)),
            "spare" => Some(Self::Spare(id)),
            "corrupt" => Some(Self::Corrupt(id)),
            _ => None,
        }
    }

    pub(crate) fn file_id(self) -> u64 {
        match self {
            Self::Segment(id) | Self::New(id) | Self::Spare(id) | Self::Corrupt(id) => id,
        }
    }
}

/// Rounds up to whole blocks.
pub(crate) const fn round_up_to_block(len: usize) -> usize {
    len.div_ceil(BLOCK) * BLOCK
}
