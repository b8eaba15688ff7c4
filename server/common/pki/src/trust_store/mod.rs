//! Trusted roots, revocations, and the verification of certificate chains.
//!
//! A chain shows who has signed a certificate. Whether a client gets in depends on the cluster's list of keys, which this crate
//! does not have.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_types::Timestamp;
use rustls_pki_types::CertificateDer;
use webpki::{EndEntityCert, KeyUsage, VerifiedPath, anchor_from_trusted_cert};
use x509_parser::prelude::X509Certificate;

use crate::crypto_provider::provider;
use crate::der::parsed;
use crate::validity::unix_time;
use crate::{
    CertificateChain, CertificateError, CertificateIdentity, IdentityKind, Serial, TrustDomain,
    Validity,
};

/// Maximum length of a chain. Those of the cluster CA have a leaf, an issuing CA and up to eight cross-signed roots; the
/// join listener adds up to two roots.
const CHAIN_MAX: usize = 12;
/// Maximum number of certificates in a chain that have the same name, as a cross-signed one has.
const SAME_NAME_MAX: usize = 3;

/// Purpose for which a certificate is verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificatePurpose {
    /// Client of the client listener.
    Client,
    /// Member, on either side of a peer connection.
    Peer,
    /// Server to which a client of the cluster connects.
    Server,
}

/// Trusted roots and revocations, from the CA state or from files. Verifies certificate chains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrustStore {
    /// Trust domain.
    pub domain: TrustDomain,
    /// Roots under which any certificate is accepted; two at the start of a root rotation.
    pub roots: Vec<CertificateDer<'static>>,
    /// Roots that no longer issue certificates.
    pub retired: RetiredRoots,
    /// Certificates with the names and keys of the cluster's earlier roots, oldest first. They verify nothing, but join
    /// tokens and browsers refer to them.
    pub former_roots: Vec<CertificateDer<'static>>,
    /// Known issuing CAs, for peers that omit them from their chain.
    pub intermediates: Vec<CertificateDer<'static>>,
    /// Serial numbers of revoked certificates.
    pub revoked_serials: BTreeSet<Serial>,
    /// Members whose last reported certificate is revoked. Certificates that they issue for themselves later are also
    /// rejected.
    pub revoked_members: BTreeSet<u64>,
    /// Identifies the latest lockout that this store knows; 0 for none.
    pub first_safe_root: u64,
}

/// Roots that no longer issue certificates, and the members that may still have one of theirs. Nothing else is accepted
/// under them, so a stolen CA key is useless from the moment its root is retired.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetiredRoots {
    /// Root certificates.
    pub roots: Vec<CertificateDer<'static>>,
    /// SHA-256 of each member's public key, by member ID. A member renews its certificate for the same key, also while it
    /// cannot report that.
    pub member_keys: BTreeMap<u64, Vec<u8>>,
}

impl RetiredRoots {
    fn is_on_record(&self, identity: &CertificateIdentity) -> bool {
        let known = identity
            .member_id()
            .and_then(|id| self.member_keys.get(&id));
        known.is_some_and(|known| *known == identity.key_sha256)
    }
}

impl TrustStore {
    /// Creates a trust store without revocations.
    #[must_use]
    pub fn new(domain: TrustDomain, roots: Vec<CertificateDer<'static>>) -> Self {
        Self {
            domain,
            roots,
            retired: RetiredRoots::default(),
            former_roots: Vec::new(),
            intermediates: Vec::new(),
            revoked_serials: BTreeSet::new(),
            revoked_members: BTreeSet::new(),
            first_safe_root: 0,
        }
    }

