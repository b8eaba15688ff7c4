//! Cluster CA: status, join tokens, revocation and root CA rotation. Every attempted change is audited.

mod status;

use kvorum_admin_api::{
    CreateJoinTokenRequest, CreateJoinTokenResponse, ErrorCode, RevocationTarget, RotateCaRequest,
    Secret,
};
use kvorum_member::Error;
use kvorum_member::ca::{CaChange, CaRequestError};
use kvorum_pki::Serial;
use kvorum_proto::kvorumpb::{TokenCreateRequest, TokenCreateResponse, revocation::Subject};

use crate::audit::{Actor, AuditRecord, run_to_completion};
use crate::context::Admin;
use crate::error::AdminError;

pub use status::status;

/// Creates a join token. Its text cannot be retrieved again.
pub async fn create_token(
    admin: Admin,
    actor: Actor,
    request: CreateJoinTokenRequest,
) -> Result<CreateJoinTokenResponse, AdminError> {
    let request = TokenCreateRequest {
        role: status::token_role(request.role).into(),
        name: request.name,
        ttl_s: request.ttl_s,
        ..TokenCreateRequest::default()
    };

    let created = change(admin, actor, CaChange::CreateToken(request)).await?;
    let created = created.unwrap_or_default();
    Ok(CreateJoinTokenResponse {
        token: Secret(created.token),
        id: created.id,
        expires_unix_s: created.expires_unix_s,
    })
}

/// Revokes the join token with this public ID.
pub async fn revoke_token(admin: Admin, actor: Actor, id: String) -> Result<(), AdminError> {
    change(admin, actor, CaChange::RevokeToken(id))
        .await
        .map(drop)
}

/// Revokes a certificate with its renewals, or all certificates of a user.
pub async fn revoke(
    admin: Admin,
    actor: Actor,
    target: RevocationTarget,
) -> Result<(), AdminError> {
    change(admin, actor, CaChange::Revoke(subject(target)?))
        .await
        .map(drop)
}

/// Undoes a revocation.
pub async fn unrevoke(
    admin: Admin,
    actor: Actor,
    target: RevocationTarget,
) -> Result<(), AdminError> {
    change(admin, actor, CaChange::Unrevoke(subject(target)?))
        .await
        .map(drop)
}

fn subject(target: RevocationTarget) -> Result<Subject, AdminError> {
    match target {
        RevocationTarget::User(user) => Ok(Subject::User(user)),
        RevocationTarget::Serial(serial) => match serial.parse::<Serial>() {
            Ok(serial) => Ok(Subject::Serial(serial.as_bytes().to_vec().into())),
            Err(error) => Err(AdminError::unprocessable(error.to_string())),
        },
    }
}

/// Starts a root CA rotation, or forces a blocked one to continue.
pub async fn rotate(
    admin: Admin,
    actor: Actor,
    request: RotateCaRequest,
) -> Result<(), AdminError> {
    let status = status(&admin.member)
        .ok_or_else(|| AdminError::unprocessable("this cluster does not use the built-in CA"))?;
    if request.confirm != status.domain {
        return Err(AdminError::unprocessable(
            "confirm must be this cluster's trust domain; this prevents rotating the wrong cluster's root CA",
        ));
    }

    let rotation = if request.force {
        CaChange::ForceRotation {
            without_members: true,
            end_grace: true,
        }
    } else {
        CaChange::Rotate { grace_s: 0 }
    };
    change(admin, actor, rotation).await.map(drop)
}

/// Applies a change and audits the result. Returns the join token, if one was created.
async fn change(
    admin: Admin,
    actor: Actor,
    change: CaChange,
) -> Result<Option<TokenCreateResponse>, AdminError> {
    run_to_completion(async move {
        let (operation, detail) = change.describe();
        let changed = admin.member.ca().change(&actor.name, change).await;
        actor
            .record(&admin.member, AuditRecord { operation, detail }, &changed)
            .await;
        Ok(changed?)
    })
    .await
}

/// Distinguishes invalid requests from temporary failures.
impl From<CaRequestError> for AdminError {
    fn from(error: CaRequestError) -> Self {
        let code = match error {
            CaRequestError::Rejected(Error::Ca(_) | Error::MemberNotFound) => {
                ErrorCode::Unprocessable
            }
            CaRequestError::Rejected(_) | CaRequestError::Own(_) => ErrorCode::Unavailable,
            _ => ErrorCode::Unprocessable,
        };
        Self::new(code, error.to_string())
    }
}
