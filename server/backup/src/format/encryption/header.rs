//! Beginning of an encrypted file: its key, encrypted to each public key.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use ring::aead::{Aad, Nonce};
use ring::error::Unspecified;
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::hmac;
use x25519_dalek::{PublicKey as Point, SharedSecret, StaticSecret};
use zeroize::Zeroizing;

use super::{DecryptionKeys, EncryptionError, FileKey, PrivateKey, PublicKey, derive_key, random};

const VERSION: &str = "age-encryption.org/v1\n";
/// Purpose of the keys that encrypt the key of the file, and the name of these lines.
const PURPOSE: &[u8] = b"age-encryption.org/v1/X25519";
const KIND: &str = "-> X25519 ";
const END: &str = "---";
/// Far above the size of a header for a hundred keys.
const BYTES_MAX: usize = 64 << 10;

/// Returns the header of a new file.
pub(super) fn encode(key: &FileKey, public_keys: &[PublicKey]) -> Result<Vec<u8>, EncryptionError> {
    let mut text = VERSION.to_owned();
    for public in public_keys {
        let once = StaticSecret::from(*random::<32>()?);
        let sender = Point::from(&once);
        let mut body = key.0.to_vec();
        let cipher = wrapping_key(&once.diffie_hellman(&public.0), &sender, &public.0)?;
        cipher.seal_in_place_append_tag(zero(), Aad::empty(), &mut body)?;
        let [sender, body] = [sender.as_bytes(), &body[..]].map(|it| BASE64.encode(it));
        text += &format!("{KIND}{sender}\n{body}\n");
    }

    text += END;
    let checksum = hmac::sign(&checksum_key(key)?, text.as_bytes());
    text += &format!(" {}\n", BASE64.encode(checksum));
    Ok(text.into_bytes())
}

/// Each of these keys encrypts only once.
fn zero() -> Nonce {
    Nonce::assume_unique_for_key([0; ring::aead::NONCE_LEN])
}

fn wrapping_key(
    shared: &SharedSecret,
    sender: &Point,
    receiver: &Point,
) -> Result<ring::aead::LessSafeKey, Unspecified> {
    if !shared.was_contributory() {
        return Err(Unspecified);
    }
    let salt = [*sender.as_bytes(), *receiver.as_bytes()].concat();
    derive_key(shared.as_bytes(), &salt, PURPOSE)
}

fn checksum_key(key: &FileKey) -> Result<hmac::Key, Unspecified> {
    let secret = Salt::new(HKDF_SHA256, &[]).extract(&*key.0);
    Ok(secret.expand(&[b"header"], hmac::HMAC_SHA256)?.into())
}

/// Header of a file.
pub(super) struct Header<'a> {
    text: &'a str,
    /// Length of what the checksum covers.
    covered: usize,
}

impl<'a> Header<'a> {
    /// Returns the header at the beginning of a file and what follows, or `None` if more bytes are needed.
    pub(super) fn split(file: &'a [u8]) -> Result<Option<(Self, &'a [u8])>, EncryptionError> {
        let known = file.len().min(VERSION.len());
        if file[..known] != VERSION.as_bytes()[..known] {
            return Err(EncryptionError::Unknown);
        }

        let mut covered = 0;
        for line in file.split_inclusive(|byte| *byte == b'\n') {
            let is_end = line.starts_with(END.as_bytes());
            if !line.ends_with(b"\n") {
                break;
            }
            if is_end {
                let (text, rest) = file.split_at(covered + line.len());
                let text = std::str::from_utf8(text).map_err(|_| EncryptionError::Unknown)?;
                covered += END.len();
                return Ok(Some((Self { text, covered }, rest)));
            }

            covered += line.len();
        }

        if file.len() > BYTES_MAX {
            Err(EncryptionError::Unknown)
        } else {
            Ok(None)
        }
    }

    /// Returns the key of the file.
    pub(super) fn open(&self, keys: &DecryptionKeys) -> Result<FileKey, EncryptionError> {
        let key = match keys {
            DecryptionKeys::File(key) => key.clone(),
            DecryptionKeys::Private(keys) if keys.is_empty() => return Err(EncryptionError::NoKey),
            DecryptionKeys::Private(keys) => {
                let found = keys.iter().find_map(|key| self.open_with(key));
                found.ok_or(EncryptionError::WrongKey)?
            }
        };

        let (text, checksum) = self.text.split_at(self.covered);
        let checksum = checksum
            .strip_prefix(' ')
            .and_then(|it| it.strip_suffix('\n'));
        let checksum = checksum.and_then(|it| BASE64.decode(it).ok());
        let checksum = checksum.ok_or(EncryptionError::Damaged)?;
        let verified = hmac::verify(&checksum_key(&key)?, text.as_bytes(), &checksum);
        verified.map_err(|_| EncryptionError::Damaged)?;
        Ok(key)
    }

    fn open_with(&self, key: &PrivateKey) -> Option<FileKey> {
        let mut lines = self.text.lines();
        let own = key.public_key().0;
        std::iter::from_fn(|| {
            let sender = lines.find_map(|line| line.strip_prefix(KIND))?;
            Some((sender, lines.next()?))
        })
        .find_map(|(sender, body)| {
            let sender: [u8; 32] = BASE64.decode(sender).ok()?.try_into().ok()?;
            let sender = Point::from(sender);
            let cipher = wrapping_key(&key.0.diffie_hellman(&sender), &sender, &own).ok()?;
            let mut body = BASE64.decode(body).ok()?;
            let opened = cipher.open_in_place(zero(), Aad::empty(), &mut body).ok()?;
            Some(FileKey(Zeroizing::new(
                <[u8; 16]>::try_from(&*opened).ok()?,
            )))
        })
    }
}
