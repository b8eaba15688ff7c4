//! Snapshots in backups are compressed with gzip before they are encrypted, as nothing can compress them afterwards.
//!
//! Change files are not compressed. They have few values each, so their size would reveal something about the content.

use std::io::{self, Read, Write};

use bytes::Bytes;
use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;

use super::encryption::{self, DecryptionKeys, EncryptionError, Encryptor, PublicKey};

/// Streaming compressor and encryptor for one snapshot.
pub(crate) struct SnapshotEncoder {
    compressor: GzEncoder<Vec<u8>>,
    encryptor: Encryptor,
}

impl SnapshotEncoder {
    /// Starts a file that the private key of any of `public_keys` can decrypt. Fails if there are no keys.
    pub(crate) fn new(public_keys: &[PublicKey]) -> Result<Self, EncryptionError> {
        Ok(Self {
            // Higher levels take several times as long, for a few percent.
            compressor: GzEncoder::new(Vec::new(), Compression::new(3)),
            encryptor: Encryptor::new(public_keys)?,
        })
    }

    /// Appends a part of the snapshot and returns the output produced so far, which may be empty.
    pub(crate) fn update(&mut self, part: &[u8]) -> Result<Bytes, EncryptionError> {
        self.compressor
            .write_all(part)
            .map_err(|_| EncryptionError::Encrypt)?;
        self.encryptor
            .update(&std::mem::take(self.compressor.get_mut()))
    }

    /// Returns the remaining output.
    pub(crate) fn finish(mut self) -> Result<Bytes, EncryptionError> {
        let rest = self
            .compressor
            .finish()
            .map_err(|_| EncryptionError::Encrypt)?;
        let head = self.encryptor.update(&rest)?;
        Ok([head, self.encryptor.finish()?].concat().into())
    }
}

/// Decrypts and decompresses a snapshot. The outer error is a failure to write, the inner one a failure to decode.
pub(crate) fn decode_snapshot(
    input: impl Read,
    keys: &DecryptionKeys,
    output: &mut impl Write,
) -> io::Result<Result<(), EncryptionError>> {
    match encryption::open(input, keys) {
        // This decoder reads to the end of its input, so that the last chunk is authenticated too.
        Ok(compressed) => encryption::copy_payload(MultiGzDecoder::new(compressed), output),
        Err(error) => Ok(Err(error)),
    }
}
