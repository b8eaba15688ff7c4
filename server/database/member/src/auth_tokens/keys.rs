//! Loads the JWT signing and verification keys from PEM files.

use aws_lc_rs::signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair, RsaKeyPair};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, EncodingKey};
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;
use x509_parser::der_parser::parse_der;
use x509_parser::pem::Pem;
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo, X509Certificate};
use zeroize::Zeroizing;

/// Invalid JWT key configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// No key is configured, or the HMAC secret is empty.
    #[error("no key configured: set priv-key, or pub-key to only verify tokens")]
    Missing,
    /// The private key is invalid or of the wrong type.
    #[error("priv-key contains no PEM private key that matches the sign-method")]
    Private,
    /// The public key is invalid or of the wrong type.
    #[error("pub-key contains no PEM public key that matches the sign-method")]
    Public,
    /// The keys are not a pair.
    #[error("public and private key do not match")]
    Mismatch,
}

type KeyConstructor<Key> = fn(&[u8]) -> Key;

/// Loads the keys for an algorithm. A missing public key is derived from the private key.
pub(super) fn load(
    algorithm: Algorithm,
    public_pem: Option<&[u8]>,
    private_pem: Option<&[u8]>,
) -> Result<(Option<EncodingKey>, DecodingKey), KeyError> {
    let (encoding_key, decoding_key): (KeyConstructor<_>, KeyConstructor<_>) =
        match algorithm.family() {
            AlgorithmFamily::Rsa => (EncodingKey::from_rsa_der, DecodingKey::from_rsa_der),
            AlgorithmFamily::Ec => (EncodingKey::from_ec_der, DecodingKey::from_ec_der),
            AlgorithmFamily::Ed => (EncodingKey::from_ed_der, DecodingKey::from_ed_der),
            AlgorithmFamily::Hmac => return load_secret(private_pem).ok_or(KeyError::Missing),
        };

    let key_pair = private_pem
        .map(|pem| parse_key_pair(algorithm, pem).ok_or(KeyError::Private))
        .transpose()?;
    let public = public_pem
        .map(|pem| parse_public_key(algorithm, pem).ok_or(KeyError::Public))
        .transpose()?;

    match (key_pair, public) {
        (None, None) => Err(KeyError::Missing),
        (None, Some(public)) => Ok((None, decoding_key(&public))),
        (Some((_, derived)), Some(public)) if derived != public => Err(KeyError::Mismatch),
        (Some((private, derived)), _) => Ok((Some(encoding_key(&private)), decoding_key(&derived))),
    }
}

fn load_secret(secret: Option<&[u8]>) -> Option<(Option<EncodingKey>, DecodingKey)> {
    let encoding_key = EncodingKey::from_secret(secret?).ok()?;
    let decoding_key = DecodingKey::from_secret(secret?).ok()?;
    Some((Some(encoding_key), decoding_key))
}

/// Parses a PKCS #1, SEC 1 or PKCS #8 private key, and returns it with its raw public key.
///
/// The private key is converted to the only format that `jsonwebtoken` reads: PKCS #1 for RSA, and otherwise PKCS #8.
fn parse_key_pair(algorithm: Algorithm, pem: &[u8]) -> Option<(Zeroizing<Vec<u8>>, Vec<u8>)> {
    let private = PrivateKeyDer::from_pem_slice(pem).ok()?;
    let der = private.secret_der();

    let pair = |private: &[u8], public: &[u8]| (Zeroizing::new(private.to_vec()), public.to_vec());
    let ecdsa = |curve| {
        let key = EcdsaKeyPair::from_private_key_der(curve, der).ok()?;
        Some(pair(
            key.to_pkcs8v1().ok()?.as_ref(),
            key.public_key().as_ref(),
        ))
    };

    match algorithm {
        Algorithm::ES256 => ecdsa(&signature::ECDSA_P256_SHA256_FIXED_SIGNING),
        Algorithm::ES384 => ecdsa(&signature::ECDSA_P384_SHA384_FIXED_SIGNING),
        Algorithm::EdDSA => {
            let key = Ed25519KeyPair::from_pkcs8(der).ok()?;
            Some(pair(der, key.public_key().as_ref()))
        }
        _ => {
            let pkcs1 = match private {
                PrivateKeyDer::Pkcs8(_) => key_in_pkcs8(der)?,
                _ => der,
            };
            let key = RsaKeyPair::from_der(pkcs1).ok()?;
            Some(pair(pkcs1, key.public_key().as_ref()))
        }
    }
}

/// Returns the field `privateKey`, which follows the version and the algorithm (RFC 5208, section 5).
fn key_in_pkcs8(der: &[u8]) -> Option<&[u8]> {
    let (_, key_info) = parse_der(der).ok()?;
    key_info.as_sequence().ok()?.get(2)?.as_slice().ok()
}

/// Extracts the raw key from a `PUBLIC KEY`, `CERTIFICATE` or `RSA PUBLIC KEY` block.
fn parse_public_key(algorithm: Algorithm, pem: &[u8]) -> Option<Vec<u8>> {
    let pem = Pem::iter_from_buffer(pem).next()?.ok()?;
    let key = match pem.label.as_str() {
        "CERTIFICATE" => {
            let (_, certificate) = X509Certificate::from_der(&pem.contents).ok()?;
            subject_public_key(certificate.public_key().raw)?
        }
        "PUBLIC KEY" => subject_public_key(&pem.contents)?,
        "RSA PUBLIC KEY" => pem.contents,
        _ => return None,
    };

    let matches_algorithm = match algorithm {
        Algorithm::ES256 => key.len() == 65,
        Algorithm::ES384 => key.len() == 97,
        Algorithm::EdDSA => key.len() == 32,
        // RSA: a DER sequence. Modulus and exponent are validated with each signature.
        _ => key.first() == Some(&0x30),
    };
    matches_algorithm.then_some(key)
}

fn subject_public_key(spki_der: &[u8]) -> Option<Vec<u8>> {
    let (_, spki) = SubjectPublicKeyInfo::from_der(spki_der).ok()?;
    Some(spki.subject_public_key.data.to_vec())
}
