//! Cluster CA: status, join tokens, revocation and root CA rotation. Every attempted change is audited.

mod status;

use bytes::Bytes;
use kvorum_admin_api::{
    BrowserCertificate, CreateJoinTokenRequest, CreateJoinTokenResponse, IssueCertificateRequest,
    IssuedCertificate, JoinTokenRole, RevocationList, RevocationScopes, RevocationTarget,
    RevokeRequest, RotateCaRequest, Secret, base64,
};
use kvorum_core::ca::CaError;
use kvorum_member::AdminError;
use kvorum_pki::{JoinToken, Serial, certificates_to_pem};
use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::client_key::IssuedBy;
use kvorum_proto::kvorumpb::revocation::Subject;
use kvorum_proto::kvorumpb::{
    CertificateIssueRequest, CertificateKind, TokenCreateRequest, TokenCreateResponse,
};
use kvorum_trust::{CaChange, CaRequestError, KeyOrigin, MemberCa as _};

use crate::audit::Actor;
use crate::context::Admin;
use crate::session_epoch;

pub(crate) use status::key_summary;
pub use status::status;
pub(crate) use status::{issuer, origin, token_summary};

/// Creates a join token. Its text cannot be retrieved again.
pub async fn create_token(
    admin: Admin,
    actor: Actor,
    request: CreateJoinTokenRequest,
) -> Result<CreateJoinTokenResponse, AdminError> {
    check_listed(&admin, &request)?;

    let request = TokenCreateRequest {
        role: status::token_role(request.role).into(),
        name: request.name,
        ttl_s: request.ttl_s,
        member_id: request.member_id.map_or(0, |id| id.0),
    };

    let created = change(admin, actor, CaChange::CreateToken(request))
        .await?
        .unwrap_or_default();
    Ok(CreateJoinTokenResponse {
        token: Secret(created.token),
        id: created.id,
        expires_unix_s: created.expires_unix_s,
    })
}

/// Rejects a token that would give a declared cluster a voter that is not in its list, because no spare could ever replace that host.
fn check_listed(admin: &Admin, request: &CreateJoinTokenRequest) -> Result<(), AdminError> {
    let is_for_voter = matches!(request.role, JoinTokenRole::Voter | JoinTokenRole::Arbiter);
    let formation = admin.member.transport().formation();
    if !is_for_voter
        || formation.is_none_or(|formation| formation.hosts.get(&request.name).is_some())
    {
        return Ok(());
    }

    let message = "this cluster is declared in kvorum.toml, so its hosts join without a token: add the host to `members` on all hosts, \
        run `systemctl reload kvorum` on the members, and start it with the same configuration and bootstrap secret";
    Err(AdminError::conflict(message))
}

/// Revokes the join token with this public ID, or with this whole text.
pub async fn revoke_token(admin: Admin, actor: Actor, id: String) -> Result<(), AdminError> {
    // The ID goes into the audit log, so it must not be a token, or a part of one that has the secret.
    let id = JoinToken::parse(&id).map_or(id, |token| token.id);
    if id.len() > JoinToken::ID_CHARS {
        return Err(AdminError::unprocessable(
            "this is neither a token nor the ID of one, and nothing was revoked: `kvorum token list` shows the IDs",
        ));
    }

    change(admin, actor, CaChange::RevokeToken(id))
        .await
        .map(drop)
}

/// Revokes a certificate with its renewals, or all certificates of a user.
pub async fn revoke(admin: Admin, actor: Actor, request: RevokeRequest) -> Result<(), AdminError> {
    let subject = match (request.serial, request.user) {
        (Some(serial), None) => Subject::Serial(parse_serial(&serial)?),
        (None, Some(user)) => Subject::User(user),
        _ => return Err(AdminError::unprocessable("specify either serial or user")),
    };
    if let Subject::Serial(serial) = &subject
        && !request.with_renewals
    {
        check_not_renewed(&admin, &Serial::from_bytes(serial).to_string()).await?;
    }

    change(admin, actor, CaChange::Revoke(subject))
        .await
        .map(drop)
}

/// Rejects the revocation of a certificate whose renewal is current. That revocation is right after a theft, because the
/// thief may hold the renewal, but it locks out an application if it is meant as a cleanup.
async fn check_not_renewed(admin: &Admin, serial: &str) -> Result<(), AdminError> {
    let listed = status(admin).await.unwrap_or_default().certificates;
    let Some(renewal) = RevocationScopes::new(&listed).current_renewal(serial) else {
        return Ok(());
    };

    let message = format!(
        "this would also revoke the renewal {}, which user {:?} may be using; nothing was revoked. An earlier \
         certificate needs no revocation unless its key was exposed. In that case, run `kvorum cert revoke {serial} \
         --with-renewals` and issue a new certificate",
        renewal.serial, renewal.subject
    );
    Err(AdminError::conflict(message))
}

