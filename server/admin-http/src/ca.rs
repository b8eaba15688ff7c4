//! Routes of the cluster CA.

use axum::Extension;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::response::Response;
use kvorum_admin::ca;
use kvorum_admin_api::{
    CaResponse, CreateJoinTokenRequest, ErrorCode, IssueCertificateRequest,
    PublicCertificateStatus, RevocationTarget, RevokeJoinTokenRequest, RevokeRequest,
    RotateCaRequest,
};
use kvorum_member::ca::KeyOrigin;
use kvorum_member::{Administrator, ConnectionInfo};
use kvorum_pki::acme::AcmeStatus;
use serde::Deserialize;

use crate::error::ApiError;
use crate::login::Caller;
use crate::state::{Acting, ConsoleStateExt};
use crate::web::json_body::JsonBody;
use crate::web::response::{json_response, parameters, respond, respond_empty};

pub(crate) async fn status(State(console): ConsoleStateExt) -> Response {
    let public = console.public.as_ref();
    json_response(&CaResponse {
        cluster_ca: ca::status(&console.admin).await,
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
    JsonBody(request): JsonBody<RevokeRequest>,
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

pub(crate) async fn issue(
    Acting(admin, actor): Acting,
    Extension(caller): Extension<Caller>,
    Extension(peer): Extension<ConnectionInfo>,
    JsonBody(request): JsonBody<IssueCertificateRequest>,
) -> Result<Response, ApiError> {
    let is_socket = matches!(caller, Caller::Administrator(Administrator::Local, _));

    // The member would write to a path that a remote caller chose.
    if request.managed_dir.is_some() && !is_socket {
        let message = "a managed certificate requires the member's Unix socket: run this on its host, without --endpoints";
        return Err(ApiError::new(ErrorCode::Forbidden, message));
    }

    let origin = if is_socket || peer.local_address == Some(peer.address) {
        KeyOrigin::ThisHost
    } else {
        KeyOrigin::Address(peer.address)
    };
    respond(ca::issue(admin, actor, origin, request).await)
}

/// Parameters of `/admin/v1/ca/crl`.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct CrlQuery {
    /// Time until the next list is due, in seconds. The default is a week.
    #[serde(default)]
    ttl_s: i64,
}

pub(crate) async fn revocation_list(
    State(console): ConsoleStateExt,
    query: Result<Query<CrlQuery>, QueryRejection>,
) -> Result<Response, ApiError> {
    respond(ca::revocation_list(&console.admin, parameters(query)?.ttl_s).await)
}

pub(crate) async fn browser_certificate(
    State(console): ConsoleStateExt,
) -> Result<Response, ApiError> {
    respond(ca::browser_certificate(&console.admin).await)
}
