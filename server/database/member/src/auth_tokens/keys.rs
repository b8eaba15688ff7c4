//! Loads the JWT signing and verification keys from PEM files.

use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, EncodingKey};
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;
use x509_parser::pem::Pem;
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo, X509Certificate};

use super::ring_provider;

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
        (Some((private, derived)), _) => Ok((
            Some(encoding_key(private.secret_der())),
            decoding_key(&derived),
        )),
    }
}

fn load_secret(secret: Option<&[u8]>) -> Option<(Option<EncodingKey>, DecodingKey)> {
    let encoding_key = EncodingKey::from_secret(secret?).ok()?;
    let decoding_key = DecodingKey::from_secret(secret?).ok()?;
    Some((Some(encoding_key), decoding_key))
}

/// Parses a PKCS #1, SEC 1 or PKCS #8 private key and derives its public key.
fn parse_key_pair(algorithm: Algorithm, pem: &[u8]) -> Option<(PrivateKeyDer<'static>, Vec<u8>)> {
    let private = PrivateKeyDer::from_pem_slice(pem).ok()?;
    let key = rustls::crypto::ring::sign::any_supported_type(&private).ok()?;
    ring_provider::signer(algorithm, &*key)?;

    let public = subject_public_key(&key.public_key()?)?;
    Some((private, public))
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
        // RSA: a DER sequence. ring validates modulus and exponent when it verifies a signature.
        _ => key.first() == Some(&0x30),
    };
    matches_algorithm.then_some(key)
}

fn subject_public_key(spki_der: &[u8]) -> Option<Vec<u8>> {
    let (_, spki) = SubjectPublicKeyInfo::from_der(spki_der).ok()?;
    Some(spki.subject_public_key.data.to_vec())
}
