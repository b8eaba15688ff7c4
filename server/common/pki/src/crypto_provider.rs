//! Cryptography for TLS and for the verification of certificates.
//!
//! ring provides nearly all algorithms. It lacks the P-521 curve, which etcd's self-signed certificates use, and ECDSA
//! with SHA-512. Those come from RustCrypto.

use std::sync::{Arc, LazyLock};

use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::signature::hazmat::PrehashVerifier as _;
use p521::pkcs8::DecodePrivateKey as _;
use ring::digest::{self, SHA256, SHA384, SHA512};
use rustls::crypto::{CryptoProvider, KeyProvider, WebPkiSupportedAlgorithms};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{SignatureAlgorithm, SignatureScheme};
use rustls_pki_types::alg_id::{
    ECDSA_P256, ECDSA_P384, ECDSA_P521, ECDSA_SHA256, ECDSA_SHA384, ECDSA_SHA512,
};
use rustls_pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer,
};

/// Returns the algorithms for all TLS connections.
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    // Created once, because each verification uses it.
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        let ring = rustls::crypto::ring::default_provider();
        let builtin = ring.signature_verification_algorithms;

        // In TLS 1.2, a scheme fixes only the hash function, so a P-521 key can sign with any of them.
        let mut mapping = builtin.mapping.to_vec();
        for (scheme, algorithms) in &mut mapping {
            let p521 = match scheme {
                SignatureScheme::ECDSA_NISTP384_SHA384 => P521_WITH_SHORTER_HASH[0],
                SignatureScheme::ECDSA_NISTP256_SHA256 => P521_WITH_SHORTER_HASH[1],
                _ => continue,
            };
            *algorithms = [*algorithms, &[p521]].concat().leak();
        }

        mapping.push((SignatureScheme::ECDSA_NISTP521_SHA512, WITH_SHA512));

        Arc::new(CryptoProvider {
            signature_verification_algorithms: WebPkiSupportedAlgorithms {
                all: [builtin.all, WITH_SHA512, P521_WITH_SHORTER_HASH]
                    .concat()
                    .leak(),
                mapping: mapping.leak(),
            },
            key_provider: &KeysWithP521,
            ..ring
        })
    });
    Arc::clone(&PROVIDER)
}

type Algorithms = &'static [&'static dyn SignatureVerificationAlgorithm];

/// Verifies a signature. The arguments are the public key, the digest and the signature.
type Verify = fn(&[u8], &[u8], &[u8]) -> Option<()>;

/// ECDSA on one curve with one hash function.
#[derive(Debug)]
struct Ecdsa {
    curve: AlgorithmIdentifier,
    signature: AlgorithmIdentifier,
    hash: &'static digest::Algorithm,
    verify: Verify,
}

macro_rules! ecdsa {
    ($library:ident, $curve:expr, $signature:expr, $hash:expr) => {
        &Ecdsa {
            curve: $curve,
            signature: $signature,
            hash: &$hash,
            verify: |key, digest, signature| {
                let key = $library::ecdsa::VerifyingKey::from_sec1_bytes(key).ok()?;
                let signature = $library::ecdsa::Signature::from_der(signature).ok()?;
                key.verify_prehash(digest, &signature).ok()
            },
        }
    };
}

/// TLS 1.3 uses only the first.
static WITH_SHA512: Algorithms = &[
    ecdsa!(p521, ECDSA_P521, ECDSA_SHA512, SHA512),
    ecdsa!(p384, ECDSA_P384, ECDSA_SHA512, SHA512),
    ecdsa!(p256, ECDSA_P256, ECDSA_SHA512, SHA512),
];
static P521_WITH_SHORTER_HASH: Algorithms = &[
    ecdsa!(p521, ECDSA_P521, ECDSA_SHA384, SHA384),
    ecdsa!(p521, ECDSA_P521, ECDSA_SHA256, SHA256),
];

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let digest = digest::digest(self.hash, message);
        (self.verify)(key, digest.as_ref(), signature).ok_or(InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.curve
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.signature
    }
}

/// Loads the keys that ring supports, and P-521 keys.
#[derive(Debug)]
struct KeysWithP521;

impl KeyProvider for KeysWithP521 {
    fn load_private_key(
        &self,
        der: PrivateKeyDer<'static>,
    ) -> Result<Arc<dyn SigningKey>, rustls::Error> {
        rustls::crypto::ring::sign::any_supported_type(&der).or_else(|_| {
            let key = match &der {
                PrivateKeyDer::Pkcs8(_) => p521::SecretKey::from_pkcs8_der(der.secret_der()).ok(),
                _ => p521::SecretKey::from_sec1_der(der.secret_der()).ok(),
            };
            let message = "unsupported private key: use RSA with 2048 to 4096 bits, ECDSA with P-256, P-384 or P-521, \
                             or Ed25519";
            let key = key.ok_or_else(|| rustls::Error::General(message.into()))?;
            Ok(Arc::new(P521Key(key.into())) as Arc<dyn SigningKey>)
        })
    }
}

#[derive(Clone, Debug)]
struct P521Key(p521::ecdsa::SigningKey);

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered
            .contains(&self.scheme())
            .then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        let point = self.0.verifying_key().to_sec1_point(false);
        Some(public_key_to_spki(&ECDSA_P521, point.as_bytes()))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        let signature: Result<p521::ecdsa::Signature, _> = self.0.try_sign(message);
        let signature = signature.map_err(|error| rustls::Error::General(error.to_string()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}
