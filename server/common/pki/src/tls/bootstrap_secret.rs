//! Mutual TLS between hosts that share a bootstrap secret.
//!
//! rustls has no external pre-shared keys. Instead, every host derives the same Ed25519 key from the secret with HKDF
//! (RFC 5869), and accepts only that public key from its peer. The handshake then proves in both directions, bound to the
//! session, that the peer knows the secret. The public key allows offline guessing, so the secret must be random.

use std::fmt;
use std::sync::Arc;

use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use data_encoding::HEXLOWER_PERMISSIVE;
use rustls::client::Resumption;
use rustls::{AlertDescription, CertificateError, ClientConfig, Error, ServerConfig};
use rustls_pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use zeroize::Zeroizing;

use super::FORMATION_PROTOCOL;
use super::peer::{never_resume, tls13_client, tls13_server};
use super::verifier::ChainVerifier;
use crate::{PkiError, spki_sha256};

const SECRET_BYTES: usize = 32;
/// Fewer distinct values than this occur in 32 random bytes with a probability below 2^-50.
const DISTINCT_BYTES_MIN: usize = 12;
/// PKCS#8 encoding of an Ed25519 key, up to its seed. (RFC 8410, section 10.3)
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// Unusable bootstrap secret. The message never contains it.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapSecretError {
    /// The text has another format, or is a pattern.
    #[error("expected 64 random hexadecimal digits; generate them with `openssl rand -hex 32`")]
    NotRandom,
    /// The key or certificate could not be created.
    #[error(transparent)]
    Pki(#[from] PkiError),
}

/// TLS configurations that connect exactly the holders of one secret.
#[derive(Clone)]
pub struct BootstrapSecret {
    /// Public identifier: the SHA-256 of the derived public key.
    pub id: [u8; 32],
    /// Configuration of the accepting side.
    pub server: Arc<ServerConfig>,
    /// Configuration of the connecting side, for any server name.
    pub client: Arc<ClientConfig>,
}

impl BootstrapSecret {
    /// Parses 64 hexadecimal digits, ignoring surrounding white space.
    pub fn parse(text: &str) -> Result<Self, BootstrapSecretError> {
        let secret = HEXLOWER_PERMISSIVE.decode(text.trim().as_bytes());
        let secret = Zeroizing::new(secret.map_err(|_| BootstrapSecretError::NotRandom)?);
        let distinct = (0..=u8::MAX).filter(|byte| secret.contains(byte)).count();
        if secret.len() != SECRET_BYTES || distinct < DISTINCT_BYTES_MIN {
            return Err(BootstrapSecretError::NotRandom);
        }
        Ok(Self::derive(&secret)?)
    }

    fn derive(secret: &[u8]) -> Result<Self, PkiError> {
        let mut pkcs8 = Zeroizing::new([PKCS8_PREFIX, &[0; 32]].concat());
        Salt::new(HKDF_SHA256, b"kvorum bootstrap secret")
            .extract(secret)
            .expand(&[b"TLS key"], HKDF_SHA256)
            .and_then(|seed| seed.fill(&mut pkcs8[PKCS8_PREFIX.len()..]))
            .expect("a seed is as long as a digest");
        let key = PrivatePkcs8KeyDer::from(&pkcs8[..]);

        let signer = rcgen::KeyPair::from_pkcs8_der_and_sign_algo(&key, &rcgen::PKCS_ED25519)?;
        let certificate: CertificateDer<'static> = rcgen::CertificateParams::default()
            .self_signed(&signer)?
            .into();
        let id = spki_sha256(&certificate)?;
        let verifier = Arc::new(ChainVerifier::new(move |chain, _| match chain {
            [leaf] if spki_sha256(leaf).is_ok_and(|key| key == id) => Ok(()),
            _ => Err(CertificateError::ApplicationVerificationFailure.into()),
        }));

        let mut server = tls13_server()?
            .with_client_cert_verifier(verifier.clone())
            .with_single_cert(vec![certificate.clone()], key.clone_key().into())?;
        never_resume(&mut server);
        server.alpn_protocols = vec![FORMATION_PROTOCOL.to_vec()];

        let mut client = tls13_client()?
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_client_auth_cert(vec![certificate], key.clone_key().into())?;
        client.resumption = Resumption::disabled();
        client.alpn_protocols = vec![FORMATION_PROTOCOL.to_vec()];

        Ok(Self {
            id,
            server: Arc::new(server),
            client: Arc::new(client),
        })
    }

    /// Returns `true` if a handshake has failed, on either side, because the secrets differ.
    #[must_use]
    pub fn is_mismatch(error: &std::io::Error) -> bool {
        matches!(
            error.get_ref().and_then(|inner| inner.downcast_ref()),
            Some(
                Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure)
                    | Error::AlertReceived(AlertDescription::AccessDenied)
            )
        )
    }
}

impl PartialEq for BootstrapSecret {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

impl fmt::Debug for BootstrapSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BootstrapSecret").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use rustls::sign::{CertifiedKey, SingleCertAndKey};
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;
    use crate::tls::accept_any_server;

    fn secret(first: u8) -> BootstrapSecret {
        let bytes: Vec<u8> = (first..first + 32).collect();
        BootstrapSecret::parse(&HEXLOWER_PERMISSIVE.encode(&bytes)).expect("a secret")
    }

    /// Returns the errors of the client and of the server.
    async fn handshake(
        client: Arc<ClientConfig>,
        server: &BootstrapSecret,
    ) -> [Option<io::Error>; 2] {
        let (near, far) = tokio::io::duplex(1 << 16);
        let (client, server) = tokio::join!(
            TlsConnector::from(client).connect(std::net::Ipv4Addr::LOCALHOST.into(), near),
            TlsAcceptor::from(server.server.clone()).accept(far)
        );
        [client.err(), server.err()]
    }

    #[tokio::test]
    async fn connects_only_holders_of_the_same_secret() {
        let own = secret(0);
        assert!(matches!(
            handshake(secret(0).client, &own).await,
            [None, None]
        ));
        for error in handshake(secret(1).client, &own).await {
            assert!(BootstrapSecret::is_mismatch(&error.expect("rejected")));
        }

        // An attacker skips its own check. It has its own key, and the certificate that the server shows to all.
        let [real, other] = [&own, &secret(1)].map(|secret| {
            let resolver = &secret.client.client_auth_cert_resolver;
            resolver
                .resolve(&[], &[rustls::SignatureScheme::ED25519])
                .expect("a key")
        });
        for chain in [real.cert.clone(), other.cert.clone(), Vec::new()] {
            let mut attacker = ClientConfig::clone(&own.client);
            attacker
                .dangerous()
                .set_certificate_verifier(accept_any_server());
            attacker.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(
                CertifiedKey::new(chain, other.key.clone()),
            ));
            assert!(matches!(
                handshake(Arc::new(attacker), &own).await,
                [_, Some(_)]
            ));
        }
    }

    #[test]
    fn rejects_passwords_and_patterns() {
        for text in [
            "",
            "hunter2",
            "00112233445566778899aabbccddeeff",
            &"0123456789abcdef".repeat(4),
        ] {
            assert!(BootstrapSecret::parse(text).is_err(), "{text}");
        }
    }
}
