//! TLS with the operator's certificate files, for clients and between members.

use std::error::Error;
use std::sync::Arc;

use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{RootCertStore, ServerConfig};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use webpki::EndEntityCert;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::peer::{tls13_client, tls13_server};
use super::server_config::{finish, versions};
use super::verifier::ChainVerifier;
use super::{CLIENT_PROTOCOLS, PeerTlsConfigs};
use crate::crypto_provider::provider;
use crate::der::parsed;
use crate::trust_store::{check_size, unix_time};
use crate::{CertificateError, Validity, certificates_from_pem};

/// Unusable certificate file.
#[derive(Debug, thiserror::Error)]
pub enum CertificateFileError {
    /// The certificate chain.
    #[error("certificate: {0}")]
    Certificate(String),
    /// The key.
    #[error("private key: {0}")]
    Key(String),
    /// The CA certificates that the other side is verified with.
    #[error("trusted CA: {0}")]
    TrustedCa(String),
    /// Certificate and key do not match, or cannot be used.
    #[error("certificate and key: {0}")]
    Pair(#[from] rustls::Error),
}

/// CA of the other side.
struct TrustedCa {
    roots: Vec<CertificateDer<'static>>,
    store: Arc<RootCertStore>,
    verifier: Arc<dyn ClientCertVerifier>,
}

impl TrustedCa {
    fn from_pem(pem: &[u8]) -> Result<Self, CertificateFileError> {
        let unusable = |error: &dyn Error| CertificateFileError::TrustedCa(error.to_string());
        let roots = certificates_from_pem(pem).map_err(|error| unusable(&error))?;
        let mut store = RootCertStore::empty();
        for root in &roots {
            store.add(root.clone()).map_err(|error| unusable(&error))?;
        }
        let store = Arc::new(store);
        let verifier = WebPkiClientVerifier::builder_with_provider(store.clone(), provider());
        Ok(Self {
            roots,
            store,
            verifier: verifier.build().map_err(|error| unusable(&error))?,
        })
    }
}

fn chain_and_key(
    certificate_pem: &[u8],
    key_pem: &[u8],
) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), CertificateFileError> {
    let chain = certificates_from_pem(certificate_pem);
    let chain = chain.map_err(|error| CertificateFileError::Certificate(error.to_string()))?;
    let key = PrivateKeyDer::from_pem_slice(key_pem);
    let key = key.map_err(|error| CertificateFileError::Key(error.to_string()))?;
    Ok((chain, key))
}

/// Returns the configuration of the client listener. With `trusted_ca_pem`, clients must present a certificate of that CA.
/// An error names the unusable file.
pub fn operator_server_config(
    certificate_pem: &[u8],
    key_pem: &[u8],
    trusted_ca_pem: Option<&[u8]>,
) -> Result<ServerConfig, CertificateFileError> {
    let (chain, key) = chain_and_key(certificate_pem, key_pem)?;
    let builder = match trusted_ca_pem.map(TrustedCa::from_pem).transpose()? {
        None => versions()?.with_no_client_auth(),
        Some(ca) => versions()?.with_client_cert_verifier(Arc::new(client_verifier(ca))),
    };
    let certified = CertifiedKey::from_der(chain, key, &provider())?;
    let certificates = Arc::new(SingleCertAndKey::from(certified));
    Ok(finish(builder, certificates, CLIENT_PROTOCOLS)?)
}

/// Returns a verifier that accepts what webpki accepts and, as etcd does, certificates of authorities (`CA:TRUE`) which a
/// trusted root has signed. This gives nobody more access: who has the key of an authority can sign a certificate for any
/// client.
fn client_verifier(ca: TrustedCa) -> ChainVerifier {
    let hints = ca.verifier.root_hint_subjects().to_vec();
    let mut verifier = ChainVerifier::new(move |chain, now_unix| {
        let verified = verify(&*ca.verifier, chain, now_unix);
        match (verified, chain.first()) {
            (Err(_), Some(leaf)) if is_trusted_authority(&ca.roots, leaf, now_unix) => Ok(()),
            (verified, _) => verified,
        }
    });
    verifier.hints = hints;
    verifier
}

