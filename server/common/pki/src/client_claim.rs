//! What a client's certificate claims, before anything is verified.

use kvorum_types::Timestamp;
use rustls_pki_types::CertificateDer;
use webpki::EndEntityCert;
use x509_parser::prelude::{X509Certificate, X509Version};

use crate::chain::sha256;
use crate::der::parsed;
use crate::trust_store::check_size;
use crate::{CertificateError, CertificateIdentity, TrustDomain, Validity};

/// The content of a client's certificate. A handshake proves only that the client has the key.
#[derive(Clone, Debug)]
pub struct ClientClaim {
    /// SHA-256 of the public key.
    pub key_sha256: [u8; 32],
    /// The holder that the certificate names, or why it names none of this cluster.
    pub identity: Result<CertificateIdentity, CertificateError>,
    /// The certificate is its own issuer, as that of a declared user is.
    pub is_self_issued: bool,
    /// Time at which it was issued.
    pub issued: Timestamp,
}

impl ClientClaim {
    /// Reads the leaf of a chain.
    ///
    /// # Errors
    /// Fails if the chain is empty or too large, or if its leaf or that leaf's key cannot be read.
    pub fn read(
        chain: &[CertificateDer<'_>],
        domain: TrustDomain,
    ) -> Result<Self, CertificateError> {
        let der = chain.first().ok_or(CertificateError::NoCertificate)?;
        check_size(chain)?;
        let leaf = parsed(der).map_err(|error| CertificateError::Unreadable(error.to_string()))?;

        // For version 1, the handshake is verified with the key that was read here.
        if leaf.version() != X509Version::V1 {
            check_key_is_unambiguous(der, &leaf)?;
        }

        Ok(Self {
            key_sha256: sha256(leaf.public_key().raw),
            identity: CertificateIdentity::read(&leaf, domain),
            is_self_issued: leaf.issuer().as_raw() == leaf.subject().as_raw(),
            issued: Validity::of(&leaf).issued(),
        })
    }
}

/// Checks that both parsers find the same public key. webpki verifies the handshake and x509-parser selects the record,
/// and anyone can craft the certificate: if they disagreed, one key would pass for another.
fn check_key_is_unambiguous(
    der: &CertificateDer<'_>,
    leaf: &X509Certificate<'_>,
) -> Result<(), CertificateError> {
    let verified = EndEntityCert::try_from(der)
        .map_err(|error| CertificateError::Unreadable(error.to_string()))?;
    if *verified.subject_public_key_info() == *leaf.public_key().raw {
        Ok(())
    } else {
        Err(CertificateError::Unreadable("ambiguous public key".into()))
    }
}
