//! TLS with the operator's certificate files, for clients and between members. It accepts what etcd accepts, except
//! for a few unusual certificates that the manual lists.

mod go_rules;

use std::collections::BTreeSet;
use std::error::Error;
use std::fmt::Display;
use std::sync::Arc;

use kvorum_types::Timestamp;
use rustls::client::danger::ServerCertVerifier;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoClientAuth, ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, ServerName};
use webpki::EndEntityCert;
use x509_parser::prelude::{CertificateRevocationList, FromDer};

use self::go_rules::{Side, Verification};
use super::policy::TlsPolicy;
use super::server_config::{finish, versions};
use super::verifier::ChainVerifier;
use super::{CLIENT_PROTOCOLS, PeerTlsConfigs};
use crate::crypto_provider::provider;
use crate::der::parsed;
use crate::trust_store::check_size;
use crate::validity::unix_time;
use crate::{CertificateError, certificates_from_pem, certificates_to_pem, describe_pem_error};

/// Unusable certificate file.
#[derive(Debug, thiserror::Error)]
pub enum CertificateFileError {
    /// The certificate chain.
    #[error("certificate: {0}")]
    Certificate(String),
    /// The key.
    #[error("private key: {0}")]
    Key(String),
    /// The trusted CA certificates.
    #[error("trusted CA: {0}")]
    TrustedCa(String),
    /// The certificate revocation list.
    #[error("revocation list: {0}")]
    Crl(String),
    /// Certificate and key do not match, or cannot be used.
    #[error("certificate and key: {0}")]
    Pair(#[from] rustls::Error),
}

/// Trust anchors for verifying the peer's certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum TrustedCa {
    /// None: any certificate is accepted, and clients need no certificate.
    #[default]
    Any,
    /// The host's CAs, for servers only. Clients need no certificate.
    SystemForServers,
    /// The host's CAs.
    System,
    /// These PEM certificates.
    Pem(Vec<u8>),
}

/// Contents of the certificate files of a listener, and restrictions for peers.
#[derive(Clone, Default)]
pub struct CertificateFiles {
    /// Certificate chain, leaf first.
    pub certificate_pem: Vec<u8>,
    /// Key of the leaf certificate.
    pub key_pem: Vec<u8>,
    /// Chain and key for outgoing connections, if different.
    pub client_pem: Option<(Vec<u8>, Vec<u8>)>,
    /// CAs that verify peers.
    pub trusted_ca: TrustedCa,
    /// Revocation lists, PEM or DER. As in etcd, only the serial numbers are checked.
    pub crl: Option<Vec<u8>>,
    /// Allowed common names of peers; empty allows all.
    pub allowed_cns: Vec<String>,
    /// The peer's certificate must be valid for one of these names; empty allows all.
    pub allowed_hostnames: Vec<String>,
    /// Versions and cipher suites.
    pub policy: TlsPolicy,
}

impl std::fmt::Debug for CertificateFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CertificateFiles").finish_non_exhaustive()
    }
}

impl CertificateFiles {
    /// Returns the configuration of the client listener. An error names the unusable file.
    pub fn client_listener_config(&self) -> Result<ServerConfig, CertificateFileError> {
        let certificates = certified_key(&self.certificate_pem, &self.key_pem)?;
        let check = self.check()?;

        let verifier: Arc<dyn ClientCertVerifier> = if self.requires_client_certificate() {
            let hints = check.store.subjects();
            let mut verifier = ChainVerifier::new(move |chain, now| {
                check.verify_client(chain, now)?;
                check.verify_leaf(chain)
            });

            // The names of all of the host's CAs would exceed the handshake's size limit.
            if matches!(self.trusted_ca, TrustedCa::Pem(_)) {
                verifier.hints = hints;
            }

            Arc::new(verifier)
        } else {
            Arc::new(NoClientAuth)
        };
        let builder = versions(&self.policy)?.with_client_cert_verifier(verifier);
        Ok(finish(builder, certificates, CLIENT_PROTOCOLS)?)
    }

    /// Returns the configurations for connections between members, without session resumption. The caller must check
    /// each peer's chain with [`PeerCheck::verify_leaf`]. An error names the unusable file.
    pub fn peer_configs(&self) -> Result<(PeerTlsConfigs, Arc<PeerCheck>), CertificateFileError> {
        let certificates = certified_key(&self.certificate_pem, &self.key_pem)?;
        let outgoing = self
            .client_pem
            .as_ref()
            .map(|(chain, key)| certified_key(chain, key))
            .transpose()?
            .unwrap_or_else(|| certificates.clone());
        let check = Arc::new(self.check()?);

        // Members always present a certificate, even one that is not verified.
        let client_check = check.clone();
        let is_verified = self.requires_client_certificate();
        let verifier = ChainVerifier::new(move |chain, now| {
            if is_verified {
                client_check.verify_client(chain, now)
            } else {
                Ok(())
            }
        });
        let server = super::peer::peer_server(&self.policy)?
            .with_client_cert_verifier(Arc::new(verifier))
            .with_cert_resolver(certificates);

        let verifier: Arc<dyn ServerCertVerifier> = match self.trusted_ca {
            TrustedCa::Any => super::accept_any_server(),
            _ => check.clone().server_verifier(),
        };

        let client = ClientConfig::builder_with_provider(Arc::new(self.policy.provider()))
            .with_protocol_versions(&self.policy.versions())?
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_client_cert_resolver(outgoing);
        Ok((PeerTlsConfigs::new(server, client), check))
    }

