//! rustls verifier for whole certificate chains, on both sides of a handshake.

use std::fmt;
use std::sync::Arc;

use kvorum_types::Timestamp;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{
    verify_tls12_signature, verify_tls13_signature, verify_tls13_signature_with_raw_key,
};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use x509_parser::prelude::{X509Certificate, X509Version};

use crate::crypto_provider::provider;
use crate::der::parsed;
use crate::{CertificateError, CertificatePurpose, TrustStore};

type Check = dyn Fn(&[CertificateDer<'_>], Timestamp) -> Result<(), Error> + Send + Sync;

/// Decides whether a client's chain may complete a handshake at a time.
pub type ClientCheck =
    Arc<dyn Fn(&[CertificateDer<'_>], Timestamp) -> Result<(), CertificateError> + Send + Sync>;

/// Certificate verifier that delegates to a function of the chain and the current time.
pub(super) struct ChainVerifier {
    check: Box<Check>,
    /// Clients must present a certificate.
    pub(super) is_mandatory: bool,
    /// The certificate of a server must have the name that was dialed.
    pub(super) checks_name: bool,
    /// CA names that are sent to clients.
    pub(super) hints: Vec<DistinguishedName>,
}

impl ChainVerifier {
    pub(super) fn new(
        check: impl Fn(&[CertificateDer<'_>], Timestamp) -> Result<(), Error> + Send + Sync + 'static,
    ) -> Self {
        Self {
            check: Box::new(check),
            is_mandatory: true,
            checks_name: false,
            hints: Vec::new(),
        }
    }

    /// Returns a verifier that ignores dates.
    pub(super) fn of(trust_store: Arc<TrustStore>, purpose: CertificatePurpose) -> Self {
        Self::new(move |chain, _| {
            let verified = trust_store.verify_chain(chain, purpose);
            verified.map(drop).map_err(CertificateError::into_tls)
        })
    }

    /// Returns a verifier that leaves the decision on a client to `check`.
    pub(super) fn of_clients(check: ClientCheck) -> Self {
        Self::new(move |chain, now| {
            let verified = check(chain, now);
            if verified
                .as_ref()
                .is_err_and(CertificateError::is_ended_access)
            {
                super::ended_chain::report(chain);
            }
            verified.map_err(CertificateError::into_tls)
        })
    }

    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let chain = [std::slice::from_ref(leaf), rest].concat();
        (self.check)(&chain, Timestamp::from_unsigned_s(now.as_secs()))
    }
}

/// Parses a certificate of X.509 version 1, which webpki does not.
fn version1<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    parsed(certificate)
        .ok()
        .filter(|parsed| parsed.version() == X509Version::V1)
}

fn version1_key(certificate: &CertificateDer<'_>) -> Option<SubjectPublicKeyInfoDer<'static>> {
    Some(version1(certificate)?.public_key().raw.to_vec().into())
}

/// Verifies a handshake of TLS 1.2. Returns `None` unless the certificate has version 1.
fn verify_version1_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Option<Result<HandshakeSignatureValid, Error>> {
    let key = version1_key(certificate)?;
    let key = webpki::RawPublicKeyEntity::try_from(&key).ok()?;
    let schemes = provider().signature_verification_algorithms.mapping.iter();
    let mut algorithms = schemes
        .filter(|(scheme, _)| *scheme == signed.scheme)
        .flat_map(|(_, algorithms)| *algorithms);

    let is_valid = algorithms.any(|algorithm| {
        key.verify_signature(*algorithm, message, signed.signature())
            .is_ok()
    });
    let valid = is_valid.then(HandshakeSignatureValid::assertion);
    Some(valid.ok_or(rustls::CertificateError::BadSignature.into()))
}

impl fmt::Debug for ChainVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChainVerifier").finish_non_exhaustive()
    }
}

impl ClientCertVerifier for ChainVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    /// Returns the CA names for browsers. Empty for other clients: some present no certificate at all if theirs has no
    /// chain up to one of these names, and the server could not report the actual problem.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(end_entity, intermediates, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &provider().signature_verification_algorithms;
        verify_version1_signature(message, cert, dss)
            .unwrap_or_else(|| verify_tls12_signature(message, cert, dss, algorithms))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &provider().signature_verification_algorithms;
        match version1_key(cert) {
            Some(key) => verify_tls13_signature_with_raw_key(message, &key, dss, algorithms),
            None => verify_tls13_signature(message, cert, dss, algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let algorithms = provider().signature_verification_algorithms;
        algorithms.supported_schemes()
    }
}

impl ServerCertVerifier for ChainVerifier {
    /// Ignores the server name by default: a certificate of the cluster CA identifies the member, or the cluster.
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(end_entity, intermediates, now)?;
        if self.checks_name {
            verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ClientCertVerifier::verify_tls12_signature(self, message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ClientCertVerifier::verify_tls13_signature(self, message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ClientCertVerifier::supported_verify_schemes(self)
    }
}
