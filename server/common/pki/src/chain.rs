//! Certificate chains, alone and with the private key, and PEM encoding of certificates.

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;
use rustls::sign::CertifiedKey;
use rustls_pki_types::{CertificateDer, pem::PemObject};
use zeroize::Zeroizing;

use crate::crypto_provider::provider;
use crate::der::parsed;
use crate::{KeyPair, PkiError, Serial, Validity, pem};

/// Certificate chain: leaf certificate, then the issuing CA, without the root. After a root rotation, the chain of a
/// server continues with cross-signed roots, newest first, for clients that trust an earlier root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateChain {
    /// All certificates, leaf first. There is at least one.
    pub certificates: Vec<CertificateDer<'static>>,
    /// Serial number of the leaf certificate.
    pub serial: Serial,
    /// Validity period of the leaf certificate.
    pub validity: Validity,
}

impl CertificateChain {
    /// Creates a chain from DER certificates, leaf first. Fails if there is none, or one cannot be parsed.
    pub fn new(certificates: Vec<CertificateDer<'static>>) -> Result<Self, PkiError> {
        let decoded = certificates
            .iter()
            .map(parsed)
            .collect::<Result<Vec<_>, _>>()?;
        let leaf = decoded.first().ok_or(PkiError::NoCertificate)?;
        Ok(Self {
            serial: Serial::from_bytes(leaf.raw_serial()),
            validity: Validity::of(leaf),
            certificates,
        })
    }

    /// Parses a PEM text. Ignores blocks that are not certificates.
    pub fn from_pem(text: &[u8]) -> Result<Self, PkiError> {
        Self::new(certificates_from_pem(text)?)
    }

    /// Encodes the chain as PEM, leaf first.
    #[must_use]
    pub fn to_pem(&self) -> String {
        certificates_to_pem(&self.certificates)
    }

    /// Returns the leaf certificate.
    #[must_use]
    pub fn leaf(&self) -> &CertificateDer<'static> {
        let leaf = self.certificates.first();
        leaf.expect("the constructor rejects empty chains")
    }
}

/// Private key with its certificate chain. They are stored in one file, so that a single rename replaces both.
#[derive(Debug)]
pub struct KeyPairChain {
    /// Private key.
    pub key: KeyPair,
    /// Certificate chain, whose leaf belongs to the key.
    pub chain: CertificateChain,
}

impl KeyPairChain {
    /// Combines a key with its chain. Fails if the leaf certificate belongs to another key.
    pub fn new(key: KeyPair, chain: CertificateChain) -> Result<Self, PkiError> {
        key.check_certificate(chain.leaf())?;
        Ok(Self { key, chain })
    }

    /// Parses the text returned by [`KeyPairChain::to_pem`].
    pub fn from_pem(text: &[u8]) -> Result<Self, PkiError> {
        Self::new(KeyPair::from_pem(text)?, CertificateChain::from_pem(text)?)
    }

    /// Encodes the key and the chain as PEM, key first.
    #[must_use]
    pub fn to_pem(&self) -> Zeroizing<String> {
        Zeroizing::new([self.key.to_pem().as_str(), &self.chain.to_pem()].concat())
    }

    /// Converts to the form that rustls uses.
    pub(crate) fn to_certified_key(&self) -> Result<CertifiedKey, rustls::Error> {
        let chain = self.chain.certificates.clone();
        CertifiedKey::from_der(chain, self.key.private_der(), &provider())
    }
}

/// Returns the fingerprint of a certificate: SHA-256 of its DER encoding, in hexadecimal digits.
#[must_use]
pub fn fingerprint(certificate: &CertificateDer<'_>) -> String {
    HEXLOWER.encode(&sha256(certificate))
}

pub(crate) fn sha256(bytes: &[u8]) -> [u8; 32] {
    let mut hash = [0; 32];
    hash.copy_from_slice(digest(&SHA256, bytes).as_ref());
    hash
}

/// Returns the SHA-256 of the certificate's SubjectPublicKeyInfo. It stays the same when the certificate is renewed
/// with the same key.
pub fn spki_sha256(certificate: &CertificateDer<'_>) -> Result<[u8; 32], PkiError> {
    Ok(sha256(parsed(certificate)?.public_key().raw))
}

/// Encodes certificates as PEM, in the given order.
#[must_use]
pub fn certificates_to_pem(certificates: impl IntoIterator<Item: AsRef<[u8]>>) -> String {
    certificates
        .into_iter()
        .map(|der| pem::encode("CERTIFICATE", der.as_ref()).to_string())
        .collect()
}

/// Parses the certificates in a PEM text, at least one. Ignores other blocks.
pub fn certificates_from_pem(text: &[u8]) -> Result<Vec<CertificateDer<'static>>, PkiError> {
    let certificates = CertificateDer::pem_slice_iter(text).collect::<Result<Vec<_>, _>>();
    match certificates {
        Ok(certificates) if certificates.is_empty() => Err(PkiError::NoCertificate),
        Ok(certificates) => Ok(certificates),
        Err(error) => Err(PkiError::Pem(pem::describe_pem_error(&error))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ca::tests::{NOW, SECOND, cluster};
    use crate::{CertificateSubject, Validity};

    #[test]
    fn key_pair_chain_round_trips_and_rejects_mismatch() {
        let cluster = cluster();
        let issue = |user: &str| {
            let subject = CertificateSubject::Client {
                user: user.to_owned(),
            };
            let validity = Validity::from_now(NOW, 60 * SECOND);
            let issued = cluster.issuer.issue(&subject, &cluster.domain, validity);
            let KeyPairChain { key, chain } = issued.expect("signed");
            (key, chain)
        };
        let (key, chain) = issue("one");
        let (other, _) = issue("two");
        assert!(matches!(
            KeyPairChain::new(other, chain.clone()),
            Err(PkiError::KeyMismatch)
        ));

        let key_pair_chain = KeyPairChain::new(key, chain).expect("a pair");
        let text = key_pair_chain.to_pem();
        let decoded = KeyPairChain::from_pem(text.as_bytes()).expect("valid PEM");
        assert_eq!(decoded.chain, key_pair_chain.chain);
        assert_eq!(decoded.key.pkcs8(), key_pair_chain.key.pkcs8());
        assert!(!format!("{key_pair_chain:?}").contains("PRIVATE"));

        let key_only = key_pair_chain.key.to_pem();
        KeyPairChain::from_pem(key_only.as_bytes()).expect_err("no certificate");
        KeyPairChain::from_pem(key_pair_chain.chain.to_pem().as_bytes()).expect_err("no key");
    }
}
