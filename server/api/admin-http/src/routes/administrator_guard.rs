//! Middleware of the admin socket and the client port, whose listeners identify the caller.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::HeaderValue;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use kvorum_admin_api::{ErrorCode, STALE_HEADER};
use kvorum_member::{AdminError, Administrator, VerifiedUser};

use super::access::{authorize, rejection};
use super::table;
use crate::error;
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
        return rejection(error, request.uri().path(), "");
    }

    let mut response = admission.scope(next.run(request)).await;
    if gate.member.leader() == 0 {
        let value = HeaderValue::from_static("true");
        response.headers_mut().insert(STALE_HEADER, value);
    }
    match response.extensions_mut().remove::<AdminError>() {
        Some(error) => error::response(error, ""),
        None => response,
    }
}

fn admit(gate: &Gate, request: &mut Request) -> Result<(), AdminError> {
    let extensions = request.extensions_mut();
    let caller = match (extensions.remove::<Administrator>(), extensions.remove()) {
        (Some(administrator), _) => gate.administrator(administrator),
        (None, Some(VerifiedUser(user))) => gate.client(&user),
        (None, None) => {
            return Err(AdminError::new(
                ErrorCode::Forbidden,
                "only administrators may do this",
            ));
        }
    };
    authorize(request.method(), request.uri().path(), &caller)?;
    request.extensions_mut().insert(caller);
    Ok(())
}
