//! Status of the cluster CA.

use kvorum_console_api::{
    CertificateKind, CertificateSummary, ClusterCaStatus, JoinTokenRole, JoinTokenSummary,
    Revocation, RevocationTarget, RootCertificate, RotationStage, RotationStatus, TokenState,
};
use kvorum_core::ca::{self, CaState};
use kvorum_member::MemberHandle;
use kvorum_pki::{Serial, Validity, fingerprint};
use kvorum_proto::etcdserverpb::Member;
use kvorum_proto::kvorumpb::{self, JoinToken, RootCaRecord, TokenRole, revocation::Subject};
use rustls::pki_types::CertificateDer;

use crate::store::member::unix_s;

/// Roles of join tokens, here and in the log.
const ROLES: [(JoinTokenRole, TokenRole); 5] = [
    (JoinTokenRole::Voter, TokenRole::Voter),
    (JoinTokenRole::Learner, TokenRole::Learner),
    (JoinTokenRole::Client, TokenRole::Client),
    (JoinTokenRole::Rejoin, TokenRole::Rejoin),
    (JoinTokenRole::Admin, TokenRole::Admin),
];

pub(super) fn token_role(shown: JoinTokenRole) -> TokenRole {
    let role = ROLES.iter().find(|role| role.0 == shown);
    role.map(|role| role.1).unwrap_or_default()
}

/// Returns the complete status, as known to this member.
pub(super) fn ca_status(handle: &MemberHandle, trust: &CaState) -> ClusterCaStatus {
    let members = handle.members();
    let mut tokens: Vec<&JoinToken> = trust.tokens.values().collect();
    tokens.sort_by_key(|token| std::cmp::Reverse(token.created_unix_s));
    let mut denied: Vec<&kvorumpb::Revocation> = trust
        .revoked_serials()
        .chain(trust.revoked_users.values())
        .collect();
    denied.sort_by_key(|denial| std::cmp::Reverse(denial.since_unix_s));

    ClusterCaStatus {
        domain: format!("{:x}", trust.trust_domain()),
        roots: roots(trust),
        issuer_not_after_unix_s: trust.issuer().map_or(0, |issuer| issuer.not_after_unix_s),
        certificates: certificates(trust, &members),
        tokens: tokens.into_iter().map(token).collect(),
        denied: denied.into_iter().filter_map(denial).collect(),
        rotation: rotation(handle, trust, &members),
    }
}

/// Returns the name of a member, or its id if it has none.
fn name_of(members: &[Member], id: u64) -> String {
    let mut members = members.iter();
    let named = members.find(|member| member.id == id && !member.name.is_empty());
    named.map_or_else(|| hex(id), |member| member.name.clone())
}

fn roots(trust: &CaState) -> Vec<RootCertificate> {
    let signing = trust.issuer().map(|issuer| issuer.root);
    let row = |root: &RootCaRecord| {
        let der = CertificateDer::from(root.der.to_vec());
        RootCertificate {
            fingerprint: fingerprint(&der),
            added_unix_s: root.added_unix_s,
            not_after_unix_s: Validity::from_certificate(&der)
                .map_or(0, |validity| validity.not_after_unix),
            signs: signing == Some(root.id),
        }
    };
    trust.roots.values().map(row).collect()
}

fn certificates(trust: &CaState, members: &[Member]) -> Vec<CertificateSummary> {
    let newest = trust.rotation().map(|rotation| rotation.new_root);
    let summary = |serial: &[u8], root: u64, not_after_unix_s| CertificateSummary {
        serial: Serial::from_bytes(serial).to_string(),
        denied: trust.is_serial_revoked(serial),
        not_after_unix_s,
        of_newest_root: newest.is_none_or(|newest| newest == root),
        ..CertificateSummary::default()
    };

    let of_members = trust
        .member_statuses
        .values()
        .map(|status| CertificateSummary {
            kind: CertificateKind::Member,
            subject: name_of(members, status.member_id),
            member_id: Some(hex(status.member_id)),
            ..summary(&status.serial, status.root, status.not_after_unix_s)
        });

    let mut listed: Vec<_> = trust.certificates.values().collect();
    listed.sort_by_key(|certificate| (&certificate.subject, certificate.not_after_unix_s));
    let of_users = listed.into_iter().map(|entry| {
        let summary = summary(&entry.serial, entry.root, entry.not_after_unix_s);
        CertificateSummary {
            // Member certificates are reported by the members themselves, and never listed.
            kind: match entry.kind() {
                kvorumpb::CertificateKind::Admin => CertificateKind::Admin,
                _ => CertificateKind::Client,
            },
            subject: entry.subject.clone(),
            issued_by: entry.issued_by.clone(),
            denied: summary.denied || trust.is_user_revoked(&entry.subject),
            ..summary
        }
    });
    of_members.chain(of_users).collect()
}

fn token(token: &JoinToken) -> JoinTokenSummary {
    let state = if !token.key_sha256.is_empty() {
        TokenState::Used
    } else if token.expires_unix_s <= unix_s() {
        TokenState::Expired
    } else {
        TokenState::Open
    };

    let role = ROLES.iter().find(|role| role.1 == token.role());
    JoinTokenSummary {
        id: token.id.clone(),
        role: role.map(|role| role.0).unwrap_or_default(),
        name: token.name.clone(),
        created_by: token.created_by.clone(),
        state,
        expires_unix_s: token.expires_unix_s,
    }
}

fn denial(denial: &kvorumpb::Revocation) -> Option<Revocation> {
    let whom = match denial.subject.as_ref()? {
        Subject::Serial(serial) => RevocationTarget::Serial(Serial::from_bytes(serial).to_string()),
        Subject::User(user) => RevocationTarget::User(user.clone()),
    };
    Some(Revocation {
        target: whom,
        since_unix_s: denial.since_unix_s,
        denied_by: denial.denied_by.clone(),
    })
}

fn rotation(handle: &MemberHandle, trust: &CaState, members: &[Member]) -> Option<RotationStatus> {
    let begun = trust.rotation()?;
    let progress = handle.ca_rotation_progress();
    let stage = match progress.stage() {
        // The rotation has ended since the check above.
        ca::RotationStage::None => return None,
        ca::RotationStage::DistributeRoot => RotationStage::DistributeRoot,
        ca::RotationStage::SwitchIssuer => RotationStage::SwitchIssuer,
        ca::RotationStage::ReissueMembers => RotationStage::ReissueMembers,
        ca::RotationStage::ClientGracePeriod => RotationStage::ClientGracePeriod,
        ca::RotationStage::RemoveOldRoot => RotationStage::RemoveOldRoot,
    };

    let named = |ids: &[u64]| ids.iter().map(|id| name_of(members, *id)).collect();
    let unreached = handle.unreachable_members().into_iter().map(|id| id.0);
    let unreached = unreached.filter(|id| !begun.without_members.contains(id));
    Some(RotationStatus {
        stage,
        begun_by: begun.begun_by.clone(),
        begun_unix_s: begun.begun_unix_s,
        waits_for: named(&progress.waiting_members),
        unreached: named(&unreached.collect::<Vec<_>>()),
        old_users: progress.old_users,
        grace_until_unix_s: progress.grace_until_unix_s,
    })
}

fn hex(id: u64) -> String {
    format!("{id:016x}")
}
