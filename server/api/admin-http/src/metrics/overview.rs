//! Routes of the Overview page: the current status, and its updates.

use axum::response::Response;
use kvorum_admin_api::{Empty, Overview};
use kvorum_member::AdminError;

use crate::call::Call;
use crate::health::{audience, visible_overview};
use crate::state::event_stream;

pub(crate) async fn overview(
    Call {
        console, caller, ..
    }: Call,
    _: Empty,
) -> Result<Overview, AdminError> {
    Ok(visible_overview(&console, &caller))
}

/// Streams one update per second while the client's session is valid.
pub(crate) async fn events(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    _: Empty,
) -> Result<Response, AdminError> {
    let (member, viewer) = (console.member.clone(), caller.clone());
    let stream = console
        .feed
        .subscribe(move || audience(&member, &viewer))
        .ok_or_else(|| {
            AdminError::unavailable("too many consoles are open; close one and try again")
        })?;
    Ok(event_stream(&console, caller, peer, stream))
}
