//! Public-key encryption of backup files in the [age](https://age-encryption.org/v1) format, which the `age` tool can
//! also decrypt. The payload is authenticated in chunks, so files of any size need little memory.

use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::sync::mpsc;

use age::DecryptError;
use age::stream::StreamWriter;
use bytes::Bytes;

pub(crate) use kvorum_pki::age_keys::PublicKey;
pub use kvorum_pki::age_keys::{DecryptionKeys, PrivateKey};

/// Size of a plaintext chunk in the age format.
const CHUNK_BYTES: usize = 64 << 10;

/// Error encrypting or decrypting a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncryptionError {
    #[error("the file was encrypted for another recovery key")]
    WrongKey,
    #[error("not an age-encrypted file, or its header is corrupt")]
    UnknownFormat,
    /// The file ends within the header or at a chunk boundary.
    #[error("the encrypted file is truncated")]
    Truncated,
    /// Authentication failed. Truncation within a chunk is indistinguishable from corruption.
    #[error("checksum mismatch: the encrypted file is corrupt or incomplete")]
    Corrupt,
    #[error("failed to encrypt the file")]
    Encrypt,
}

/// Streaming encryptor for one file.
pub(crate) struct Encryptor {
    writer: StreamWriter<ChannelWriter>,
    /// `StreamWriter` gives no access to its output before it is finished, so the ciphertext comes through a channel.
    ciphertext: mpsc::Receiver<Vec<u8>>,
}

impl Encryptor {
    /// Starts a file that the private key of any of `public_keys` can decrypt. Fails if there are no keys.
    pub(crate) fn new(public_keys: &[PublicKey]) -> Result<Self, EncryptionError> {
        let recipients = public_keys.iter().map(PublicKey::as_recipient);
        let encryptor =
            age::Encryptor::with_recipients(recipients).map_err(|_| EncryptionError::Encrypt)?;

        let (sender, ciphertext) = mpsc::channel();
        let writer = encryptor
            .wrap_output(ChannelWriter(sender))
            .map_err(|_| EncryptionError::Encrypt)?;
        Ok(Self { writer, ciphertext })
    }

    /// Appends plaintext and returns the ciphertext produced so far, which may be empty.
    pub(crate) fn update(&mut self, plaintext: &[u8]) -> Result<Bytes, EncryptionError> {
        self.writer
            .write_all(plaintext)
            .map_err(|_| EncryptionError::Encrypt)?;
        Ok(drain(&self.ciphertext))
    }

    /// Returns the remaining ciphertext.
    pub(crate) fn finish(self) -> Result<Bytes, EncryptionError> {
        self.writer.finish().map_err(|_| EncryptionError::Encrypt)?;
        Ok(drain(&self.ciphertext))
    }
}

struct ChannelWriter(mpsc::Sender<Vec<u8>>);

impl Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.send(bytes.to_vec()).map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn drain(receiver: &mpsc::Receiver<Vec<u8>>) -> Bytes {
    receiver.try_iter().collect::<Vec<_>>().concat().into()
}

/// Encrypts the parts of a file in memory, and drops each before it takes the next.
pub(crate) fn encrypt(
    plaintext: impl IntoIterator<Item: AsRef<[u8]>>,
    public_keys: &[PublicKey],
) -> Result<Vec<Bytes>, EncryptionError> {
    let mut encryptor = Encryptor::new(public_keys)?;
    let mut ciphertext = Vec::new();
    for part in plaintext {
        let encrypted = encryptor.update(part.as_ref())?;
        if !encrypted.is_empty() {
            ciphertext.push(encrypted);
        }
    }
    ciphertext.push(encryptor.finish()?);
    Ok(ciphertext)
}

/// Decrypts a file in memory.
pub(crate) fn decrypt(file: &[u8], keys: &DecryptionKeys) -> Result<Bytes, EncryptionError> {
    let mut plaintext = Vec::with_capacity(file.len());
    open(file, keys)?
        .read_to_end(&mut plaintext)
        .map_err(payload_error)?;
    Ok(plaintext.into())
}

/// Copies the plaintext of a file. The outer error is a failure to write, the inner one a failure to decrypt.
pub(super) fn copy_payload(
    mut reader: impl Read,
    output: &mut impl Write,
) -> io::Result<Result<(), EncryptionError>> {
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        match reader.read(&mut buffer) {
            Ok(0) => return Ok(Ok(())),
            Ok(length) => output.write_all(&buffer[..length])?,
            Err(error) => return Ok(Err(payload_error(error))),
        }
    }
}

/// Reads and authenticates the header, and returns a reader for the plaintext.
pub(super) fn open(input: impl Read, keys: &DecryptionKeys) -> Result<impl Read, EncryptionError> {
    let decryptor = age::Decryptor::new_buffered(BufReader::new(input)).map_err(header_error)?;
    decryptor.decrypt(keys.identities()).map_err(header_error)
}

fn header_error(error: DecryptError) -> EncryptionError {
    match error {
        DecryptError::NoMatchingKeys => EncryptionError::WrongKey,
        DecryptError::InvalidHeader | DecryptError::UnknownFormat => EncryptionError::UnknownFormat,
        DecryptError::Io(error) => payload_error(error),
        _ => EncryptionError::Corrupt,
    }
}

fn payload_error(error: io::Error) -> EncryptionError {
    match error.kind() {
        ErrorKind::UnexpectedEof => EncryptionError::Truncated,
        _ => EncryptionError::Corrupt,
    }
}

#[cfg(test)]
mod tests;