/// Undoes a revocation. That of a user frees the name, and leaves the keys revoked and the sessions ended.
pub async fn unrevoke(
    admin: Admin,
    actor: Actor,
    target: RevocationTarget,
) -> Result<(), AdminError> {
    if let RevocationTarget::User(user) = &target {
        let is_current = admin.catch_up().await;
        if !is_current || admin.member.ca_state().is_user_revoked(user) {
            session_epoch::advance(&admin.member, user).await?;
        }
    }

    change(admin, actor, CaChange::Unrevoke(subject(target)?))
        .await
        .map(drop)
}

fn subject(target: RevocationTarget) -> Result<Subject, AdminError> {
    Ok(match target {
        RevocationTarget::User(user) => Subject::User(user),
        RevocationTarget::Serial(serial) => Subject::Serial(parse_serial(&serial)?),
    })
}

fn parse_serial(hex: &str) -> Result<Bytes, AdminError> {
    match hex.parse::<Serial>() {
        Ok(serial) => Ok(Bytes::copy_from_slice(serial.as_bytes())),
        Err(error) => Err(AdminError::unprocessable(error.to_string())),
    }
}

/// Issues a client certificate. The caller must allow `managed_dir` only to users of this host.
pub async fn issue(
    admin: Admin,
    actor: Actor,
    origin: KeyOrigin,
    request: IssueCertificateRequest,
) -> Result<IssuedCertificate, AdminError> {
    let csr = base64::decode(&request.csr)
        .ok_or_else(|| AdminError::unprocessable("csr is not base64"))?;
    let (kind, holder) = if request.is_admin {
        (CertificateKind::Admin, "administrator")
    } else {
        (CertificateKind::Client, "client")
    };
    let detail = format!("for {holder} {}", request.user);
    let request = CertificateIssueRequest {
        csr_der: csr.into(),
        kind: kind.into(),
        user: request.user,
        ttl_s: request.ttl_s,
        no_renewal: request.no_renewal,
        managed_dir: request.managed_dir.unwrap_or_default(),
    };

    let issue = async move |admin: Admin, actor: Actor| {
        let by = IssuedBy::Administrator(actor.name);
        let issued = admin
            .member
            .ca()
            .issue_certificate(by, origin, &request)
            .await?;
        Ok(IssuedCertificate {
            chain_pem: certificates_to_pem(&issued.chain_der),
            roots_pem: certificates_to_pem(&issued.bundle_der),
        })
    };
    admin
        .audited(actor, AuditOperation::CertificateIssued, detail, issue)
        .await
}

/// Returns the revocation list for external verifiers. `ttl_s` is the time until the next one is due; 0 for a week.
pub async fn revocation_list(admin: &Admin, ttl_s: i64) -> Result<RevocationList, AdminError> {
    let pem = admin.member.ca().revocation_list(ttl_s).await?;
    Ok(RevocationList { pem })
}

/// Returns a certificate for browsers to trust, valid only for the names of the members' consoles.
pub async fn browser_certificate(admin: &Admin) -> Result<BrowserCertificate, AdminError> {
    Ok(admin.member.ca().browser_certificate().await?)
}

/// Starts a root CA rotation, or forces a blocked one to continue.
pub async fn rotate(
    admin: Admin,
    actor: Actor,
    request: RotateCaRequest,
) -> Result<(), AdminError> {
    let status = status(&admin)
        .await
        .ok_or(CaRequestError::from(CaError::NotInitialized))?;
    if request.confirm != status.domain {
        return Err(AdminError::unprocessable(
            "confirm must be this cluster's trust domain; this prevents rotating the wrong cluster's root CA",
        ));
    }

    let rotation = if request.skip_unreachable {
        CaChange::SkipUnreachable
    } else {
        CaChange::Rotate
    };
    change(admin, actor, rotation).await.map(drop)
}

/// Applies a change and audits the result. Returns the join token, if one was created.
async fn change(
    admin: Admin,
    actor: Actor,
    change: CaChange,
) -> Result<Option<TokenCreateResponse>, AdminError> {
    let (operation, detail) = change.describe();
    let apply = async move |admin: Admin, actor: Actor| {
        Ok(admin.member.ca().change(&actor.name, change).await?)
    };
    admin.audited(actor, operation, detail, apply).await
}