    const fn requires_client_certificate(&self) -> bool {
        matches!(self.trusted_ca, TrustedCa::System | TrustedCa::Pem(_))
    }

    fn check(&self) -> Result<PeerCheck, CertificateFileError> {
        let unusable = |error: &dyn Error| CertificateFileError::TrustedCa(error.to_string());
        let mut store = RootCertStore::empty();
        let mut roots = Vec::new();
        match &self.trusted_ca {
            TrustedCa::Any => {}
            TrustedCa::Pem(pem) => {
                roots = certificates_from_pem(pem).map_err(|error| unusable(&error))?;
                for root in &roots {
                    store.add(root.clone()).map_err(|error| unusable(&error))?;
                }
            }
            _ => {
                roots = rustls_native_certs::load_native_certs().certs;
                store.add_parsable_certificates(roots.iter().cloned());
            }
        }

        let store = Arc::new(store);
        let clients = WebPkiClientVerifier::builder_with_provider(store.clone(), provider());
        Ok(PeerCheck {
            has_ca_file: matches!(self.trusted_ca, TrustedCa::Pem(_)),
            roots,
            store,
            clients: clients.build().ok(),
            revoked: self
                .crl
                .as_deref()
                .map_or(Ok(BTreeSet::new()), revoked_serials)?,
            allowed_cns: self.allowed_cns.clone(),
            allowed_hostnames: self.allowed_hostnames.clone(),
        })
    }
}

/// Verifies the peer of a connection against the operator's CA, revocation list and allowed names.
#[derive(Debug)]
pub struct PeerCheck {
    has_ca_file: bool,
    /// Certificates of the operator's CA, or else of the host's.
    roots: Vec<CertificateDer<'static>>,
    store: Arc<RootCertStore>,
    /// `None` if no CA is trusted.
    clients: Option<Arc<dyn ClientCertVerifier>>,
    revoked: BTreeSet<Vec<u8>>,
    allowed_cns: Vec<String>,
    allowed_hostnames: Vec<String>,
}

