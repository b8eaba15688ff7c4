//! Routes of the Overview page: the current status, and its updates.

use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use kvorum_admin_api::ErrorCode;
use kvorum_member::ConnectionInfo;

use crate::error::ApiError;
use crate::health::{sees_all_checks, visible_overview};
use crate::login::Caller;
use crate::state::{ConsoleStateExt, event_stream};
use crate::web::response::json_response;

pub(crate) async fn overview(
    State(console): ConsoleStateExt,
    Extension(caller): Extension<Caller>,
) -> Response {
    json_response(&visible_overview(&console, &caller))
}

/// Streams one update per second while the client's session is valid.
pub(crate) async fn events(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
) -> Result<Response, ApiError> {
    let (member, viewer) = (console.member.clone(), caller.clone());
    let stream = console
        .feed
        .subscribe(move || sees_all_checks(&member, &viewer));
    let stream = stream.ok_or_else(|| {
        ApiError::new(
            ErrorCode::Unavailable,
            "too many consoles are open; close one and try again",
        )
    })?;
    Ok(event_stream(&console, caller, peer, stream))
}
