//! SHA-256 trailer of a snapshot file. Covers all preceding bytes, so that a truncated stream is detected.

use data_encoding::HEXLOWER;
use kvorum_storage::StorageError;
use sha2::{Digest, Sha256};

use super::read_at::{ReadAt, corrupt, length, read_at};

/// Length of the trailer in bytes.
pub const DIGEST_BYTES: usize = 32;

/// Page sizes are multiples of this. A file whose length is 32 above a multiple has a trailer, by etcd's own rule.
const SECTOR_BYTES: u64 = 512;
const CHUNK_BYTES: usize = 128 << 10;

/// Requirements on the SHA-256 trailer of a snapshot file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChecksumPolicy {
    /// The trailer must be present and correct. For files received as a stream.
    Required,
    /// The trailer may be missing, as in a database file from a data directory. If present, it must be correct.
    Optional,
    /// The trailer is not verified.
    Ignored,
}

/// Incremental SHA-256 computation.
#[derive(Clone, Debug, Default)]
pub struct Sha256Hasher(Sha256);

impl Sha256Hasher {
    /// Adds `bytes` to the digest.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// Returns the digest of all bytes added so far.
    #[must_use]
    pub fn finish(self) -> [u8; DIGEST_BYTES] {
        self.0.finalize().into()
    }
}

/// Verifies the trailer according to `trailer` and returns the number of bytes before it.
pub(super) fn checked_len(
    source: &impl ReadAt,
    name: &str,
    trailer: ChecksumPolicy,
) -> Result<u64, StorageError> {
    let bytes = length(source, name)?;
    let has_trailer = bytes % SECTOR_BYTES == DIGEST_BYTES as u64;
    if !has_trailer {
        return match trailer {
            ChecksumPolicy::Required => Err(corrupt(
                name,
                format!(
                    "missing sha256 checksum (file size {bytes} bytes): the file is truncated or not a snapshot"
                ),
            )),
            ChecksumPolicy::Optional | ChecksumPolicy::Ignored => Ok(bytes),
        };
    }

    let content = bytes - DIGEST_BYTES as u64;
    if trailer == ChecksumPolicy::Ignored {
        return Ok(content);
    }

    let mut stored = [0; DIGEST_BYTES];
    read_at(source, name, content, &mut stored)?;
    let found = digest_of(source, name, content)?;
    if stored == found {
        return Ok(content);
    }

    Err(corrupt(
        name,
        format!(
            "expected sha256 {}, got {}: the file is corrupt or truncated",
            HEXLOWER.encode(&stored),
            HEXLOWER.encode(&found)
        ),
    ))
}

fn digest_of(source: &impl ReadAt, name: &str, bytes: u64) -> Result<[u8; 32], StorageError> {
    let mut digest = Sha256Hasher::default();
    let mut chunk = vec![0; CHUNK_BYTES.min(usize::try_from(bytes).unwrap_or(CHUNK_BYTES))];
    let mut offset = 0;
    while offset < bytes {
        let remaining = usize::try_from(bytes - offset).unwrap_or(CHUNK_BYTES);
        let length = remaining.min(chunk.len());
        let part = chunk.get_mut(..length).unwrap_or_default();
        read_at(source, name, offset, part)?;
        digest.update(part);
        offset += length as u64;
    }

    Ok(digest.finish())
}
