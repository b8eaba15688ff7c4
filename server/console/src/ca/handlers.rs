//! Routes of the cluster CA. Every attempted change is recorded in the audit log.

use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use kvorum_console_api::{
    CaResponse, CreateJoinTokenRequest, CreateJoinTokenResponse, Empty, RevocationTarget,
    RevokeJoinTokenRequest, RotateCaRequest, Secret,
};
use kvorum_member::ConnectionInfo;
use kvorum_member::ca::CaChange;
use kvorum_pki::Serial;
use kvorum_proto::kvorumpb::{TokenCreateRequest, revocation::Subject};

use super::status::token_role;
use crate::audit_record::{AuditRecord, record, to_the_end};
use crate::error::ApiError;
use crate::login::{Caller, Posted};
use crate::state::ConsoleStateExt;
use crate::web::response::json_response;

/// The console, and the client that asks it for a change.
type Asked = (
    ConsoleStateExt,
    Extension<ConnectionInfo>,
    Extension<Caller>,
);

/// Returns the status of the cluster CA.
pub(crate) async fn authority(State(console): ConsoleStateExt) -> Response {
    let public = console.public.as_ref();
    json_response(&CaResponse {
        own: console.authority.report(),
        public: public.map(|public| public.borrow().clone()),
    })
}

pub(crate) async fn create_token(
    asked: Asked,
    Posted(wish): Posted<CreateJoinTokenRequest>,
) -> Result<Response, ApiError> {
    let request = TokenCreateRequest {
        role: token_role(wish.role).into(),
        name: wish.name,
        ttl_s: wish.life_s,
        ..TokenCreateRequest::default()
    };
    change(asked, CaChange::CreateToken(request)).await
}

pub(crate) async fn revoke_token(
    asked: Asked,
    Posted(RevokeJoinTokenRequest { id }): Posted<RevokeJoinTokenRequest>,
) -> Result<Response, ApiError> {
    change(asked, CaChange::RevokeToken(id)).await
}

pub(crate) async fn revoke(
    asked: Asked,
    Posted(denied): Posted<RevocationTarget>,
) -> Result<Response, ApiError> {
    change(asked, CaChange::Revoke(subject(denied)?)).await
}

pub(crate) async fn allow(
    asked: Asked,
    Posted(denied): Posted<RevocationTarget>,
) -> Result<Response, ApiError> {
    change(asked, CaChange::Unrevoke(subject(denied)?)).await
}

fn subject(denied: RevocationTarget) -> Result<Subject, ApiError> {
    match denied {
        RevocationTarget::User(user) => Ok(Subject::User(user)),
        RevocationTarget::Serial(serial) => match serial.parse::<Serial>() {
            Ok(serial) => Ok(Subject::Serial(serial.as_bytes().to_vec().into())),
            Err(error) => Err(ApiError::unprocessable(error.to_string())),
        },
    }
}

pub(crate) async fn rotate(
    asked: Asked,
    Posted(wish): Posted<RotateCaRequest>,
) -> Result<Response, ApiError> {
    let own = asked.0.authority.report();
    let own = own.ok_or_else(|| {
        ApiError::unprocessable("this cluster has no certificate authority of its own")
    })?;
    if wish.confirm != own.domain {
        return Err(ApiError::unprocessable(
            "confirm must be the trust domain of this cluster, so that no other cluster's root is replaced by mistake",
        ));
    }

    let wanted = if wish.force {
        CaChange::ForceRotation {
            without_members: true,
            end_grace: true,
        }
    } else {
        CaChange::Rotate { grace_s: 0 }
    };
    change(asked, wanted).await
}

/// Changes the cluster CA for the signed-in user, and records the result. Responds with the join token, if one was
/// created.
async fn change(
    (State(console), Extension(peer), Extension(caller)): Asked,
    change: CaChange,
) -> Result<Response, ApiError> {
    // The access rules permit only signed-in clients; the name is for the audit log.
    let user = caller
        .user()
        .ok_or_else(|| ApiError::invalid("this console has no login"))?;
    let (what, detail) = change.describe();
    let by = format!("{user} (console)");
    to_the_end(async move {
        let changed = console.authority.change(by, change).await;
        let attempt = AuditRecord { what, detail };
        record(&console.gate, &caller, &peer, attempt, &changed).await?;
        Ok(match changed? {
            Some(created) => json_response(&CreateJoinTokenResponse {
                token: Secret(created.token),
                id: created.id,
                expires_unix_s: created.expires_unix_s,
            }),
            None => json_response(&Empty {}),
        })
    })
    .await
}
