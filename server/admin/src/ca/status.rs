//! Status of the cluster CA.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvorum_admin_api::{
    CertificateKind, CertificateState, CertificateSummary, ClusterCaStatus, JoinTokenRole,
    JoinTokenSummary, OldCertificate, Revocation, RevocationTarget, RootCertificate, RootState,
    RotationStage, RotationStatus, TokenState,
};
use kvorum_core::ca::{self, CaState};
use kvorum_member::MemberHandle;
use kvorum_pki::{Serial, Validity, certificates_to_pem, fingerprint};
use kvorum_proto::etcdserverpb::Member;
use kvorum_proto::kvorumpb::{self, JoinToken, RootCaRecord, TokenRole, revocation::Subject};
use rustls::pki_types::CertificateDer;

use super::next_step::next_step;
use crate::context::Admin;
use crate::time::unix_s;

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
    handle.ca().wait_created().await;
    let is_stale = !admin.catch_up().await;

    let ca_state = handle.ca().state();
    ca_state
        .is_initialized()
        .then(|| describe(handle, &ca_state, is_stale))
}

pub(super) fn to_pem(certificates: &[Bytes]) -> String {
    let certificates = certificates
        .iter()
        .map(|der| CertificateDer::from(&der[..]));
    certificates_to_pem(&certificates.collect::<Vec<_>>())
}

