//! Status of the cluster CA.

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_admin_api::{
    CertificateIssuer, CertificateKind, CertificateState, CertificateSummary, ClusterCaStatus,
    JoinTokenRole, JoinTokenSummary, PermanentRevocation, Revocation, RevocationTarget,
    RootCertificate, RootState, RotationStage, RotationStatus, Timestamp, TokenState,
};
use kvorum_core::ca::{CaState, RevocationCause};
use kvorum_core::{MemberId, ca};
use kvorum_member::MemberHandle;
use kvorum_pki::{Serial, Validity, certificates_to_pem, fingerprint};
use kvorum_proto::etcdserverpb::Member;
use kvorum_proto::kvorumpb::client_key::IssuedBy;
use kvorum_proto::kvorumpb::revocation::Subject;
use kvorum_proto::kvorumpb::{
    self, ClientKey, DeclaredAccess, DeclaredKey, DeclaredRole, JoinToken, KeyRenewal,
    RootCaRecord, TokenRole,
};
use kvorum_trust::MemberCa as _;
use rustls::pki_types::CertificateDer;

use crate::context::Admin;

/// Join token roles in the API and their equivalents in the Raft log.
const ROLES: [(JoinTokenRole, TokenRole); 6] = [
    (JoinTokenRole::Voter, TokenRole::Voter),
    (JoinTokenRole::Learner, TokenRole::Learner),
    (JoinTokenRole::Arbiter, TokenRole::Arbiter),
    (JoinTokenRole::Client, TokenRole::Client),
    (JoinTokenRole::Rejoin, TokenRole::Rejoin),
    (JoinTokenRole::Admin, TokenRole::Admin),
];

pub(super) fn token_role(api_role: JoinTokenRole) -> TokenRole {
    let role = ROLES.iter().find(|role| role.0 == api_role);
    role.map(|role| role.1).unwrap_or_default()
}

/// Returns the CA status, or `None` if the cluster has no CA. Without a quorum, it is the last known one.
pub async fn status(admin: &Admin) -> Option<ClusterCaStatus> {
    let handle = &admin.member;
    handle.wait_for_cluster_key().await;
    let is_stale = !admin.catch_up().await;

    let ca_state = handle.ca_state();
    ca_state
        .is_initialized()
        .then(|| describe(handle, &ca_state, is_stale))
}

fn describe(handle: &MemberHandle, ca_state: &CaState, is_stale: bool) -> ClusterCaStatus {
    let members = handle.members();
    let mut tokens: Vec<&JoinToken> = ca_state.tokens.values().collect();
    tokens.sort_by_key(|token| std::cmp::Reverse(token.created_unix_s));

    let statuses = ca_state.member_statuses.values();
    let missing_roots =
        statuses.filter(|status| status.bundle_version != ca_state.bundle_version());
    let certificates = certificates(ca_state, &members, handle.time().now);
    let revocations = revocations(ca_state, &certificates);
    let cross_signed_roots = ca_state.issuer().map_or(0, |issuer| issuer.cross_der.len());

    ClusterCaStatus {
        domain: format!("{:x}", ca_state.trust_domain()),
        roots: roots(ca_state),
        tokens: tokens.into_iter().map(token_summary).collect(),
        revocations,
        rotation: rotation(handle, ca_state, &members),
        certificates,
        members_missing_roots: missing_roots
            .map(|status| MemberId(status.member_id))
            .collect(),
        cross_signed_roots,
        is_cross_signing_full: cross_signed_roots >= ca::CROSS_SIGNED_MAX,
        is_stale,
    }
}

/// Returns the name of a member, or its ID if it has none.
fn member_name(members: &[Member], id: u64) -> String {
    let mut members = members.iter();
    let member = members.find(|member| member.id == id && !member.name.is_empty());
    member.map_or_else(|| MemberId(id).to_string(), |member| member.name.clone())
}

fn roots(ca_state: &CaState) -> Vec<RootCertificate> {
    let signing = ca_state.issuer().map(|issuer| issuer.root);
    let row = |root: &RootCaRecord| {
        let der = CertificateDer::from(root.der.to_vec());
        RootCertificate {
            fingerprint: fingerprint(&der),
            pem: certificates_to_pem([&root.der]),
            added_unix_s: root.added_unix_s,
            not_after_unix_s: Validity::from_certificate(&der)
                .map_or(0, |validity| validity.not_after.unix_s()),
            state: if ca_state.is_compromised(root.id) {
                RootState::Compromised
            } else if ca_state.is_retired(root.id) {
                RootState::Retired
            } else if signing == Some(root.id) {
                RootState::Active
            } else {
                RootState::New
            },
        }
    };
    ca_state.roots.values().map(row).collect()
}

