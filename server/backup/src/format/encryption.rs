//! Encryption of files to public keys, in the format of `age` (age-encryption.org/v1), so that its program opens them, too.
//!
//! A header has the random key of the file, encrypted to each public key. The content follows in chunks, each with its
//! own authentication, so that files of any size need little memory.

mod header;
mod keys;

use bytes::Bytes;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::error::Unspecified;
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{SecureRandom as _, SystemRandom};
use zeroize::Zeroizing;

use header::Header;
pub use keys::{KeyError, PrivateKey, PublicKey};

const CHUNK_BYTES: usize = 64 << 10;
const TAG_BYTES: usize = 16;
const SALT_BYTES: usize = 16;

/// Reason for which a file cannot be encrypted or opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncryptionError {
    /// The file is encrypted, and there is no private key.
    #[error("it is encrypted: give the file with the private key, --private-key FILE")]
    NoKey,
    /// No key opens the file.
    #[error(
        "it is encrypted to another key: give the private key of one that the setting backup-public-keys had when it was \
         saved"
    )]
    WrongKey,
    /// It does not begin like an encrypted file.
    #[error("it is no encrypted file, or its beginning is damaged")]
    Unknown,
    /// The content does not have its checksums.
    #[error("it is damaged or incomplete")]
    Damaged,
    /// The system has no random numbers, or the file is too large for the format.
    #[error("it cannot be encrypted: the system has no random numbers")]
    Cipher,
}

impl From<Unspecified> for EncryptionError {
    fn from(_: Unspecified) -> Self {
        Self::Cipher
    }
}

/// Random key of one file.
#[derive(Clone)]
pub struct FileKey(Zeroizing<[u8; 16]>);

impl std::fmt::Debug for FileKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("FileKey")
    }
}

/// Keys of which one opens a file.
#[derive(Clone, Debug)]
pub enum DecryptionKeys {
    /// Private keys of an administrator.
    Private(Vec<PrivateKey>),
    /// Key of this file, which is known to the process that has written it.
    File(FileKey),
}

fn random<const BYTES: usize>() -> Result<Zeroizing<[u8; BYTES]>, EncryptionError> {
    let mut bytes = Zeroizing::new([0; BYTES]);
    SystemRandom::new().fill(&mut *bytes)?;
    Ok(bytes)
}

/// Derives a key for one purpose.
fn derive_key(secret: &[u8], salt: &[u8], purpose: &[u8]) -> Result<LessSafeKey, Unspecified> {
    let secret = Salt::new(HKDF_SHA256, salt).extract(secret);
    let purpose = [purpose];
    let key = secret.expand(&purpose, &CHACHA20_POLY1305)?;
    Ok(LessSafeKey::new(UnboundKey::from(key)))
}

/// Content of a file on its way through the cipher.
struct Chunks {
    key: LessSafeKey,
    next: u64,
    waiting: Vec<u8>,
}

impl Chunks {
    fn new(key: &FileKey, salt: &[u8]) -> Result<Self, Unspecified> {
        Ok(Self {
            key: derive_key(&*key.0, salt, b"payload")?,
            next: 0,
            waiting: Vec::new(),
        })
    }

    /// Returns the number that no other chunk has. The last byte tells the last chunk.
    fn nonce(&mut self, is_last: bool) -> Nonce {
        let mut nonce = [0; NONCE_LEN];
        nonce[3..11].copy_from_slice(&self.next.to_be_bytes());
        nonce[11] = u8::from(is_last);
        self.next += 1;
        Nonce::assume_unique_for_key(nonce)
    }

    fn seal(&mut self, mut chunk: Vec<u8>, is_last: bool) -> Result<Vec<u8>, Unspecified> {
        let nonce = self.nonce(is_last);
        self.key
            .seal_in_place_append_tag(nonce, Aad::empty(), &mut chunk)?;
        Ok(chunk)
    }

    fn open(&mut self, mut chunk: Vec<u8>, is_last: bool) -> Result<Vec<u8>, Unspecified> {
        // Only an empty file has an empty chunk.
        let is_empty = chunk.len() <= TAG_BYTES && self.next > 0;
        let nonce = self.nonce(is_last);
        let length = self
            .key
            .open_in_place(nonce, Aad::empty(), &mut chunk)?
            .len();
        chunk.truncate(length);

        if is_empty {
            Err(Unspecified)
        } else {
            Ok(chunk)
        }
    }

