//! Private keys, which are erased from memory on drop.
//!
//! rustls keeps working copies that are not erased. Therefore the process disables core dumps.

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
            .map_err(|_| PkiError::Key("corrupt, or not a P-256 key in PKCS#8 format".to_owned()))
    }

    /// Parses the first private key in a PEM text.
    pub fn from_pem(text: &[u8]) -> Result<Self, PkiError> {
        let mut key = PrivateKeyDer::from_pem_slice(text)
            .map_err(|error| PkiError::Key(pem::describe_pem_error(&error)))?;
        let result = Self::from_pkcs8(key.secret_der());
        key.zeroize();
        result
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
    fn round_trips_through_pkcs8_and_pem() {
        let key = KeyPair::generate().expect("random");
        let decoded = KeyPair::from_pkcs8(key.pkcs8()).expect("valid PKCS#8");
        assert_eq!(decoded.pkcs8(), key.pkcs8());
        let decoded = KeyPair::from_pem(key.to_pem().as_bytes()).expect("valid PEM");
        assert_eq!(decoded.pkcs8(), key.pkcs8());
    }

    #[test]
    fn redacts_debug_output_and_rejects_truncated_keys() {
        let key = KeyPair::generate().expect("random");
        assert_eq!(format!("{key:?}"), "KeyPair(…)");
        let mut truncated = key.pkcs8().to_vec();
        truncated.pop();

        let error = KeyPair::from_pkcs8(&truncated)
            .expect_err("truncated")
            .to_string();
        assert!(error.contains("corrupt"), "{error}");

        KeyPair::from_pem(b"-----BEGIN PRIVATE KEY-----\nAAAA\n").expect_err("truncated");
        KeyPair::from_pem(b"").expect_err("empty");
    }

    #[test]
    fn rejects_other_curves() {
        let other = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).expect("random");
        KeyPair::from_pkcs8(other.serialized_der()).expect_err("P-384");
    }
}
