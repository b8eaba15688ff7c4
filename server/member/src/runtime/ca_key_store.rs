//! Keys of the cluster CA on a member: replicated in encrypted form, decrypted with the member's seal key.

use std::time::Duration;

use bytes::Bytes;
use kvorum_core::Error;
use kvorum_core::ca::{CaError, CaState, ISSUING_KEY_AAD, ROOT_KEY_AAD};
use kvorum_pki::seal::{self, SealKey};
use kvorum_pki::secret_files::SecretFileError;
use kvorum_pki::{
    CertificateChain, CertificateSubject, IssuingCa, KeyPair, KeyPairChain, PkiError, RootCa,
    Serial, TrustDomain, TrustStore, Validity, csr,
};
use kvorum_proto::kvorumpb::{IssuingCaRecord, JoinErrorCode, revocation::Subject};
use rustls_pki_types::CertificateDer;

/// Reason for which the certificates of a member are unusable. The text says what to do.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct MemberCertError(pub(crate) String);

impl MemberCertError {
    /// The replicated CA state is invalid.
    pub(crate) fn damaged_state(what: &str) -> Self {
        Self(format!(
            "the replicated state of the certificate authority is damaged: {what}"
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

/// Reason for which a CA request failed.
#[derive(Debug, thiserror::Error)]
pub enum CaRequestError {
    /// Rejected by the CA's rules or the cluster.
    #[error(transparent)]
    Refused(#[from] Error),
    /// Invalid certificate signing request or name.
    #[error(transparent)]
    Request(#[from] PkiError),
    /// Invalid field of the request.
    #[error("{0}")]
    Field(String),
    /// Not possible in this state of the cluster.
    #[error("{0}")]
    Precondition(String),
    /// Rejection of a joining machine.
    #[error("{1}")]
    Join(JoinErrorCode, String),
    /// This member cannot use the CA's keys.
    #[error(transparent)]
    Own(#[from] MemberCertError),
}

impl From<CaError> for CaRequestError {
    fn from(refused: CaError) -> Self {
        Self::Refused(refused.into())
    }
}

pub(crate) fn der(bytes: &Bytes) -> CertificateDer<'static> {
    CertificateDer::from(bytes.to_vec())
}

/// Converts certificates to their form in messages.
pub(crate) fn to_bytes(certificates: &[CertificateDer<'_>]) -> Vec<Bytes> {
    certificates.iter().map(|c| c.to_vec().into()).collect()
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
    /// Client and administrator certificates, unless the request has another lifetime.
    pub client: Duration,
    /// Console certificates.
    pub console: Duration,
}

/// Seal key for the CA's keys, trust domain of the cluster, and lifetimes of the certificates that this member signs.
#[derive(Debug)]
pub(crate) struct CaKeyStore {
    pub(crate) domain: TrustDomain,
    pub(crate) seal_key: SealKey,
    pub(crate) lives: CertificateLifetimes,
    /// The client listener uses the cluster CA, so that clients can enroll there.
    pub(crate) serves_clients: bool,
}

impl CaKeyStore {
    fn open(&self, sealed: &Bytes, aad: &[u8], what: &str) -> Result<KeyPair, MemberCertError> {
        let opened = seal::open(&self.seal_key, sealed, aad).ok_or_else(|| {
            MemberCertError(format!(
                "{what} cannot be decrypted with pki/seal.key: does that file belong to another cluster? Replace it by \
                 pki/seal.key of another member of this cluster, and start this member again"
            ))
        })?;
        Ok(KeyPair::from_pkcs8(&opened)?)
    }

    /// Returns the current issuing CA and the id of its root.
    pub(crate) fn issuer(&self, trust: &CaState) -> Result<(IssuingCa, u64), MemberCertError> {
        let kept = trust.issuer();
        let kept = kept.ok_or_else(|| MemberCertError::damaged_state("no issuer"))?;
        let key = self.open(&kept.sealed_key, ISSUING_KEY_AAD, "the issuing key")?;
        let cross = (!kept.cross_der.is_empty()).then(|| der(&kept.cross_der));
        let issuer = IssuingCa::from_parts(der(&kept.der), key, cross)?;
        Ok((issuer, kept.root))
    }

    /// Returns a root CA with its decrypted key.
    pub(crate) fn root(&self, trust: &CaState, id: u64) -> Result<RootCa, MemberCertError> {
        let root = trust.roots.get(&id);
        let root = root.ok_or_else(|| MemberCertError::damaged_state("a root is missing"))?;
        let key = self.open(&root.sealed_key, ROOT_KEY_AAD, "a root's key")?;
        Ok(RootCa::from_parts(der(&root.der), key)?)
    }

    /// Returns a root CA as stored: certificate and encrypted key.
    pub(crate) fn sealed_root(&self, root: &RootCa) -> Result<(Bytes, Bytes), MemberCertError> {
        let sealed = seal::seal(&self.seal_key, root.key.pkcs8(), ROOT_KEY_AAD)?;
        Ok((root.certificate.to_vec().into(), sealed.into()))
    }

    /// Returns an issuing CA as stored.
    pub(crate) fn to_record(
        &self,
        issuer: &IssuingCa,
        root: u64,
    ) -> Result<IssuingCaRecord, MemberCertError> {
        let validity = Validity::from_certificate(&issuer.certificate)?;
        let sealed = seal::seal(&self.seal_key, issuer.key.pkcs8(), ISSUING_KEY_AAD)?;
        Ok(IssuingCaRecord {
            der: issuer.certificate.to_vec().into(),
            sealed_key: sealed.into(),
            root,
            cross_der: to_bytes(issuer.cross.as_slice()).pop().unwrap_or_default(),
            not_before_unix_s: validity.not_before_unix,
            not_after_unix_s: validity.not_after_unix,
            since_unix_s: 0,
        })
    }

    /// Signs a certificate for a client or a joining member. Only the public key is taken from the request; subject and
    /// names come from the caller. Also returns the id of the root.
    pub(crate) fn sign(
        &self,
        trust: &CaState,
        csr_der: &[u8],
        subject: &CertificateSubject,
        validity: Validity,
    ) -> Result<(CertificateChain, u64), CaRequestError> {
        let public = csr::verify(csr_der)?;
        let (issuer, root) = self.issuer(trust)?;
        let chain = issuer.sign(&public, subject, &self.domain, validity)?;
        Ok((chain, root))
    }

    /// Returns the trust store of the CA state.
    pub(crate) fn trust_store(&self, trust: &CaState) -> TrustStore {
        let revoked = trust.revoked_serials().chain(trust.revoked_users.values());
        let mut store = TrustStore::new(
            self.domain,
            trust.roots.values().map(|r| der(&r.der)).collect(),
        );

        for subject in revoked.filter_map(|revocation| revocation.subject.as_ref()) {
            match subject {
                Subject::Serial(serial) => {
                    let revoked = Serial::from_bytes(serial);
                    if trust.is_issued_by_removed_member(serial) {
                        store.permanently_revoked_serials.insert(revoked.clone());
                    }
                    store.revoked_serials.insert(revoked);
                }
                Subject::User(user) => drop(store.revoked_users.insert(user.clone())),
            }
        }

        let statuses = trust.member_statuses.values();
        let revoked = statuses.filter(|status| trust.is_serial_revoked(&status.serial));
        store.revoked_members = revoked.map(|status| status.member_id).collect();

        let issuer = trust.issuer().into_iter();
        let between = issuer.flat_map(|issuer| [&issuer.der, &issuer.cross_der]);
        store.intermediates = between.filter(|d| !d.is_empty()).map(der).collect();
        store
    }
}
