//! Certificate signing requests. They only prove that the requester holds the private key.
//!
//! Names, usages and CA flags in a request are ignored: the signer determines the subject of the certificate.

use rcgen::{CertificateParams, DistinguishedName, PublicKeyData as _, SubjectPublicKeyInfo};
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer;

use crate::chain::sha256;
use crate::{KeyPair, PkiError};

/// Maximum request size, larger than any request with a supported key.
const REQUEST_BYTES_MAX: usize = 16 * 1024;

/// Creates a signing request in DER.
pub fn create(key: &KeyPair) -> Result<Vec<u8>, PkiError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    let request = params.serialize_request(key.signing())?;
    Ok(request.der().to_vec())
}

/// Verifies the signature of a request and returns its public key. Supports P-256, P-384, Ed25519, and RSA with at
/// least 2048 bits.
pub fn verify(der: &[u8]) -> Result<SubjectPublicKeyInfo, PkiError> {
    let error = |reason: &str| PkiError::Request(reason.to_owned());
    let request = match X509CertificationRequest::from_der(der) {
        Ok(([], request)) if der.len() <= REQUEST_BYTES_MAX => request,
        _ => return Err(error("not a PKCS#10 request in DER")),
    };
    request
        .verify_signature()
        .map_err(|_| error("the signature does not match the public key in the request"))?;

    let key = request.certification_request_info.subject_pki.raw;
    SubjectPublicKeyInfo::from_der(key).map_err(|_| {
        error("unsupported key type: use P-256, P-384, Ed25519, or RSA with 2048 bits")
    })
}

/// Verifies a request and returns the SHA-256 of its public key. A join token is bound to that of its first use.
pub fn key_sha256(der: &[u8]) -> Result<[u8; 32], PkiError> {
    Ok(sha256(&verify(der)?.subject_public_key_info()))
}

#[cfg(test)]
mod tests {
    use rcgen::{IsCa, SanType};

    use super::*;

    fn public(key: &KeyPair) -> SubjectPublicKeyInfo {
        SubjectPublicKeyInfo::from_der(&key.signing().subject_public_key_info()).expect("a key")
    }

    #[test]
    fn verify_returns_public_key() {
        let key = KeyPair::generate().expect("random");
        let request = create(&key).expect("a request");
        assert_eq!(verify(&request).expect("verified"), public(&key));
    }

    #[test]
    fn ignores_requested_extensions() {
        let key = KeyPair::generate().expect("random");
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.subject_alt_names = vec![SanType::URI(
            "kvorum://x/admin/root".try_into().expect("ascii"),
        )];
        let request = params.serialize_request(key.signing()).expect("a request");
        assert_eq!(verify(request.der()).expect("verified"), public(&key));
    }

    #[test]
    fn rejects_modified_request() {
        let key = KeyPair::generate().expect("random");
        let request = create(&key).expect("a request");
        let (_, parsed) = X509CertificationRequest::from_der(&request).expect("a request");
        let signed = parsed.certification_request_info.raw.len();
        for position in 0..request.len() {
            let mut changed = request.clone();
            changed[position] ^= 1;
            // The library tolerates some changes around the signature; the key must then be unchanged.
            if let Ok(same) = verify(&changed) {
                assert_eq!(same, public(&key));
                assert!(position > signed, "{position}");
            }
        }

        for length in 0..request.len() {
            verify(&request[..length]).expect_err("truncated");
        }
        let mut longer = request.clone();
        longer.push(0);
        verify(&longer).expect_err("trailing data");
        verify(&vec![0x30; REQUEST_BYTES_MAX + 1]).expect_err("too long");
    }

    #[test]
    fn rejects_signature_of_other_key() {
        let mine = KeyPair::generate().expect("random");
        let other = KeyPair::generate().expect("random");
        let mine = create(&mine).expect("a request");
        let other = create(&other).expect("a request");

        // With signatures of equal length, the bodies can be swapped without changing the framing.
        if mine.len() == other.len() {
            let cut = mine.len() - 72;
            let mut forged = other[..cut].to_vec();
            forged.extend_from_slice(&mine[cut..]);
            verify(&forged).expect_err("signed with another key");
        }
    }
}
