//! Cluster CA routes. Every attempted change is recorded in the audit log.

use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use kvorum_admin_api::{
    CaResponse, CreateJoinTokenRequest, CreateJoinTokenResponse, Empty, ErrorCode,
    RevocationTarget, RevokeJoinTokenRequest, RotateCaRequest, Secret,
};
use kvorum_member::ca::{CaChange, CaRequestError};
use kvorum_member::{ConnectionInfo, Error};
use kvorum_pki::Serial;
use kvorum_proto::kvorumpb::{TokenCreateRequest, revocation::Subject};

use super::status::{ca_status, public_certificate, token_role};
use crate::audit_record::{AuditRecord, record, run_to_completion};
use crate::error::ApiError;
use crate::login::{Caller, JsonBody};
use crate::state::ConsoleStateExt;
use crate::web::response::json_response;

/// Extractors shared by all routes that change the CA.
type RequestContext = (
    ConsoleStateExt,
    Extension<ConnectionInfo>,
    Extension<Caller>,
);

/// Returns the status of the cluster CA.
pub(crate) async fn authority(State(console): ConsoleStateExt) -> Response {
    let public = console.public.as_ref();
    json_response(&CaResponse {
        cluster_ca: ca_status(&console.member),
        public: public.map(|public| public_certificate(public.borrow().clone())),
    })
}

pub(crate) async fn create_token(
    context: RequestContext,
    JsonBody(request): JsonBody<CreateJoinTokenRequest>,
) -> Result<Response, ApiError> {
    let request = TokenCreateRequest {
        role: token_role(request.role).into(),
        name: request.name,
        ttl_s: request.ttl_s,
        ..TokenCreateRequest::default()
    };
    change(context, CaChange::CreateToken(request)).await
}

pub(crate) async fn revoke_token(
    context: RequestContext,
    JsonBody(RevokeJoinTokenRequest { id }): JsonBody<RevokeJoinTokenRequest>,
) -> Result<Response, ApiError> {
    change(context, CaChange::RevokeToken(id)).await
}

pub(crate) async fn revoke(
    context: RequestContext,
    JsonBody(target): JsonBody<RevocationTarget>,
) -> Result<Response, ApiError> {
    change(context, CaChange::Revoke(subject(target)?)).await
}

pub(crate) async fn allow(
    context: RequestContext,
    JsonBody(target): JsonBody<RevocationTarget>,
) -> Result<Response, ApiError> {
    change(context, CaChange::Unrevoke(subject(target)?)).await
}

fn subject(target: RevocationTarget) -> Result<Subject, ApiError> {
    match target {
        RevocationTarget::User(user) => Ok(Subject::User(user)),
        RevocationTarget::Serial(serial) => match serial.parse::<Serial>() {
            Ok(serial) => Ok(Subject::Serial(serial.as_bytes().to_vec().into())),
            Err(error) => Err(ApiError::unprocessable(error.to_string())),
        },
    }
}

pub(crate) async fn rotate(
    context: RequestContext,
    JsonBody(request): JsonBody<RotateCaRequest>,
) -> Result<Response, ApiError> {
    let status = ca_status(&context.0.member);
    let status = status
        .ok_or_else(|| ApiError::unprocessable("this cluster does not use the built-in CA"))?;
    if request.confirm != status.domain {
        return Err(ApiError::unprocessable(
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
    change(context, rotation).await
}

/// Applies a CA change as the signed-in user and audits the result. The response contains the join token, if one was
/// created.
async fn change(
    (State(console), Extension(peer), Extension(caller)): RequestContext,
    change: CaChange,
) -> Result<Response, ApiError> {
    // The access rules permit only signed-in clients; the name is for the audit log.
    let user = caller
        .user()
        .ok_or_else(|| ApiError::invalid("this console has no login"))?;
    let (operation, detail) = change.describe();
    let by = format!("{user} (console)");
    run_to_completion(async move {
        let changed = console
            .member
            .ca()
            .change(&by, change)
            .await
            .map_err(api_error);
        let attempt = AuditRecord { operation, detail };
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

/// Converts a CA error, distinguishing invalid requests from temporary failures.
pub(crate) fn api_error(error: CaRequestError) -> ApiError {
    let code = match error {
        CaRequestError::Rejected(Error::Ca(_) | Error::MemberNotFound) => ErrorCode::Unprocessable,
        CaRequestError::Rejected(_) | CaRequestError::Own(_) => ErrorCode::Unavailable,
        _ => ErrorCode::Unprocessable,
    };
    ApiError::new(code, error.to_string())
}
