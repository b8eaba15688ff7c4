//! The key of a declared user: its digest in the configuration file, and the certificate in which TLS carries it.

use std::fmt;

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use rcgen::{
    CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyUsagePurpose, PublicKeyData as _,
};
use time::OffsetDateTime;

use crate::chain::sha256;
use crate::{KeyPair, PkiError, certificates_to_pem};

const PREFIX: &str = "sha256:";

/// SHA-256 of a public key's SubjectPublicKeyInfo. Its text is `sha256:` and 64 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PublicKeyDigest(pub [u8; 32]);

impl PublicKeyDigest {
    /// Returns the digest of a key pair's public key.
    #[must_use]
    pub fn of(key: &KeyPair) -> Self {
        Self(sha256(&key.signing().subject_public_key_info()))
    }

    /// Parses the text of a digest.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let digits = text.strip_prefix(PREFIX)?;
        let bytes = HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok()?;
        bytes.try_into().ok().map(Self)
    }
}

impl fmt::Display for PublicKeyDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}", HEXLOWER.encode(&self.0))
    }
}

/// Returns a self-signed client certificate as PEM. Members read only its key, and it is valid at any date so that no client
/// library objects to it.
pub fn declared_certificate(key: &KeyPair, name: &str) -> Result<String, PkiError> {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = OffsetDateTime::UNIX_EPOCH;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];

    let certificate = params.self_signed(key.signing())?;
    Ok(certificates_to_pem([certificate.der()]))
}
