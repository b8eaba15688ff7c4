//! Cluster CA keys: replicated in encrypted form, and decrypted with the cluster key.

use std::time::Duration;

use bytes::Bytes;
use kvorum_admin_api::ErrorCode;
use kvorum_core::Error;
use kvorum_core::ca::{CaError, CaState, ISSUING_KEY_AAD, ROOT_KEY_AAD};
use kvorum_member::duty::Failure;
use kvorum_member::{AdminError, ClusterKeySource};
use kvorum_pki::age_keys::{PrivateKey, PublicKey};
use kvorum_pki::seal::{self, ClusterKey};
use kvorum_pki::secret_files::SecretFileError;
use kvorum_pki::{
    CertificateChain, CertificateSubject, IssuingCa, KeyPair, KeyPairChain, PkiError, RetiredRoots,
    RootCa, Serial, TrustDomain, TrustStore, Validity, csr, spki_sha256,
};
use kvorum_proto::kvorumpb::revocation::Subject;
use kvorum_proto::kvorumpb::{ClusterKeyUpdate, IssuingCaRecord, JoinErrorCode};
use rustls_pki_types::CertificateDer;

/// Error in a member's certificates or keys. The message includes recovery steps.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct MemberCertError(pub(crate) String);

impl MemberCertError {
    /// The replicated CA state is invalid.
    pub(crate) fn corrupt_state(what: &str) -> Self {
        Self(format!(
            "the replicated certificate authority state is corrupt: {what}"
        ))
    }
}

impl From<PkiError> for MemberCertError {
    fn from(error: PkiError) -> Self {
        Self(error.to_string())
    }
}

impl From<SecretFileError> for MemberCertError {
    fn from(error: SecretFileError) -> Self {
        Self(error.to_string())
    }
}

