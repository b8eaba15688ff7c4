//! Middleware of the admin socket and the client port, whose listeners identify the caller.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::HeaderValue;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use kvorum_admin_api::{ErrorCode, STALE_HEADER};
use kvorum_member::{Administrator, VerifiedUser};

use super::access::authorize;
use super::table;
use crate::error::ApiError;
use crate::login::Gate;
use crate::state::ConsoleState;

/// Returns the router for administrators. It ignores cookies.
pub(crate) fn router(console: Arc<ConsoleState>) -> Router {
    let gate = Arc::clone(&console.gate);
    table::router(console).layer(from_fn_with_state(gate, guard_request))
}

async fn guard_request(
    State(gate): State<Arc<Gate>>,
    mut request: Request,
    next: Next,
) -> Response {
    let admission = gate.member.admission();
    if let Err(error) = admit(&gate, &mut request) {
        return error.with_request_id("");
    }

    let mut response = admission.scope(next.run(request)).await;
    if gate.member.leader() == 0 {
        let value = HeaderValue::from_static("true");
        response.headers_mut().insert(STALE_HEADER, value);
    }
    match response.extensions_mut().remove::<ApiError>() {
        Some(error) => error.with_request_id(""),
        None => response,
    }
}

fn admit(gate: &Gate, request: &mut Request) -> Result<(), ApiError> {
    let extensions = request.extensions_mut();
    let caller = match (extensions.remove::<Administrator>(), extensions.remove()) {
        (Some(administrator), _) => gate.administrator(administrator),
        (None, Some(VerifiedUser(user))) => gate.client(&user),
        (None, None) => {
            return Err(ApiError::new(
                ErrorCode::Forbidden,
                "only administrators may do this",
            ));
        }
    };
    authorize(request.method(), request.uri().path(), &caller)?;
    request.extensions_mut().insert(caller);
    Ok(())
}
