//! Routes of the notification channels.

use axum::extract::State;
use axum::response::Response;
use kvorum_admin::notifications;
use kvorum_admin_api::notifications::{ChannelRef, SaveChannelRequest};

use crate::error::ApiError;
use crate::state::{Acting, ConsoleStateExt};
use crate::web::json_body::JsonBody;
use crate::web::response::{respond, respond_empty};

pub(crate) async fn list(State(console): ConsoleStateExt) -> Result<Response, ApiError> {
    respond(notifications::list(&console.admin))
}

pub(crate) async fn save(
    Acting(admin, actor): Acting,
    JsonBody(request): JsonBody<SaveChannelRequest>,
) -> Result<Response, ApiError> {
    respond(notifications::save(&admin, &actor, request).await)
}

pub(crate) async fn remove(
    Acting(admin, actor): Acting,
    JsonBody(request): JsonBody<ChannelRef>,
) -> Result<Response, ApiError> {
    respond_empty(notifications::remove(&admin, &actor, &request.name).await)
}

pub(crate) async fn test(
    Acting(admin, actor): Acting,
    JsonBody(request): JsonBody<ChannelRef>,
) -> Result<Response, ApiError> {
    respond_empty(notifications::test(admin, actor, request.name).await)
}

pub(crate) async fn test_draft(
    Acting(admin, actor): Acting,
    JsonBody(request): JsonBody<SaveChannelRequest>,
) -> Result<Response, ApiError> {
    respond_empty(notifications::test_draft(admin, actor, request).await)
}
