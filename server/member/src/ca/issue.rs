//! Client certificate issuance and renewal. Every certificate is recorded in the CA state before it is returned, so
//! that it can be revoked.

use bytes::Bytes;
use kvorum_core::ca::{CaError, CaState, RenewalError, first_serial, renewal_issuer_name};
use kvorum_pki::{CertificateChain, CertificateSubject, Validity};
use kvorum_proto::kvorumpb::{CertificateEntry, CertificateKind, ca_op::Op};

use crate::ca_key_store::{CaKeyStore, CaRequestError};
use crate::handle::CaHandle;

/// Client certificate to be issued.
#[derive(Debug)]
pub(super) struct ClientCertificateOrder {
    /// Signing request with the public key.
    pub(super) csr_der: Bytes,
    pub(super) lifetime_s: i64,
    /// Record for the CA state, without the fields that are derived from the certificate.
    pub(super) entry: CertificateEntry,
}

impl ClientCertificateOrder {
    /// Returns the order for the next certificate in the series of `old`.
    pub(super) fn renewal(old: &CertificateEntry, csr_der: Bytes) -> Self {
        Self {
            csr_der,
            lifetime_s: old.not_after_unix_s - old.issued_unix_s,
            entry: CertificateEntry {
                kind: old.kind,
                subject: old.subject.clone(),
                issued_by: renewal_issuer_name(&first_serial(old)),
                replaces: vec![old.serial.clone()],
                ..CertificateEntry::default()
            },
        }
    }

    /// Signs the certificate and returns it with the operation that records it.
    pub(super) fn sign(
        self,
        keys: &CaKeyStore,
        ca_state: &CaState,
        now_s: i64,
    ) -> Result<(CertificateChain, Op), CaRequestError> {
        let user = self.entry.subject.clone();
        let subject = match self.entry.kind() {
            CertificateKind::Client => CertificateSubject::Client { user },
            CertificateKind::Admin => CertificateSubject::Admin { user },
            _ => return Err(CaError::Malformed.into()),
        };

        let validity = Validity::from_now(now_s, self.lifetime_s);
        let (chain, root) = keys.sign(ca_state, &self.csr_der, &subject, validity)?;
        let op = record_op(&chain, CertificateEntry { root, ..self.entry });
        Ok((chain, op))
    }
}

/// Returns the operation that records a certificate. `entry` supplies the fields that the certificate lacks.
pub(super) fn record_op(chain: &CertificateChain, entry: CertificateEntry) -> Op {
    Op::CertificateIssued(CertificateEntry {
        serial: chain.serial.as_bytes().to_vec().into(),
        not_after_unix_s: chain.validity.not_after_unix,
        sha256: chain.leaf_sha256().to_vec().into(),
        ..entry
    })
}

impl CaHandle<'_> {
    /// Signs and records a client or administrator certificate.
    pub(super) async fn issue_to_client(
        self,
        keys: &CaKeyStore,
        ca_state: &CaState,
        order: ClientCertificateOrder,
    ) -> Result<CertificateChain, CaRequestError> {
        // Use the same timestamp for both, so that the recorded lifetime is exact and does not drift across renewals.
        let now_s = self.handle.time().now_s();
        let (chain, op) = order.sign(keys, ca_state, now_s)?;
        self.propose_ca_op(super::rotation::at(now_s, op)).await?;

        // A concurrent revocation of the series may have been applied first and missed this certificate.
        let ca_state = self.state();
        let series = ca_state.series(&chain.serial.as_bytes().to_vec().into());
        if series
            .iter()
            .any(|serial| ca_state.is_serial_revoked(serial))
        {
            Err(RenewalError::Revoked.into())
        } else {
            Ok(chain)
        }
    }
}

impl From<RenewalError> for CaRequestError {
    fn from(error: RenewalError) -> Self {
        Self::Precondition(format!(
            "{error}: get a new one with `kvorum app add NAME --remote`"
        ))
    }
}