/// Error from a CA request.
#[derive(Debug, thiserror::Error)]
pub enum CaRequestError {
    /// Rejected by the CA's rules or the cluster.
    #[error(transparent)]
    Rejected(#[from] Error),
    /// Invalid certificate signing request or name.
    #[error(transparent)]
    Request(#[from] PkiError),
    /// Invalid field of the request.
    #[error("{0}")]
    Field(String),
    /// The request is not possible in the current cluster state.
    #[error("{0}")]
    Precondition(String),
    /// Rejection of a joining host.
    #[error("{1}")]
    Join(JoinErrorCode, String),
    /// This member cannot use the CA's keys.
    #[error(transparent)]
    Own(#[from] MemberCertError),
}

/// Distinguishes invalid requests from temporary failures.
impl From<CaRequestError> for AdminError {
    fn from(error: CaRequestError) -> Self {
        let code = match error {
            CaRequestError::Rejected(
                Error::Ca(CaError::RequesterRejected) | Error::PermissionDenied,
            ) => ErrorCode::Forbidden,
            CaRequestError::Rejected(Error::Ca(_) | Error::MemberNotFound) => {
                ErrorCode::Unprocessable
            }
            CaRequestError::Rejected(_) | CaRequestError::Own(_) => ErrorCode::Unavailable,
            _ => ErrorCode::Unprocessable,
        };
        Self::new(code, error.to_string())
    }
}

impl From<CaRequestError> for Failure {
    fn from(error: CaRequestError) -> Self {
        match error {
            // Another member won the race.
            CaRequestError::Rejected(Error::Ca(
                CaError::VersionMismatch | CaError::Exists | CaError::LockoutInProgress,
            )) => Self::transient(error),
            CaRequestError::Rejected(error) => error.into(),
            _ => Self::error(error),
        }
    }
}

impl From<CaError> for CaRequestError {
    fn from(error: CaError) -> Self {
        Self::Rejected(error.into())
    }
}

pub(crate) fn der(bytes: &Bytes) -> CertificateDer<'static> {
    CertificateDer::from(bytes.to_vec())
}

/// Converts certificates to their wire form.
pub(crate) fn to_bytes(certificates: &[CertificateDer<'_>]) -> Vec<Bytes> {
    certificates.iter().map(|c| c.to_vec().into()).collect()
}

/// Returns the digest of a chain's public key, as the CA state records it.
pub(crate) fn key_digest(chain: &CertificateChain) -> Bytes {
    let digest = spki_sha256(chain.leaf()).expect("the leaf was parsed for the chain");
    digest.to_vec().into()
}

/// Returns the retired roots with the keys of the members.
fn retired_roots(ca_state: &CaState) -> RetiredRoots {
    // The record does not depend on the issuer's switch, which a restarted member may know only from its own chain.
    let roots = ca_state
        .roots
        .values()
        .filter(|root| ca_state.is_retired(root.id));
    let statuses = ca_state.member_statuses.values();
    RetiredRoots {
        roots: roots.map(|root| der(&root.der)).collect(),
        member_keys: statuses
            .map(|status| (status.member_id, status.key_sha256.to_vec()))
            .collect(),
    }
}

/// Returns a root CA as stored: certificate and encrypted key.
pub(crate) fn sealed_root(
    key: &ClusterKey,
    root: &RootCa,
) -> Result<(Bytes, Bytes), MemberCertError> {
    let sealed = seal::seal(key, root.key.pkcs8(), ROOT_KEY_AAD)?;
    Ok((root.certificate.to_vec().into(), sealed.into()))
}

/// Returns an issuing CA as stored.
pub(crate) fn sealed_issuer(
    key: &ClusterKey,
    issuer: &IssuingCa,
    root: u64,
) -> Result<IssuingCaRecord, MemberCertError> {
    let sealed = seal::seal(key, issuer.key.pkcs8(), ISSUING_KEY_AAD)?;
    Ok(IssuingCaRecord {
        der: issuer.certificate.to_vec().into(),
        sealed_key: sealed.into(),
        root,
        cross_der: to_bytes(&issuer.cross),
    })
}

/// Encrypts the cluster key to each holder of an update.
pub(crate) fn with_envelopes(
    key: &ClusterKey,
    mut update: ClusterKeyUpdate,
) -> Result<ClusterKeyUpdate, MemberCertError> {
    for holder in &mut update.holders {
        // A member that reports an invalid key gets nothing, and must not hold up the others.
        if let Ok(public_key) = holder.public_key.parse::<PublicKey>() {
            holder.envelope = key.to_envelope(&public_key)?.into();
        }
    }
    Ok(update)
}

/// Combines a key with a received certificate chain.
pub(crate) fn received(key: KeyPair, chain_der: &[Bytes]) -> Result<KeyPairChain, PkiError> {
    let chain = CertificateChain::new(chain_der.iter().map(der).collect())?;
    KeyPairChain::new(key, chain)
}

/// Lifetimes of new certificates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CertificateLifetimes {
    /// Member certificates.
    pub node: Duration,
    /// Certificates of administrators, and those of applications that are renewed automatically or must not be renewed.
    pub client: Duration,
    /// Console certificates.
    pub console: Duration,
}

/// This member's key, trust domain of the cluster, and lifetimes of the certificates that this member signs.
#[derive(Debug)]
pub(crate) struct CaKeyStore {
    pub(crate) domain: TrustDomain,
    pub(crate) member_key: PrivateKey,
    /// Cluster key from `pki/`, for as long as the CA state has no envelope for this member, as after a restore.
    pub(crate) saved_key: Option<ClusterKey>,
    pub(crate) lifetimes: CertificateLifetimes,
    /// The client listener uses the cluster CA, so that clients can enroll there.
    pub(crate) serves_clients: bool,
}

impl CaKeyStore {
    /// Returns the public key to which this member's envelope is encrypted.
    pub(crate) fn public_key(&self) -> String {
        self.member_key.public_key().to_string()
    }

    /// Returns this member's envelope of the cluster key, if it has received one.
    pub(crate) fn envelope<'a>(&self, ca_state: &'a CaState) -> Option<&'a Bytes> {
        let own = self.public_key();
        let mut holders = ca_state.key_holders().iter();
        Some(&holders.find(|holder| holder.public_key == own)?.envelope)
    }

    /// Returns the cluster key.
    pub(crate) fn cluster_key(&self, ca_state: &CaState) -> Result<ClusterKey, MemberCertError> {
        let envelope = self.envelope(ca_state);
        let received =
            envelope.and_then(|envelope| ClusterKey::from_envelope(envelope, &self.member_key));
        received.or_else(|| self.saved_key.clone()).ok_or_else(|| {
            MemberCertError(
                "this member does not have the cluster key. Another member sends it within seconds; if there is none, \
                 pki/member.key is not this member's file: restore it from a backup"
                    .into(),
            )
        })
    }