    /// Adds bytes, and passes all chunks of this size to `cipher` after which there is more.
    fn pass(
        &mut self,
        bytes: &[u8],
        size: usize,
        cipher: impl Fn(&mut Self, Vec<u8>, bool) -> Result<Vec<u8>, Unspecified>,
    ) -> Result<Bytes, Unspecified> {
        self.waiting.extend_from_slice(bytes);
        let mut passed = Vec::new();
        while self.waiting.len() > size {
            let rest = self.waiting.split_off(size);
            let chunk = std::mem::replace(&mut self.waiting, rest);
            passed.append(&mut cipher(self, chunk, false)?);
        }
        Ok(passed.into())
    }
}

/// Encrypts one file, part by part.
pub struct Encryptor {
    chunks: Chunks,
    /// Beginning of the file, until it is written.
    header: Vec<u8>,
    key: FileKey,
}

impl Encryptor {
    /// Begins a file that any of the private keys opens.
    ///
    /// # Errors
    /// Returns an error if the system has no random numbers.
    pub fn new(public_keys: &[PublicKey]) -> Result<Self, EncryptionError> {
        let key = FileKey(random()?);
        let salt = random::<SALT_BYTES>()?;
        let mut header = header::encode(&key, public_keys)?;
        header.extend_from_slice(&*salt);
        Ok(Self {
            chunks: Chunks::new(&key, &*salt)?,
            header,
            key,
        })
    }

    /// Returns the key that opens this file.
    #[must_use]
    pub fn file_key(&self) -> FileKey {
        self.key.clone()
    }

    /// Takes a part of the content, and returns the next part of the file.
    ///
    /// # Errors
    /// Returns an error if the file is too large.
    pub fn update(&mut self, content: &[u8]) -> Result<Bytes, EncryptionError> {
        let chunks = self.chunks.pass(content, CHUNK_BYTES, Chunks::seal)?;
        let begin = std::mem::take(&mut self.header);
        Ok(if begin.is_empty() {
            chunks
        } else {
            [&begin[..], &chunks].concat().into()
        })
    }

    /// Returns the end of the file.
    ///
    /// # Errors
    /// Returns an error if the file is too large.
    pub fn finish(mut self) -> Result<Bytes, EncryptionError> {
        let last = std::mem::take(&mut self.chunks.waiting);
        let last = self.chunks.seal(last, true)?;
        Ok([self.header, last].concat().into())
    }
}

/// Encrypts a small file.
///
/// # Errors
/// Returns an error if the system has no random numbers.
pub fn encrypt(content: &[u8], public_keys: &[PublicKey]) -> Result<Bytes, EncryptionError> {
    let mut encryptor = Encryptor::new(public_keys)?;
    let begin = encryptor.update(content)?;
    Ok([begin, encryptor.finish()?].concat().into())
}

/// Decrypts one file, part by part.
pub(crate) struct Decryptor<'a> {
    keys: &'a DecryptionKeys,
    /// Bytes of an incomplete header.
    begin: Vec<u8>,
    chunks: Option<Chunks>,
}

impl<'a> Decryptor<'a> {
    pub(crate) const fn new(keys: &'a DecryptionKeys) -> Self {
        Self {
            keys,
            begin: Vec::new(),
            chunks: None,
        }
    }

    /// Takes a part of the file, and returns the next part of the content.
    pub(crate) fn update(&mut self, file: &[u8]) -> Result<Bytes, EncryptionError> {
        if let Some(chunks) = &mut self.chunks {
            return open(chunks, file);
        }

        self.begin.extend_from_slice(file);
        let Some((header, rest)) = Header::split(&self.begin)? else {
            return Ok(Bytes::new());
        };
        let Some((salt, rest)) = rest.split_at_checked(SALT_BYTES) else {
            return Ok(Bytes::new());
        };

        let key = header.open(self.keys)?;
        let mut chunks = Chunks::new(&key, salt)?;
        let content = open(&mut chunks, rest);
        self.chunks = Some(chunks);
        content
    }

    /// Returns the end of the content.
    pub(crate) fn finish(self) -> Result<Bytes, EncryptionError> {
        let mut chunks = self.chunks.ok_or(EncryptionError::Damaged)?;
        let last = std::mem::take(&mut chunks.waiting);
        let last = chunks.open(last, true);
        last.map(Bytes::from).map_err(|_| EncryptionError::Damaged)
    }
}

fn open(chunks: &mut Chunks, file: &[u8]) -> Result<Bytes, EncryptionError> {
    let opened = chunks.pass(file, CHUNK_BYTES + TAG_BYTES, Chunks::open);
    opened.map_err(|_| EncryptionError::Damaged)
}

/// Decrypts a small file.
pub(crate) fn decrypt(file: &[u8], keys: &DecryptionKeys) -> Result<Bytes, EncryptionError> {
    let mut decryptor = Decryptor::new(keys);
    let begin = decryptor.update(file)?;
    Ok([begin, decryptor.finish()?].concat().into())
}

#[cfg(test)]
mod tests;
