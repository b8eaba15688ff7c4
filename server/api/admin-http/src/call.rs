//! The context of a request, which every handler gets.

use std::fmt::Display;
use std::sync::Arc;

use axum::body::Body;
use axum::http::HeaderMap;
use kvorum_keys::bulk::Requester;
use kvorum_keys::store::KeyStore;
use kvorum_member::{AdminError, ConnectionInfo};
use kvorum_proto::kvorumpb::AuditEvent;

use crate::login::{ConsoleCaller, Gate};
use crate::state::ConsoleState;

/// Request that has passed the access rule of its route.
pub(crate) struct Call {
    pub(crate) console: Arc<ConsoleState>,
    pub(crate) caller: ConsoleCaller,
    pub(crate) peer: ConnectionInfo,
    pub(crate) headers: HeaderMap,
    /// The file of an upload.
    pub(crate) body: Body,
}

/// Returns the store from which a request reads the keys under `prefix`, given its parameter `only_readable`.
pub(crate) fn store_for(
    console: &ConsoleState,
    caller: &ConsoleCaller,
    prefix: &[u8],
    only_readable: bool,
) -> Result<KeyStore, AdminError> {
    if only_readable {
        console.store.only_readable(caller.auth_info(), prefix)
    } else {
        Ok(console.store.clone())
    }
}

/// Returns the caller as the author of a bulk operation, which ends with the caller's session.
pub(crate) fn requester(
    gate: &Arc<Gate>,
    caller: ConsoleCaller,
    peer: ConnectionInfo,
) -> Result<Requester, AdminError> {
    let gate = Arc::clone(gate);
    Ok(Requester {
        actor: caller.actor(&peer)?,
        is_root: caller.is_root(),
        is_signed_in: Box::new(move || gate.should_continue(&caller, &peer)),
    })
}

/// Records a change and its result. If the audit write fails, the event is logged instead.
///
/// # Errors
/// Returns an error if the caller has no name, which the route's access rule normally prevents.
pub(crate) async fn record<T, E: Display>(
    gate: &Gate,
    caller: &ConsoleCaller,
    peer: &ConnectionInfo,
    attempt: impl Into<AuditEvent>,
    result: &Result<T, E>,
) -> Result<(), AdminError> {
    caller
        .actor(peer)?
        .record(&gate.member, attempt, result)
        .await;
    Ok(())
}