    fn open(
        &self,
        ca_state: &CaState,
        sealed: &Bytes,
        aad: &[u8],
        what: &str,
    ) -> Result<KeyPair, MemberCertError> {
        let opened = seal::open(&self.cluster_key(ca_state)?, sealed, aad).ok_or_else(|| {
            MemberCertError(format!(
                "failed to decrypt {what}: the files in pki/ are older than this data, or belong to another cluster"
            ))
        })?;
        Ok(KeyPair::from_pkcs8(&opened)?)
    }

    /// Returns the current issuing CA and the ID of its root.
    pub(crate) fn issuer(&self, ca_state: &CaState) -> Result<(IssuingCa, u64), MemberCertError> {
        let record = ca_state
            .issuer()
            .ok_or_else(|| MemberCertError::corrupt_state("no issuer"))?;
        let key = self.open(
            ca_state,
            &record.sealed_key,
            ISSUING_KEY_AAD,
            "the issuing key",
        )?;
        let cross = record.cross_der.iter().map(der).collect();
        let issuer = IssuingCa::from_parts(der(&record.der), key, cross)?;
        Ok((issuer, record.root))
    }

    /// Returns a root CA with its decrypted key.
    pub(crate) fn root(&self, ca_state: &CaState, id: u64) -> Result<RootCa, MemberCertError> {
        let root = ca_state
            .roots
            .get(&id)
            .ok_or_else(|| MemberCertError::corrupt_state("a root is missing"))?;
        let key = self.open(ca_state, &root.sealed_key, ROOT_KEY_AAD, "a root's key")?;
        Ok(RootCa::from_parts(der(&root.der), key)?)
    }

    /// Signs a certificate for a client or a joining member. Only the public key is taken from the request; subject and
    /// names come from the caller. Also returns the ID of the root.
    pub(crate) fn sign(
        &self,
        ca_state: &CaState,
        csr_der: &[u8],
        subject: &CertificateSubject,
        validity: Validity,
    ) -> Result<(CertificateChain, u64), CaRequestError> {
        let public = csr::verify(csr_der)?;
        let (issuer, root) = self.issuer(ca_state)?;
        let chain = issuer.sign(&public, subject, &self.domain, validity)?;
        Ok((chain, root))
    }

    /// Returns what the CA state says about signatures and members.
    pub(crate) fn trust_store(&self, ca_state: &CaState) -> TrustStore {
        let roots = ca_state
            .roots
            .values()
            .filter(|root| !ca_state.is_retired(root.id));
        let mut store = TrustStore::new(self.domain, roots.map(|root| der(&root.der)).collect());
        store.retired = retired_roots(ca_state);
        store.first_safe_root = ca_state.first_safe_root();

        let cross_signed = ca_state
            .issuer()
            .map_or(&[][..], |issuer| &issuer.cross_der);
        let first_root = Some(ca_state.first_root()).filter(|root| !root.is_empty());
        let former_roots = first_root.into_iter().chain(cross_signed.iter().rev());
        store.former_roots = former_roots.map(der).collect();

        for revocation in ca_state.revoked_serials() {
            if let Some(Subject::Serial(serial)) = &revocation.subject {
                store.revoked_serials.insert(Serial::from_bytes(serial));
            }
        }

        let statuses = ca_state.member_statuses.values();
        let revoked = statuses.filter(|status| ca_state.is_serial_revoked(&status.serial));
        store.revoked_members = revoked.map(|status| status.member_id).collect();

        let issuer = ca_state.issuer().map(|issuer| der(&issuer.der));
        store.intermediates.extend(issuer);
        store
    }
}

impl ClusterKeySource for CaKeyStore {
    fn is_holder(&self, ca_state: &CaState) -> bool {
        self.envelope(ca_state).is_some()
    }

    fn open_cluster_key(&self, ca_state: &CaState) -> Option<ClusterKey> {
        self.cluster_key(ca_state).ok()
    }
}
