//! Decides whether a client's key gets in. **A key works only while the cluster lists it.**
//!
//! [`judge`] is the only such decision, for a handshake, a renewal and an open connection alike, and reads the replicated state.
//! A handshake proves possession of the key, and the signature on a listed key's certificate would add nothing: its root may be
//! gone, or in the hands of a thief. So what such a certificate claims can only get it rejected.

use std::cell::OnceCell;

use kvorum_core::ca::{CaState, KeyRejection, access_end, declared_serial};
use kvorum_pki::{
    CertificateError, CertificateIdentity, CertificatePurpose, ClientClaim, IdentityKind,
    PublicKeyDigest, Serial, TrustStore,
};
use kvorum_proto::kvorumpb::{CertificateKind, ClientKey, KeyRenewal, PresentedKey};
use kvorum_types::Timestamp;
use rustls_pki_types::CertificateDer;

/// The chain that a client has presented, and what its leaf claims.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Presented<'a> {
    pub(crate) chain: &'a [CertificateDer<'a>],
    pub(crate) claim: &'a ClientClaim,
    pub(crate) signature: &'a Signature,
}

/// What one trust store says about a chain. It is expensive, so it is verified only if needed, and once.
pub(crate) type Signature = OnceCell<Result<CertificateIdentity, CertificateError>>;

/// The holder of a key, as the cluster knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Holder {
    /// Its serial number is that of the series, and its expiry is the end of the access.
    pub(crate) identity: CertificateIdentity,
    pub(crate) key: PresentedKey,
}

/// The decision on a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Verdict {
    /// `None` unless the key is listed or the cluster CA has signed its certificate, so that the name is genuine.
    pub(crate) holder: Option<Holder>,
    /// `None` if the key is accepted.
    pub(crate) rejection: Option<CertificateError>,
}

impl Verdict {
    /// Returns the holder of an accepted key.
    pub(crate) fn accepted(self) -> Result<Holder, CertificateError> {
        match self.rejection {
            Some(rejection) => Err(rejection),
            None => self.holder.ok_or(CertificateError::NoCertificate),
        }
    }
}

/// Judges a client's key by the replicated state. `trust` is needed only for the signature on a certificate.
pub(crate) fn judge(
    presented: Presented<'_>,
    ca_state: &CaState,
    trust: &TrustStore,
    now: Timestamp,
) -> Verdict {
    match find_holder(presented, ca_state, trust) {
        Ok(holder) => Verdict {
            rejection: find_rejection(&holder, presented.claim, ca_state, now),
            holder: Some(holder),
        },
        Err(rejection) => Verdict {
            holder: None,
            rejection: Some(rejection),
        },
    }
}

fn find_holder(
    Presented {
        chain,
        claim,
        signature,
    }: Presented<'_>,
    ca_state: &CaState,
    trust: &TrustStore,
) -> Result<Holder, CertificateError> {
    let verify = || trust.verify_chain(chain, CertificatePurpose::Client);
    let verify_signature = || signature.get_or_init(verify).clone();
    let holder = |identity: CertificateIdentity, is_declared| Holder {
        key: PresentedKey {
            sha256: claim.key_sha256.to_vec().into(),
            serial: identity.serial.as_bytes().to_vec().into(),
            user: identity.user().unwrap_or_default().to_owned(),
            issued_unix_s: claim.issued.unix_s(),
            // The trust store follows the state with a delay, so it may still have a root that a lockout has ended.
            first_safe_root: trust.first_safe_root,
            is_declared,
        },
        identity,
    };

    if let Some(record) = ca_state.client_keys.get(&claim.key_sha256[..]) {
        let claimed = claim.identity.as_ref().map_err(Clone::clone)?;
        let is_signed = || !ca_state.requires_records() && verify_signature().is_ok();
        let identity = recorded_identity(claimed, record, is_signed)?;
        return Ok(holder(identity, false));
    }

    let mut declared = ca_state.declared_users();
    if let Some(declared) = declared.find(|key| key.sha256 == claim.key_sha256[..]) {
        // An administrator's rights come from the roles of the user.
        let identity = CertificateIdentity {
            kind: IdentityKind::Client(declared.user.clone()),
            serial: Serial::from_bytes(&declared_serial(&declared.sha256)),
            not_after: Timestamp::MAX,
            key_sha256: claim.key_sha256,
        };
        return Ok(holder(identity, true));
    }

    if claim.is_self_issued && matches!(claim.identity, Err(CertificateError::NoIdentity(_))) {
        let digest = PublicKeyDigest(claim.key_sha256);
        return Err(CertificateError::NotDeclared(digest));
    }

    // A member's certificate must not identify a client, because it stays valid long after its member is removed.
    let identity = verify_signature()?;
    if identity.member_id().is_some() {
        return Err(CertificateError::MemberCertificate(identity.describe()));
    }
    Ok(holder(identity, false))
}

/// Below feature level 5, a renewal that the record lacks, as after a restore, counts if `has_trusted_signature` confirms it.
fn recorded_identity(
    claimed: &CertificateIdentity,
    record: &ClientKey,
    has_trusted_signature: impl FnOnce() -> bool,
) -> Result<CertificateIdentity, CertificateError> {
    let kind = match record.kind() {
        CertificateKind::Admin => IdentityKind::Admin(record.user.clone()),
        _ => IdentityKind::Client(record.user.clone()),
    };
    if claimed.kind != kind {
        return Err(CertificateError::WrongHolder);
    }

    let end = Timestamp::from_unix_s(access_end(record));
    let is_renewed = record.renewal() != KeyRenewal::None && record.replaced_unix_s == 0;
    let is_extended = is_renewed && claimed.not_after > end && has_trusted_signature();

    Ok(CertificateIdentity {
        kind,
        serial: Serial::from_bytes(&record.series),
        not_after: if is_extended { claimed.not_after } else { end },
        key_sha256: claimed.key_sha256,
    })
}

fn find_rejection(
    Holder { identity, key }: &Holder,
    claim: &ClientClaim,
    ca_state: &CaState,
    now: Timestamp,
) -> Option<CertificateError> {
    // A state that had no record of the key can have revoked this one certificate.
    let claimed = claim.identity.as_ref().ok().filter(|_| !key.is_declared);
    let revoked = claimed.filter(|claimed| ca_state.is_serial_revoked(claimed.serial.as_bytes()));
    let record = ca_state.client_keys.get(&key.sha256);

    Some(match (ca_state.key_rejection(key), revoked) {
        (Some(KeyRejection::MemberRemoved(serial)), _) => {
            CertificateError::IssuerRemoved(Serial::from_bytes(&serial))
        }
        (Some(KeyRejection::UserRevoked), _) => CertificateError::UserRevoked(key.user.clone()),
        _ if record.is_some_and(|record| ca_state.is_withheld(record)) => {
            CertificateError::Withheld
        }
        (Some(KeyRejection::Revoked(serial)), _) => {
            CertificateError::Revoked(Serial::from_bytes(&serial))
        }
        (_, Some(revoked)) => CertificateError::Revoked(revoked.serial.clone()),
        (Some(KeyRejection::Undeclared), _) => {
            CertificateError::NotDeclared(PublicKeyDigest(identity.key_sha256))
        }
        _ if now.whole_second() > identity.not_after => {
            CertificateError::expired(now, identity.not_after)
        }
        (Some(KeyRejection::Ended), _) => CertificateError::AccessEnded,
        (Some(KeyRejection::Unrecorded), _) => CertificateError::Unrecorded,
        (None, None) => return None,
    })
}
