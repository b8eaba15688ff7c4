//! Routes that change keys. Every attempted change is recorded in the audit log.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use kvorum_console_api::{ByteString, DeleteKeyRequest, KeyChangeResponse, PutKeyRequest, base64};
use kvorum_member::ConnectionInfo;

use crate::audit_record::{AuditRecord, record, to_the_end};
use crate::error::ApiError;
use crate::keys::json_views::readable;
use crate::login::{Caller, Posted};
use crate::state::{ConsoleState, ConsoleStateExt};
use crate::store::access::KeyChange;
use crate::web::query::not_empty;
use crate::web::response::json_response;

/// Maximum size of a body: a value of 1.5 MiB as base64, with room for members that accept larger requests.
const BODY_BYTES_MAX: usize = 4 << 20;

pub(crate) async fn put(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    Posted(wish): Posted<PutKeyRequest, BODY_BYTES_MAX>,
) -> Result<Response, ApiError> {
    let change = KeyChange {
        key: not_empty(bytes("key", &wish.key)?)?,
        value: Some(bytes("value", &wish.value)?),
        seen_revision: seen(wish.seen_revision, 0)?,
    };
    make(console, caller, peer, change).await
}

pub(crate) async fn delete(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    Posted(wish): Posted<DeleteKeyRequest, BODY_BYTES_MAX>,
) -> Result<Response, ApiError> {
    let change = KeyChange {
        key: not_empty(bytes("key", &wish.key)?)?,
        value: None,
        seen_revision: seen(wish.seen_revision, 1)?,
    };
    make(console, caller, peer, change).await
}

/// Makes and records a change.
async fn make(
    console: Arc<ConsoleState>,
    caller: Caller,
    peer: ConnectionInfo,
    change: KeyChange,
) -> Result<Response, ApiError> {
    let key = readable(&change.key);
    let what = match (&change.value, change.seen_revision) {
        (None, _) => "key deleted",
        (Some(_), 0) => "key created",
        (Some(_), _) => "key changed",
    };

    let revision = to_the_end(async move {
        let changed = console
            .source
            .change(caller.auth_info(), vec![change])
            .await;
        let detail = match &changed {
            Ok(revision) => format!("{key} at revision {revision}"),
            Err(_) => key,
        };
        let attempt = AuditRecord { what, detail };
        record(&console.gate, &caller, &peer, attempt, &changed).await?;
        Ok(changed?)
    })
    .await?;
    Ok(json_response(&KeyChangeResponse { revision }))
}

pub(crate) fn bytes(name: &str, given: &ByteString) -> Result<Vec<u8>, ApiError> {
    base64::decode(&given.base64)
        .ok_or_else(|| ApiError::invalid(format!("{name}.base64 is not base64")))
}

fn seen(revision: i64, least: i64) -> Result<i64, ApiError> {
    if revision >= least {
        Ok(revision)
    } else {
        Err(ApiError::invalid(format!(
            "seen_revision is {revision}; it must be the mod_revision that was read{}",
            if least == 0 {
                ", or 0 for a new key"
            } else {
                ""
            }
        )))
    }
}