impl PeerCheck {
    /// Returns `true` if the operator's CA, if there is one, still verifies a chain that was presented at `presented_at`.
    #[must_use]
    pub fn still_trusts(&self, chain: &[CertificateDer<'_>], presented_at: Timestamp) -> bool {
        // A member may have a certificate for servers only, and another for clients.
        !self.has_ca_file
            || self.verify_client(chain, presented_at).is_ok()
            || self.verify_server(chain, presented_at).is_ok()
    }

    fn server_verifier(self: Arc<Self>) -> Arc<dyn ServerCertVerifier> {
        let mut verifier = ChainVerifier::new(move |chain, now| self.verify_server(chain, now));
        verifier.checks_name = true;
        Arc::new(verifier)
    }

    /// Checks that a verified chain is not revoked, and has one of the allowed names.
    pub fn verify_leaf(&self, chain: &[CertificateDer<'_>]) -> Result<(), rustls::Error> {
        let mut certificates = chain
            .iter()
            .filter_map(|certificate| parsed(certificate).ok());
        if certificates.any(|certificate| self.revoked.contains(certificate.raw_serial())) {
            return Err(rustls::CertificateError::Revoked.into());
        }

        let leaf = chain
            .first()
            .ok_or(rustls::Error::NoCertificatesPresented)?;
        let cns = &self.allowed_cns;
        let hostnames = &self.allowed_hostnames;
        let has_cn = || {
            parsed(leaf).is_ok_and(|leaf| {
                let is_allowed = |name: &str| cns.iter().any(|allowed| allowed == name);
                let mut names = leaf.subject().iter_common_name();
                names.any(|name| name.as_str().is_ok_and(is_allowed))
            })
        };

        let has_hostname = || {
            EndEntityCert::try_from(leaf).is_ok_and(|leaf| {
                let is_valid_for = |name| leaf.verify_is_valid_for_subject_name(&name).is_ok();
                let mut names = hostnames.iter().map(|name| ServerName::try_from(&**name));
                names.any(|name| name.is_ok_and(is_valid_for))
            })
        };
        if (cns.is_empty() || has_cn()) && (hostnames.is_empty() || has_hostname()) {
            Ok(())
        } else {
            Err(rustls::CertificateError::NotValidForName.into())
        }
    }

    fn verify_client(
        &self,
        chain: &[CertificateDer<'_>],
        now: Timestamp,
    ) -> Result<(), rustls::Error> {
        check_size(chain).map_err(CertificateError::into_tls)?;
        let (leaf, rest) = chain
            .split_first()
            .ok_or(rustls::Error::NoCertificatesPresented)?;
        if self.accepts(Side::Client, leaf, rest, now) {
            return Ok(());
        }

        // rustls tells the reason, unless only Go's rules reject the chain.
        let verifier = self.clients.as_ref().ok_or_else(unknown_issuer)?;
        verifier.verify_client_cert(leaf, rest, unix_time(now))?;
        Err(unfit_issuer())
    }

    fn verify_server(
        &self,
        chain: &[CertificateDer<'_>],
        now: Timestamp,
    ) -> Result<(), rustls::Error> {
        let (leaf, rest) = chain
            .split_first()
            .ok_or(rustls::Error::NoCertificatesPresented)?;
        if self.accepts(Side::Server, leaf, rest, now) {
            return Ok(());
        }

        let parsed = ParsedCertificate::try_from(leaf)?;
        let algorithms = provider().signature_verification_algorithms.all;
        let now = unix_time(now);
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.store, rest, now, algorithms)?;
        Err(unfit_issuer())
    }

    fn accepts(
        &self,
        side: Side,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        now: Timestamp,
    ) -> bool {
        let verification = Verification {
            roots: &self.roots,
            side,
            now,
        };
        verification.accepts(leaf, rest)
    }
}

/// Returns a verifier of servers that accepts what etcd's clients accept with these trusted certificates.
pub fn server_verifier(
    roots: &[CertificateDer<'_>],
) -> Result<Arc<dyn ServerCertVerifier>, CertificateFileError> {
    let files = CertificateFiles {
        trusted_ca: TrustedCa::Pem(certificates_to_pem(roots).into()),
        ..CertificateFiles::default()
    };
    Ok(Arc::new(files.check()?).server_verifier())
}

fn unknown_issuer() -> rustls::Error {
    rustls::CertificateError::UnknownIssuer.into()
}

fn unfit_issuer() -> rustls::Error {
    let reason = "its issuer may not sign it: that certificate has expired or is not valid yet, is not a CA (CA:TRUE and \
                  keyCertSign), or has a path length, extended key usage or critical extension that forbids it";
    CertificateError::BrokenChain(reason.to_owned()).into_tls()
}

fn certified_key(
    certificate_pem: &[u8],
    key_pem: &[u8],
) -> Result<Arc<SingleCertAndKey>, CertificateFileError> {
    let chain = certificates_from_pem(certificate_pem)
        .map_err(|error| CertificateFileError::Certificate(error.to_string()))?;
    let key = PrivateKeyDer::from_pem_slice(key_pem).map_err(|error| {
        let reason = describe_pem_error(&error);
        CertificateFileError::Key(format!("contains no private key: {reason}"))
    })?;
    let key = provider()
        .key_provider
        .load_private_key(key)
        .map_err(|error| match error {
            rustls::Error::General(reason) => CertificateFileError::Key(reason),
            other => other.into(),
        })?;

    // rustls would compare the keys with webpki's parser, which rejects version 1.
    let leaf = chain
        .first()
        .map(parsed)
        .and_then(Result::ok)
        .ok_or_else(|| CertificateFileError::Certificate("invalid certificate".into()))?;
    if key
        .public_key()
        .is_some_and(|public| *public != *leaf.public_key().raw)
    {
        return Err(rustls::Error::from(rustls::InconsistentKeys::KeyMismatch).into());
    }

    Ok(Arc::new(CertifiedKey::new(chain, key).into()))
}

fn revoked_serials(file: &[u8]) -> Result<BTreeSet<Vec<u8>>, CertificateFileError> {
    let invalid = |error: &dyn Display| {
        CertificateFileError::Crl(format!("invalid revocation list: {error}"))
    };
    let mut lists = CertificateRevocationListDer::pem_slice_iter(file)
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| invalid(&describe_pem_error(&error)))?;
    if lists.is_empty() {
        lists.push(file.to_vec().into());
    }

    let mut serials = BTreeSet::new();
    for list in &lists {
        let (_, list) =
            CertificateRevocationList::from_der(list).map_err(|error| invalid(&error))?;
        serials.extend(
            list.iter_revoked_certificates()
                .map(|entry| entry.raw_serial().to_vec()),
        );
    }

    Ok(serials)
}

#[cfg(test)]
mod tests;