    /// Retires the roots that a member's own chain shows to have a successor, and trusts the root of that chain instead.
    /// After a restart, that chain may be newer than all else that the member knows.
    pub fn catch_up_with(&mut self, own: &CertificateChain) {
        let cross_signed = own.certificates.get(2..).unwrap_or_default();
        let decoded: Vec<_> = cross_signed.iter().flat_map(parsed).collect();
        let has_successor = |root: &mut CertificateDer<'static>| {
            let is_signer = |root: X509Certificate<'_>| {
                let mut issuers = decoded.iter().map(|cross| cross.issuer().as_raw());
                issuers.any(|issuer| issuer == root.subject().as_raw())
            };
            parsed(root).is_ok_and(is_signer)
        };
        let superseded: Vec<_> = self.roots.extract_if(.., has_successor).collect();

        // The first cross-signed certificate has the name and key of the chain's root.
        if self.roots.is_empty() {
            self.roots.extend(cross_signed.first().cloned());
        }
        self.retired.roots.extend(superseded);
    }

    /// Returns the retired and the other roots, oldest first.
    pub(crate) fn all_roots(&self) -> Vec<CertificateDer<'static>> {
        [&self.retired.roots[..], &self.roots].concat()
    }

    /// Verifies signatures, revocations and purpose of a chain, leaf first, and returns the identity of its holder. An
    /// error contains the recommended action.
    ///
    /// Dates are ignored. A member can sign for itself at any time, and a start date in the future shows only that a
    /// clock is or was wrong.
    pub fn verify_chain(
        &self,
        chain: &[CertificateDer<'_>],
        purpose: CertificatePurpose,
    ) -> Result<CertificateIdentity, CertificateError> {
        let (first, rest) = chain.split_first().ok_or(CertificateError::NoCertificate)?;
        check_size(chain)?;
        let leaf =
            parsed(first).map_err(|error| CertificateError::Unreadable(error.to_string()))?;
        let identity = CertificateIdentity::read(&leaf, self.domain);

        // Defer `NoIdentity`: the certificate may be from a foreign CA, which is the more useful error.
        if let Err(CertificateError::Unreadable(_) | CertificateError::WrongTrustDomain { .. }) =
            identity
        {
            return identity;
        }

        // webpki needs a time. The chain was valid when its leaf was signed.
        let signed_at = Validity::of(&leaf).not_before;
        let verify = |roots| self.verify_path(roots, first, rest, purpose, signed_at);
        let is_retired = match verify(&self.roots) {
            Ok(()) => false,
            Err(_) if verify(&self.retired.roots).is_ok() => true,
            Err(error) => return Err(error),
        };

        let identity = identity?;
        if is_retired && !self.retired.is_on_record(&identity) {
            return Err(CertificateError::NotOnRecord);
        }

        self.check_not_revoked(&identity)?;
        check_purpose(&identity, &leaf, purpose).map(|()| identity)
    }

    fn check_not_revoked(&self, identity: &CertificateIdentity) -> Result<(), CertificateError> {
        let serial = &identity.serial;
        let is_revoked_member = identity
            .member_id()
            .is_some_and(|id| self.revoked_members.contains(&id));
        if self.revoked_serials.contains(serial) || is_revoked_member {
            return Err(CertificateError::Revoked(serial.clone()));
        }

        Ok(())
    }

    /// Verifies the path from the leaf certificate to one of `roots`.
    fn verify_path(
        &self,
        roots: &[CertificateDer<'static>],
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        purpose: CertificatePurpose,
        now: Timestamp,
    ) -> Result<(), CertificateError> {
        let convert = |error| convert_webpki_error(&error, purpose);
        let anchors = roots
            .iter()
            .map(|root| anchor_from_trusted_cert(root))
            .collect::<Result<Vec<_>, _>>()
            .map_err(convert)?;
        let intermediates: Vec<_> = rest.iter().chain(&self.intermediates).cloned().collect();
        let usage = match purpose {
            CertificatePurpose::Server => KeyUsage::server_auth(),
            CertificatePurpose::Client | CertificatePurpose::Peer => KeyUsage::client_auth(),
        };

        let is_revoked = |path: &VerifiedPath<'_>| {
            let mut issuers = path.intermediate_certificates();
            if issuers.any(|issuer| {
                self.revoked_serials
                    .contains(&Serial::from_bytes(issuer.serial()))
            }) {
                Err(webpki::Error::CertRevoked)
            } else {
                Ok(())
            }
        };

        let leaf = EndEntityCert::try_from(leaf).map_err(convert)?;
        let path = leaf.verify_for_usage(
            provider().signature_verification_algorithms.all,
            &anchors,
            &intermediates,
            unix_time(now),
            usage,
            None,
            Some(&is_revoked),
        );
        path.map(drop).map_err(convert)
    }
}

/// Rejects chains that are expensive to verify. webpki tries all permutations of certificates with the same name, which
/// takes 200 ms for nine, and unauthenticated clients can present such chains.
pub(crate) fn check_size(chain: &[CertificateDer<'_>]) -> Result<(), CertificateError> {
    if chain.len() > CHAIN_MAX {
        let text = format!("it has more than {CHAIN_MAX} certificates");
        return Err(CertificateError::BrokenChain(text));
    }
    if chain.len() <= SAME_NAME_MAX {
        return Ok(());
    }

    let mut names = BTreeMap::new();
    for certificate in chain {
        let certificate =
            parsed(certificate).map_err(|error| CertificateError::Unreadable(error.to_string()))?;
        let count = names
            .entry(certificate.subject().as_raw().to_vec())
            .or_insert(0);
        *count += 1;

        if *count > SAME_NAME_MAX {
            let text = format!("more than {SAME_NAME_MAX} of its certificates have the same name");
            return Err(CertificateError::BrokenChain(text));
        }
    }

    Ok(())
}

fn check_purpose(
    identity: &CertificateIdentity,
    leaf: &X509Certificate<'_>,
    purpose: CertificatePurpose,
) -> Result<(), CertificateError> {
    let has_server_auth = || {
        let usages = leaf.extended_key_usage().ok().flatten();
        usages.is_some_and(|usages| usages.value.server_auth)
    };
    match (purpose, &identity.kind) {
        (CertificatePurpose::Peer, IdentityKind::Member(_)) if has_server_auth() => Ok(()),
        (CertificatePurpose::Peer, _) => Err(CertificateError::NotMember(identity.describe())),
        (CertificatePurpose::Client, IdentityKind::Server)
        | (CertificatePurpose::Server, IdentityKind::Client(_) | IdentityKind::Admin(_)) => {
            Err(CertificateError::WrongKeyUsage {
                used_as: used_as(purpose),
                what: format!("it is {}", identity.describe()),
            })
        }
        _ => Ok(()),
    }
}

fn used_as(purpose: CertificatePurpose) -> &'static str {
    match purpose {
        CertificatePurpose::Client => "clients",
        CertificatePurpose::Peer => "members",
        CertificatePurpose::Server => "servers",
    }
}

fn convert_webpki_error(error: &webpki::Error, purpose: CertificatePurpose) -> CertificateError {
    use webpki::Error as WebpkiError;
    match error {
        WebpkiError::UnknownIssuer | WebpkiError::InvalidSignatureForPublicKey => {
            CertificateError::UnknownAuthority
        }
        WebpkiError::CertRevoked => {
            CertificateError::BrokenChain("the issuing CA was revoked".to_owned())
        }
        WebpkiError::RequiredEkuNotFoundContext(_) => CertificateError::WrongKeyUsage {
            used_as: used_as(purpose),
            what: "its extended key usage does not allow it".to_owned(),
        },
        WebpkiError::CaUsedAsEndEntity => {
            CertificateError::BrokenChain("the leaf is a CA certificate".to_owned())
        }
        other => CertificateError::BrokenChain(other.to_string()),
    }
}

#[cfg(test)]
mod tests;