fn certificates(ca_state: &CaState, members: &[Member], now: Timestamp) -> Vec<CertificateSummary> {
    let member_certificates = ca_state.member_statuses.values().map(|status| {
        let state = if ca_state.is_serial_revoked(&status.serial) {
            CertificateState::Revoked
        } else if status.not_after_unix_s <= now.unix_s() {
            CertificateState::Expired
        } else if status.root != 0 && !ca_state.roots.contains_key(&status.root) {
            // The root is 0 for a member that has not reported its certificate.
            CertificateState::RootRemoved
        } else {
            CertificateState::Valid
        };

        CertificateSummary {
            serial: hex(&status.serial),
            series: hex(&status.serial),
            kind: CertificateKind::Member,
            subject: member_name(members, status.member_id),
            member_id: Some(MemberId(status.member_id)),
            not_after_unix_s: status.not_after_unix_s,
            access_ends_unix_s: status.not_after_unix_s,
            state,
            ..CertificateSummary::default()
        }
    });

    let mut keys: Vec<_> = ca_state.client_keys.values().collect();
    keys.sort_by_key(|key| (&key.user, key.not_after_unix_s));
    let user_certificates = keys.into_iter().map(|key| key_summary(ca_state, key, now));

    let declared = ca_state.declared_keys().filter(|key| {
        let is_revoked = ca_state.is_declared_key_revoked(key);
        key.granted.is_some() || (is_revoked && !ca_state.is_section_removed(key))
    });
    let declared = declared.map(|key| declared_summary(ca_state, key));
    member_certificates
        .chain(user_certificates)
        .chain(declared)
        .collect()
}

/// Lists a declared key like a certificate, so that it can be revoked like one.
fn declared_summary(ca_state: &CaState, key: &DeclaredKey) -> CertificateSummary {
    let serial = hex(&ca::declared_serial(&key.sha256));
    let role = key.granted.as_ref().map(DeclaredAccess::role);

    CertificateSummary {
        series: serial.clone(),
        serial,
        kind: match role {
            Some(DeclaredRole::Administrator) => CertificateKind::Admin,
            _ => CertificateKind::Client,
        },
        subject: key.user.clone(),
        not_after_unix_s: ca::NO_EXPIRY_UNIX_S,
        access_ends_unix_s: ca::NO_EXPIRY_UNIX_S,
        issued_by: CertificateIssuer::Configuration,
        key_origin: "its holder".to_owned(),
        state: if ca_state.is_declared_key_revoked(key) {
            CertificateState::Revoked
        } else {
            CertificateState::Valid
        },
        no_renewal: true,
        ..CertificateSummary::default()
    }
}

pub(crate) fn key_summary(
    ca_state: &CaState,
    key: &ClientKey,
    now: Timestamp,
) -> CertificateSummary {
    let state = if ca_state.revocation_cause(key) == Some(RevocationCause::MemberRemoved) {
        CertificateState::MemberRemoved
    } else if ca_state.is_key_revoked(key) {
        CertificateState::Revoked
    } else if ca::access_end(key) < now.unix_s() {
        CertificateState::Expired
    } else if key.replaced_unix_s != 0 {
        CertificateState::Replaced
    } else {
        CertificateState::Valid
    };
    let earlier = ca::serials(key).filter(|serial| **serial != key.serial);

    CertificateSummary {
        serial: hex(&key.serial),
        kind: match key.kind() {
            kvorumpb::CertificateKind::Admin => CertificateKind::Admin,
            _ => CertificateKind::Client,
        },
        subject: key.user.clone(),
        member_id: None,
        not_after_unix_s: key.not_after_unix_s,
        access_ends_unix_s: ca::access_end(key),
        issued_by: issuer(key),
        key_origin: origin(key),
        state,
        series: hex(&key.series),
        earlier_serials: earlier.map(hex).collect(),
        lifetime_s: key.not_after_unix_s.saturating_sub(key.issued_unix_s),
        no_renewal: key.renewal() == KeyRenewal::None,
        is_managed: key.renewal() == KeyRenewal::Managed,
    }
}

/// Names the members on whose hosts a key and its predecessors were generated, or else the address of its host.
pub(crate) fn origin(key: &ClientKey) -> String {
    let names: Vec<_> = key.hosts.iter().map(|host| &*host.member_name).collect();
    if names.is_empty() {
        key.address.clone()
    } else {
        names.join(", ")
    }
}

pub(crate) fn issuer(key: &ClientKey) -> CertificateIssuer {
    match key.issued_by.clone() {
        Some(IssuedBy::Administrator(name)) => CertificateIssuer::Administrator(name),
        Some(IssuedBy::Token(id)) => CertificateIssuer::Token(id),
        Some(IssuedBy::Configuration(_)) => CertificateIssuer::Configuration,
        // A member records a managed key again without its issuer.
        Some(IssuedBy::Member(_)) | None => CertificateIssuer::Member,
    }
}

