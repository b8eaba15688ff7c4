//! Routes of the cluster CA.

use axum::extract::State;
use axum::response::Response;
use kvorum_admin::ca;
use kvorum_admin_api::{
    CaResponse, CreateJoinTokenRequest, PublicCertificateStatus, RevocationTarget,
    RevokeJoinTokenRequest, RotateCaRequest,
};
use kvorum_pki::acme::AcmeStatus;

use crate::error::ApiError;
use crate::state::{Acting, ConsoleStateExt};
use crate::web::json_body::JsonBody;
use crate::web::response::{json_response, respond, respond_empty};

pub(crate) async fn status(State(console): ConsoleStateExt) -> Response {
    let public = console.public.as_ref();
    json_response(&CaResponse {
        cluster_ca: ca::status(&console.member),
        public: public.map(|public| public_certificate(public.borrow().clone())),
    })
}

fn public_certificate(status: AcmeStatus) -> PublicCertificateStatus {
    PublicCertificateStatus {
        names: status.names,
        directory_url: status.directory_url,
        ordering: status.ordering,
        not_after_unix_s: status.not_after_unix_s,
        next_attempt_unix_s: status.next_attempt_unix_s,
        failures: status.failures,
        last_error: status.last_error,
    }
}

pub(crate) async fn create_token(
    Acting(admin, actor): Acting,
    JsonBody(request): JsonBody<CreateJoinTokenRequest>,
) -> Result<Response, ApiError> {
    respond(ca::create_token(admin, actor, request).await)
}

pub(crate) async fn revoke_token(
    Acting(admin, actor): Acting,
    JsonBody(request): JsonBody<RevokeJoinTokenRequest>,
) -> Result<Response, ApiError> {
    respond_empty(ca::revoke_token(admin, actor, request.id).await)
}

pub(crate) async fn revoke(
    Acting(admin, actor): Acting,
    JsonBody(request): JsonBody<RevocationTarget>,
) -> Result<Response, ApiError> {
    respond_empty(ca::revoke(admin, actor, request).await)
}

pub(crate) async fn unrevoke(
    Acting(admin, actor): Acting,
    JsonBody(request): JsonBody<RevocationTarget>,
) -> Result<Response, ApiError> {
    respond_empty(ca::unrevoke(admin, actor, request).await)
}

pub(crate) async fn rotate(
    Acting(admin, actor): Acting,
    JsonBody(request): JsonBody<RotateCaRequest>,
) -> Result<Response, ApiError> {
    respond_empty(ca::rotate(admin, actor, request).await)
}
