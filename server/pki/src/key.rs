//! Private keys, which are erased from memory on drop.
//!
//! ring and rustls keep working copies that are not erased. Therefore the process disables core dumps.

use std::fmt;

use rcgen::{PKCS_ECDSA_P256_SHA256, PublicKeyData as _};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, pem::PemObject};
use zeroize::{Zeroize, Zeroizing};

use crate::der::parsed;
use crate::{PkiError, pem};

/// P-256 key pair.
pub struct KeyPair(Zeroizing<rcgen::KeyPair>);

impl KeyPair {
    /// Generates a key pair.
    pub fn generate() -> Result<Self, PkiError> {
        let key = rcgen::KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        Ok(Self(Zeroizing::new(key)))
    }

    /// Parses the bytes returned by [`KeyPair::pkcs8`].
    pub fn from_pkcs8(der: &[u8]) -> Result<Self, PkiError> {
        let der = PrivatePkcs8KeyDer::from(der);
        // Hide the library's error, which is technical and could contain parts of the key.
        rcgen::KeyPair::from_pkcs8_der_and_sign_algo(&der, &PKCS_ECDSA_P256_SHA256)
            .map(|key| Self(Zeroizing::new(key)))
            .map_err(|_| PkiError::Key("it is damaged, or not a P-256 key in PKCS#8".to_owned()))
    }

    /// Parses the first private key in a PEM text.
    pub fn from_pem(text: &[u8]) -> Result<Self, PkiError> {
        let mut key = PrivateKeyDer::from_pem_slice(text)
            .map_err(|_| PkiError::Pem("there is no private key in it".to_owned()))?;
        let read = Self::from_pkcs8(key.secret_der());
        key.zeroize();
        read
    }

    /// Returns the unencrypted private key as PKCS #8 DER.
    #[must_use]
    pub fn pkcs8(&self) -> &[u8] {
        self.0.serialized_der()
    }

    /// Returns the unencrypted private key as PEM.
    #[must_use]
    pub fn to_pem(&self) -> Zeroizing<String> {
        pem::encode("PRIVATE KEY", self.pkcs8())
    }

    pub(crate) fn signing(&self) -> &rcgen::KeyPair {
        &self.0
    }

    pub(crate) fn private_der(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(self.pkcs8().to_vec()))
    }

    /// Checks that a certificate is for this key.
    pub(crate) fn check_certificate(
        &self,
        certificate: &CertificateDer<'_>,
    ) -> Result<(), PkiError> {
        if parsed(certificate)?.public_key().raw == self.0.subject_public_key_info() {
            Ok(())
        } else {
            Err(PkiError::KeyMismatch)
        }
    }
}

impl fmt::Debug for KeyPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyPair(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_survives_both_of_its_forms() {
        let key = KeyPair::generate().expect("random");
        let again = KeyPair::from_pkcs8(key.pkcs8()).expect("its own form");
        assert_eq!(again.pkcs8(), key.pkcs8());
        let again = KeyPair::from_pem(key.to_pem().as_bytes()).expect("its own text");
        assert_eq!(again.pkcs8(), key.pkcs8());
    }

    #[test]
    fn nothing_shows_a_key() {
        let key = KeyPair::generate().expect("random");
        assert_eq!(format!("{key:?}"), "KeyPair(…)");
        let mut damaged = key.pkcs8().to_vec();
        damaged.pop();

        let error = KeyPair::from_pkcs8(&damaged)
            .expect_err("cut off")
            .to_string();
        assert!(error.contains("damaged"), "{error}");

        KeyPair::from_pem(b"-----BEGIN PRIVATE KEY-----\nAAAA\n").expect_err("cut off");
        KeyPair::from_pem(b"").expect_err("empty");
    }

    #[test]
    fn a_key_of_another_kind_is_refused() {
        let other = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).expect("random");
        KeyPair::from_pkcs8(other.serialized_der()).expect_err("P-384");
    }
}
