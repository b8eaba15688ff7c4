//! Routes of the cluster settings.

use axum::extract::State;
use axum::response::Response;
use kvorum_admin::settings;
use kvorum_admin_api::settings::UpdateConfigRequest;
use kvorum_settings::VALUE_BYTES_MAX;

use crate::error::ApiError;
use crate::state::{Acting, ConsoleStateExt};
use crate::web::json_body::JsonBody;
use crate::web::response::{json_response, respond_empty};

/// Maximum size of a request body, in bytes.
const BODY_BYTES_MAX: usize = 4 * VALUE_BYTES_MAX;

pub(crate) async fn list(State(console): ConsoleStateExt) -> Response {
    json_response(&settings::list(&console.admin).await)
}

pub(crate) async fn change(
    Acting(admin, actor): Acting,
    JsonBody(request): JsonBody<UpdateConfigRequest, BODY_BYTES_MAX>,
) -> Result<Response, ApiError> {
    respond_empty(settings::update(&admin, &actor, request.changes).await)
}
