//! Crypto provider for `jsonwebtoken`, backed by ring.
//!
//! The built-in providers would add aws-lc or a second RSA and Ed25519 implementation to the binary. Signing goes
//! through rustls, which also parses the private key formats.

use jsonwebtoken::Algorithm;
use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::signature::{Error, Signer, Verifier};
use ring::{hmac, signature};
use rustls::SignatureScheme;
use rustls::sign::SigningKey;
use rustls_pki_types::PrivateKeyDer;
use zeroize::Zeroizing;

pub(super) static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: |algorithm, key| Ok(Key::boxed(*algorithm, key.as_bytes())),
    verifier_factory: |algorithm, key| Ok(Key::boxed(*algorithm, key.try_get_as_bytes()?)),
    // Only needed for JWKs.
    key_utils: KeyUtils::new_unimplemented(),
};

/// HMAC secret, DER private key or raw public key.
struct Key {
    algorithm: Algorithm,
    bytes: Zeroizing<Vec<u8>>,
}

impl Key {
    fn boxed(algorithm: Algorithm, bytes: &[u8]) -> Box<Self> {
        let bytes = Zeroizing::new(bytes.to_vec());
        Box::new(Self { algorithm, bytes })
    }

    fn hmac(&self) -> Option<hmac::Key> {
        let algorithm = match self.algorithm {
            Algorithm::HS256 => hmac::HMAC_SHA256,
            Algorithm::HS384 => hmac::HMAC_SHA384,
            Algorithm::HS512 => hmac::HMAC_SHA512,
            _ => return None,
        };
        Some(hmac::Key::new(algorithm, &self.bytes))
    }
}

impl Signer<Vec<u8>> for Key {
    fn try_sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        if let Some(key) = self.hmac() {
            return Ok(hmac::sign(&key, message).as_ref().to_vec());
        }

        let der = PrivateKeyDer::try_from(&self.bytes[..]).map_err(|_| Error::new())?;
        let key = rustls::crypto::ring::sign::any_supported_type(&der).map_err(|_| Error::new())?;
        let signer = signer(self.algorithm, &*key).ok_or_else(Error::new)?;
        let signature = signer.sign(message).map_err(|_| Error::new())?;

        // TLS encodes ECDSA signatures in DER, JWS as two fixed-width integers (RFC 7518, section 3.4).
        Ok(match self.algorithm {
            Algorithm::ES256 => p256::ecdsa::Signature::from_der(&signature)?
                .to_bytes()
                .to_vec(),
            Algorithm::ES384 => p384::ecdsa::Signature::from_der(&signature)?
                .to_bytes()
                .to_vec(),
            _ => signature,
        })
    }
}

impl Verifier<Vec<u8>> for Key {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), Error> {
        if let Some(key) = self.hmac() {
            return hmac::verify(&key, message, signature).map_err(|_| Error::new());
        }

        let (_, algorithm) = scheme(self.algorithm).ok_or_else(Error::new)?;
        signature::UnparsedPublicKey::new(algorithm, &self.bytes[..])
            .verify(message, signature)
            .map_err(|_| Error::new())
    }
}

impl JwtSigner for Key {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

impl JwtVerifier for Key {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

/// Returns `None` if the key type does not match the algorithm.
pub(super) fn signer(
    algorithm: Algorithm,
    key: &dyn SigningKey,
) -> Option<Box<dyn rustls::sign::Signer>> {
    let (scheme, _) = scheme(algorithm)?;
    key.choose_scheme(&[scheme])
}

/// Maps an asymmetric algorithm to its rustls signing scheme and ring verification algorithm.
fn scheme(
    algorithm: Algorithm,
) -> Option<(
    SignatureScheme,
    &'static dyn signature::VerificationAlgorithm,
)> {
    use SignatureScheme as Tls;

    Some(match algorithm {
        Algorithm::RS256 => (
            Tls::RSA_PKCS1_SHA256,
            &signature::RSA_PKCS1_2048_8192_SHA256,
        ),
        Algorithm::RS384 => (
            Tls::RSA_PKCS1_SHA384,
            &signature::RSA_PKCS1_2048_8192_SHA384,
        ),
        Algorithm::RS512 => (
            Tls::RSA_PKCS1_SHA512,
            &signature::RSA_PKCS1_2048_8192_SHA512,
        ),
        Algorithm::PS256 => (Tls::RSA_PSS_SHA256, &signature::RSA_PSS_2048_8192_SHA256),
        Algorithm::PS384 => (Tls::RSA_PSS_SHA384, &signature::RSA_PSS_2048_8192_SHA384),
        Algorithm::PS512 => (Tls::RSA_PSS_SHA512, &signature::RSA_PSS_2048_8192_SHA512),
        Algorithm::ES256 => (
            Tls::ECDSA_NISTP256_SHA256,
            &signature::ECDSA_P256_SHA256_FIXED,
        ),
        Algorithm::ES384 => (
            Tls::ECDSA_NISTP384_SHA384,
            &signature::ECDSA_P384_SHA384_FIXED,
        ),
        Algorithm::EdDSA => (Tls::ED25519, &signature::ED25519),
        _ => return None,
    })
}