fn hex(serial: &Bytes) -> String {
    Serial::from_bytes(serial).to_string()
}

pub(crate) fn token_summary(token: &JoinToken) -> JoinTokenSummary {
    let state = if !token.key_sha256.is_empty() {
        TokenState::Used
    } else if token.expires_unix_s <= Timestamp::now().unix_s() {
        TokenState::Expired
    } else {
        TokenState::Active
    };

    let role = ROLES.iter().find(|role| role.1 == token.role());
    JoinTokenSummary {
        id: token.id.clone(),
        role: role.map(|role| role.0).unwrap_or_default(),
        name: token.name.clone(),
        created_by: token.created_by.clone(),
        state,
        used_unix_s: Some(token.used_unix_s).filter(|time| *time > 0),
        member_id: (token.member_id != 0).then_some(MemberId(token.member_id)),
        expires_unix_s: token.expires_unix_s,
    }
}

/// Returns the revocations, newest first.
fn revocations(ca_state: &CaState, certificates: &[CertificateSummary]) -> Vec<Revocation> {
    let by_series: BTreeMap<&str, &CertificateSummary> = certificates
        .iter()
        .map(|certificate| (&*certificate.series, certificate))
        .collect();

    let keys = ca_state.client_keys.values();
    let records: BTreeMap<&Bytes, &ClientKey> = keys.map(|key| (&key.series, key)).collect();

    let describe = |revocation: &kvorumpb::Revocation| {
        let (target, subject, record) = match revocation.subject.as_ref()? {
            Subject::Serial(serial) => {
                let certificate = by_series.get(&*hex(serial));
                (
                    RevocationTarget::Serial(hex(serial)),
                    certificate.map(|certificate| certificate.subject.clone()),
                    records.get(serial).copied(),
                )
            }
            Subject::User(user) => (
                RevocationTarget::User(user.clone()),
                Some(user.clone()),
                None,
            ),
        };

        // Without a record, the holder is unknown. A lockout deletes that of the member which it removes.
        let cause = record.and_then(|key| ca_state.revocation_cause(key));
        let permanent = match cause.unwrap_or_else(|| RevocationCause::of(revocation, None)) {
            RevocationCause::MemberRemoved => Some(PermanentRevocation::MemberRemoved),
            RevocationCause::UserDeleted => Some(PermanentRevocation::UserDeleted),
            RevocationCause::HolderRemoved => Some(PermanentRevocation::HolderRemoved),
            RevocationCause::Administrator | RevocationCause::Withheld => None,
        };

        Some(Revocation {
            target,
            since_unix_s: revocation.since_unix_s,
            revoked_by: Some(revocation.revoked_by.clone()).filter(|by| !by.is_empty()),
            subject,
            permanent,
        })
    };

    // The edit of a section is undone in the file.
    let sections = ca_state.section_revocations();
    let is_of_section = |revocation: &kvorumpb::Revocation| matches!(&revocation.subject, Some(Subject::Serial(serial)) if sections.contains(serial));

    let stored = ca_state
        .revoked_serials()
        .filter(|revocation| !is_of_section(revocation))
        .chain(ca_state.revoked_users.values());
    let mut revocations: Vec<_> = stored.filter_map(describe).collect();
    revocations.sort_by_key(|revocation| std::cmp::Reverse(revocation.since_unix_s));
    revocations
}

fn rotation(
    handle: &MemberHandle,
    ca_state: &CaState,
    members: &[Member],
) -> Option<RotationStatus> {
    let rotation = ca_state.rotation()?;
    let progress = handle.ca().rotation_progress();
    let stage = match progress.stage() {
        // The rotation has ended since the check above.
        ca::RotationStage::None => return None,
        ca::RotationStage::DistributeRoot => RotationStage::DistributeRoot,
        ca::RotationStage::SwitchIssuer => RotationStage::SwitchIssuer,
        ca::RotationStage::ReissueMembers => RotationStage::ReissueMembers,
        ca::RotationStage::RemoveOldRoot => RotationStage::RemoveOldRoot,
    };

    let names = |ids: &[u64]| ids.iter().map(|id| member_name(members, *id)).collect();
    let unreachable_members = handle
        .cluster()
        .unreachable_members()
        .into_iter()
        .map(|id| id.0)
        .filter(|id| !rotation.without_members.contains(id));

    Some(RotationStatus {
        stage,
        started_by: rotation.started_by.clone(),
        started_unix_s: rotation.started_unix_s,
        pending_members: names(&progress.waiting_members),
        unreachable_members: names(&unreachable_members.collect::<Vec<_>>()),
    })
}
