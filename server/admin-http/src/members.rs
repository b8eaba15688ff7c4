//! Routes that list, change, upgrade and recover the members.

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::response::Response;
use kvorum_admin::queries::MemberQuery;
use kvorum_admin::{lockout, members, recovery, upgrade};
use kvorum_admin_api::lockout::LockoutRequest;
use kvorum_admin_api::members::{
    AddMemberRequest, AdmitHostRequest, MemberUrlsRequest, RelocateRequest,
};
use kvorum_admin_api::upgrade::RestartMemberRequest;
use kvorum_admin_api::{ChangeMemberRequest, Empty, MemberAction, MemberProcess};
use serde::Deserialize;
use utoipa::IntoParams;

use crate::error::ApiError;
use crate::state::{Acting, ConsoleStateExt};
use crate::web::json_body::JsonBody;
use crate::web::response::{json_response, parameters, respond, respond_empty};

pub(crate) async fn list(State(console): ConsoleStateExt) -> Response {
    json_response(&members::list(&console.admin).await)
}

/// Returns the version and uptime of each member.
pub(crate) async fn processes(State(console): ConsoleStateExt) -> Response {
    let queries = &console.admin.queries;
    json_response(
        &queries
            .query_all::<MemberProcess>(MemberQuery::Process)
            .await,
    )
}

pub(crate) async fn add(
    Acting(admin, actor): Acting,
    JsonBody(request): JsonBody<AddMemberRequest>,
) -> Result<Response, ApiError> {
    respond(members::add(admin, actor, request).await)
}

pub(crate) async fn replace(
    Acting(admin, actor): Acting,
    JsonBody(request): JsonBody<MemberUrlsRequest>,
) -> Result<Response, ApiError> {
    respond(members::replace(admin, actor, request).await)
}

pub(crate) async fn update(
    Acting(admin, actor): Acting,
    JsonBody(request): JsonBody<MemberUrlsRequest>,
) -> Result<Response, ApiError> {
    respond_empty(members::update(admin, actor, request).await)
}

pub(crate) async fn relocate(
    Acting(admin, actor): Acting,
    JsonBody(request): JsonBody<RelocateRequest>,
) -> Result<Response, ApiError> {
    respond(members::relocate(admin, actor, request).await)
}

pub(crate) async fn admit(
    Acting(admin, actor): Acting,
    JsonBody(request): JsonBody<AdmitHostRequest>,
) -> Result<Response, ApiError> {
    respond_empty(members::admit(admin, actor, request.name).await)
}

pub(crate) async fn promote(
    Acting(admin, actor): Acting,
    JsonBody(request): JsonBody<ChangeMemberRequest>,
) -> Result<Response, ApiError> {
    respond_empty(members::change(admin, actor, MemberAction::Promote, &request.member_id).await)
}

pub(crate) async fn remove(
    Acting(admin, actor): Acting,
    JsonBody(request): JsonBody<ChangeMemberRequest>,
) -> Result<Response, ApiError> {
    respond_empty(members::change(admin, actor, MemberAction::Remove, &request.member_id).await)
}

/// Parameters of the review before a lockout.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReviewQuery {
    /// Name or ID of the compromised member. It may have been removed earlier.
    member: String,
    /// Changes from this time on are marked, in Unix milliseconds.
    since_unix_ms: i64,
}

pub(crate) async fn lockout_review(
    State(console): ConsoleStateExt,
    query: Result<Query<ReviewQuery>, QueryRejection>,
) -> Result<Response, ApiError> {
    let query = parameters(query)?;
    respond(lockout::review(&console.admin, &query.member, query.since_unix_ms).await)
}

pub(crate) async fn lock_out(
    Acting(admin, actor): Acting,
    JsonBody(request): JsonBody<LockoutRequest>,
) -> Result<Response, ApiError> {
    respond(lockout::lock_out(admin, actor, request).await)
}

pub(crate) async fn dismiss_lockout(
    Acting(admin, actor): Acting,
    JsonBody(Empty {}): JsonBody<Empty>,
) -> Result<Response, ApiError> {
    respond_empty(lockout::dismiss(admin, actor).await)
}

pub(crate) async fn transfer_leadership(
    Acting(admin, actor): Acting,
    JsonBody(request): JsonBody<ChangeMemberRequest>,
) -> Result<Response, ApiError> {
    respond_empty(
        members::change(
            admin,
            actor,
            MemberAction::TransferLeadership,
            &request.member_id,
        )
        .await,
    )
}

pub(crate) async fn upgrade_plan(State(console): ConsoleStateExt) -> Response {
    json_response(&upgrade::plan(&console.admin).await)
}

pub(crate) async fn restart(
    Acting(admin, actor): Acting,
    JsonBody(request): JsonBody<RestartMemberRequest>,
) -> Result<Response, ApiError> {
    respond_empty(upgrade::restart(admin, actor, request).await)
}

pub(crate) async fn finalize_upgrade(
    Acting(admin, actor): Acting,
    JsonBody(Empty {}): JsonBody<Empty>,
) -> Result<Response, ApiError> {
    respond(upgrade::finalize(admin, actor).await)
}

pub(crate) async fn recovery_plan(State(console): ConsoleStateExt) -> Response {
    json_response(&recovery::plan(&console.admin).await)
}