fn verify(
    verifier: &dyn ClientCertVerifier,
    chain: &[CertificateDer<'_>],
    now_unix: i64,
) -> Result<(), rustls::Error> {
    check_size(chain).map_err(CertificateError::into_tls)?;
    let (leaf, rest) = chain
        .split_first()
        .ok_or(rustls::Error::NoCertificatesPresented)?;
    let verified = verifier.verify_client_cert(leaf, rest, unix_time(now_unix));
    verified.map(drop)
}

fn is_trusted_authority(
    roots: &[CertificateDer<'_>],
    certificate: &CertificateDer<'_>,
    now_unix: i64,
) -> bool {
    let Ok(authority) = parsed(certificate) else {
        return false;
    };
    let is_for_clients = authority
        .extended_key_usage()
        .is_ok_and(|usage| usage.is_none_or(|usage| usage.value.client_auth || usage.value.any));
    authority.is_ca()
        && Validity::of(&authority).contains(now_unix)
        && is_for_clients
        && roots.iter().any(|root| has_signed(root, &authority))
}

fn has_signed(root: &CertificateDer<'_>, certificate: &X509Certificate<'_>) -> bool {
    let Ok(root) = parsed(root) else {
        return false;
    };
    let key = &root.public_key().subject_public_key.data;
    let (content, signature) = (&certificate.tbs_certificate, &certificate.signature_value);
    let algorithms = provider().signature_verification_algorithms.all;
    // A root with name constraints is left to webpki, which knows them.
    root.subject().as_raw() == certificate.issuer().as_raw()
        && matches!(root.name_constraints(), Ok(None))
        && algorithms.iter().any(|algorithm| {
            let verified = algorithm.verify_signature(key, content.as_ref(), &signature.data);
            verified.is_ok()
        })
}

/// Certificate files of a member as PEM text, and restrictions for its peers.
#[derive(Clone, Default)]
pub struct PeerTlsOptions {
    /// Certificate chain, leaf first, for both directions.
    pub certificate_pem: Vec<u8>,
    /// Key of the leaf certificate.
    pub key_pem: Vec<u8>,
    /// CA of all members.
    pub trusted_ca_pem: Vec<u8>,
    /// Allowed common names of peers; empty for all.
    pub allowed_cns: Vec<String>,
    /// Names of which a peer's certificate must have one; empty for all.
    pub allowed_hostnames: Vec<String>,
}

impl PeerTlsOptions {
    /// Returns the configurations for connections between members: TLS 1.3, certificates of the CA on both sides, no
    /// session resumption. The caller must check the names with [`PeerTlsOptions::is_allowed`].
    /// An error names the unusable file.
    pub fn load(&self) -> Result<PeerTlsConfigs, CertificateFileError> {
        let (chain, key) = chain_and_key(&self.certificate_pem, &self.key_pem)?;
        let ca = TrustedCa::from_pem(&self.trusted_ca_pem)?;
        let verifier = ca.verifier;
        let verifier =
            ChainVerifier::new(move |chain, now_unix| verify(&*verifier, chain, now_unix));
        let server = tls13_server()?
            .with_client_cert_verifier(Arc::new(verifier))
            .with_single_cert(chain.clone(), key.clone_key())?;
        let client = tls13_client()?
            .with_root_certificates(ca.store)
            .with_client_auth_cert(chain, key)?;
        Ok(PeerTlsConfigs::new(server, client))
    }

    /// Returns `true` if the CA of these options has signed a peer's chain, which was valid at this time, seconds since 1970.
    #[must_use]
    pub fn trusts(&self, chain: &[CertificateDer<'_>], at_unix: i64) -> bool {
        let ca = TrustedCa::from_pem(&self.trusted_ca_pem);
        ca.is_ok_and(|ca| verify(&*ca.verifier, chain, at_unix).is_ok())
    }

    /// Returns `true` if a verified certificate has one of the allowed names.
    #[must_use]
    pub fn is_allowed(&self, leaf: &CertificateDer<'_>) -> bool {
        let (cns, hostnames) = (&self.allowed_cns, &self.allowed_hostnames);
        let has_cn = || {
            X509Certificate::from_der(leaf).is_ok_and(|(_, leaf)| {
                let is_allowed = |name: &str| cns.iter().any(|allowed| allowed == name);
                let mut names = leaf.subject().iter_common_name();
                names.any(|name| name.as_str().is_ok_and(is_allowed))
            })
        };
        let has_hostname = || {
            EndEntityCert::try_from(leaf).is_ok_and(|leaf| {
                let has = |name| leaf.verify_is_valid_for_subject_name(&name).is_ok();
                let mut names = hostnames.iter().map(|name| ServerName::try_from(&**name));
                names.any(|name| name.is_ok_and(has))
            })
        };
        (cns.is_empty() || has_cn()) && (hostnames.is_empty() || has_hostname())
    }
}

#[cfg(test)]
mod tests;