fn describe(handle: &MemberHandle, ca_state: &CaState, is_stale: bool) -> ClusterCaStatus {
    let members = handle.members();
    let mut tokens: Vec<&JoinToken> = ca_state.tokens.values().collect();
    tokens.sort_by_key(|token| std::cmp::Reverse(token.created_unix_s));
    let mut revocations: Vec<&kvorumpb::Revocation> = ca_state
        .revoked_serials()
        .chain(ca_state.revoked_users.values())
        .collect();
    revocations.sort_by_key(|revocation| std::cmp::Reverse(revocation.since_unix_s));

    let statuses = ca_state.member_statuses.values();
    let missing_roots =
        statuses.filter(|status| status.bundle_version != ca_state.bundle_version());
    let certificates = certificates(ca_state, &members, handle.time().now_s());
    let cross_signed_roots = ca_state.issuer().map_or(0, |issuer| issuer.cross_der.len());

    ClusterCaStatus {
        domain: format!("{:x}", ca_state.trust_domain()),
        roots: roots(ca_state),
        tokens: tokens.into_iter().map(token).collect(),
        revocations: revocations.into_iter().filter_map(revocation).collect(),
        rotation: rotation(handle, ca_state, &members, &certificates),
        certificates,
        members_missing_roots: missing_roots
            .map(|status| format!("{:x}", status.member_id))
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
    member.map_or_else(|| format!("{id:x}"), |member| member.name.clone())
}

fn roots(ca_state: &CaState) -> Vec<RootCertificate> {
    let signing = ca_state.issuer().map(|issuer| issuer.root);
    let row = |root: &RootCaRecord| {
        let der = CertificateDer::from(root.der.to_vec());
        RootCertificate {
            fingerprint: fingerprint(&der),
            pem: to_pem(std::slice::from_ref(&root.der)),
            added_unix_s: root.added_unix_s,
            not_after_unix_s: Validity::from_certificate(&der)
                .map_or(0, |validity| validity.not_after_unix),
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

fn certificates(ca_state: &CaState, members: &[Member], now_s: i64) -> Vec<CertificateSummary> {
    let new_root = ca_state.rotation().map(|rotation| rotation.new_root);
    let replaced: BTreeSet<&Bytes> = ca_state
        .certificates
        .values()
        .flat_map(|entry| &entry.replaces)
        .collect();
    let revoked_by: BTreeMap<&Bytes, &str> = ca_state
        .revoked_serials()
        .filter_map(|revocation| match revocation.subject.as_ref()? {
            Subject::Serial(serial) => Some((serial, &*revocation.revoked_by)),
            Subject::User(_) => None,
        })
        .collect();
    let state = |serial: &Bytes, root: u64, not_after_unix_s: i64| match revoked_by.get(serial) {
        Some(&ca::REVOKED_BY_REMOVAL) => CertificateState::MemberRemoved,
        Some(_) => CertificateState::Revoked,
        None if not_after_unix_s <= now_s => CertificateState::Expired,
        // The root is 0 for a member that has not reported its certificate.
        None if root != 0 && !ca_state.roots.contains_key(&root) => CertificateState::RootRemoved,
        None if replaced.contains(serial) => CertificateState::Replaced,
        None => CertificateState::Valid,
    };
    let summary = |serial: &Bytes, root: u64, not_after_unix_s| CertificateSummary {
        serial: Serial::from_bytes(serial).to_string(),
        series: Serial::from_bytes(serial).to_string(),
        state: state(serial, root, not_after_unix_s),
        not_after_unix_s,
        is_from_latest_root: new_root.is_none_or(|new_root| new_root == root),
        ..CertificateSummary::default()
    };

    let member_certificates = ca_state
        .member_statuses
        .values()
        .map(|status| CertificateSummary {
            kind: CertificateKind::Member,
            subject: member_name(members, status.member_id),
            member_id: Some(format!("{:x}", status.member_id)),
            ..summary(&status.serial, status.root, status.not_after_unix_s)
        });

    let mut listed: Vec<_> = ca_state.certificates.values().collect();
    listed.sort_by_key(|certificate| (&certificate.subject, certificate.not_after_unix_s));
    let user_certificates = listed.into_iter().map(|entry| {
        let summary = summary(&entry.serial, entry.root, entry.not_after_unix_s);
        CertificateSummary {
            // Member certificates never appear in this list; members report their own.
            kind: match entry.kind() {
                kvorumpb::CertificateKind::Admin => CertificateKind::Admin,
                _ => CertificateKind::Client,
            },
            subject: entry.subject.clone(),
            issued_by: entry.issued_by.clone(),
            lifetime_s: entry.not_after_unix_s.saturating_sub(entry.issued_unix_s),
            no_renewal: entry.no_renewal,
            is_managed: !entry.host.is_empty(),
            series: Serial::from_bytes(&ca::first_serial(entry)).to_string(),
            replaces: (entry.replaces.iter())
                .map(|old| Serial::from_bytes(old).to_string())
                .collect(),
            state: if ca_state.is_user_revoked(&entry.subject) {
                CertificateState::Revoked
            } else {
                summary.state
            },
            ..summary
        }
    });
    member_certificates.chain(user_certificates).collect()
}

fn token(token: &JoinToken) -> JoinTokenSummary {
    let state = if !token.key_sha256.is_empty() {
        TokenState::Used
    } else if token.expires_unix_s <= unix_s() {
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
        member_id: (token.member_id != 0).then(|| format!("{:x}", token.member_id)),
        expires_unix_s: token.expires_unix_s,
    }
}

fn revocation(revocation: &kvorumpb::Revocation) -> Option<Revocation> {
    let target = match revocation.subject.as_ref()? {
        Subject::Serial(serial) => RevocationTarget::Serial(Serial::from_bytes(serial).to_string()),
        Subject::User(user) => RevocationTarget::User(user.clone()),
    };
    Some(Revocation {
        target,
        since_unix_s: revocation.since_unix_s,
        revoked_by: revocation.revoked_by.clone(),
    })
}

fn rotation(
    handle: &MemberHandle,
    ca_state: &CaState,
    members: &[Member],
    certificates: &[CertificateSummary],
) -> Option<RotationStatus> {
    let rotation = ca_state.rotation()?;
    let progress = handle.ca().rotation_progress();
    let stage = match progress.stage() {
        // The rotation has ended since the check above.
        ca::RotationStage::None => return None,
        ca::RotationStage::DistributeRoot => RotationStage::DistributeRoot,
        ca::RotationStage::SwitchIssuer => RotationStage::SwitchIssuer,
        ca::RotationStage::ReissueMembers => RotationStage::ReissueMembers,
        ca::RotationStage::ClientGracePeriod => RotationStage::ClientGracePeriod,
        ca::RotationStage::RemoveOldRoot => RotationStage::RemoveOldRoot,
    };

    let names = |ids: &[u64]| ids.iter().map(|id| member_name(members, *id)).collect();
    let unreachable_members = handle
        .cluster()
        .unreachable_members()
        .into_iter()
        .map(|id| id.0);
    let unreachable_members =
        unreachable_members.filter(|id| !rotation.without_members.contains(id));

    let old_certificates = progress.old_certificates.iter().filter_map(|old| {
        let entry = old.certificate.as_ref()?;
        let serial = Serial::from_bytes(&entry.serial).to_string();
        Some(OldCertificate {
            certificate: certificates
                .iter()
                .find(|listed| listed.serial == serial)?
                .clone(),
            next_step: next_step(entry, old.until_unix_s, stage),
            last_used_unix_s: Some(entry.seen_unix_s).filter(|time| *time > 0),
            wait_until_unix_s: Some(old.until_unix_s).filter(|time| *time > 0),
        })
    });

    Some(RotationStatus {
        old_certificates: old_certificates.collect(),
        stage,
        started_by: rotation.started_by.clone(),
        started_unix_s: rotation.started_unix_s,
        pending_members: names(&progress.waiting_members),
        unreachable_members: names(&unreachable_members.collect::<Vec<_>>()),
        grace_until_unix_s: progress.grace_until_unix_s,
    })
}
