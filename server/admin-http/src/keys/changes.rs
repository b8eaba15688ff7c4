//! Routes that change keys. Every attempted change is recorded in the audit log.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{Request, State};
use axum::response::Response;
use kvorum_admin::audit::AuditRecord;
use kvorum_admin::text::quote;
use kvorum_admin_api::{
    ByteString, DeleteKeyRequest, KeyChangeResponse, PutKeyRequest, base64, lease_id_text,
    parse_lease_id,
};
use kvorum_member::ConnectionInfo;
use kvorum_proto::AuditOperation;

use crate::audit_record::{record, run_to_completion};
use crate::error::ApiError;
use crate::keys::masking::key_mask;
use crate::login::Caller;
use crate::state::{ConsoleState, ConsoleStateExt};
use crate::store::keys::KeyChange;
use crate::web::json_body::{JsonBody, read_json};
use crate::web::query::not_empty;
use crate::web::response::json_response;

/// Body size limit: a 1.5 MiB value in base64, plus headroom. A member that accepts larger values raises it.
const BODY_BYTES_MAX: usize = 4 << 20;

pub(crate) async fn put(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> Result<Response, ApiError> {
    let bytes_max = BODY_BYTES_MAX.max(console.member.request_bytes_max().saturating_mul(2));
    let request: PutKeyRequest = read_json(request, bytes_max).await?;

    let change = KeyChange {
        key: not_empty(decode_bytes("key", &request.key)?)?,
        value: Some(decode_bytes("value", &request.value)?),
        expected_revision: check_expected_revision(request.expected_revision, 0)?,
    };
    let lease = request.lease.as_deref().map(parse_lease).transpose()?;

    let is_replacement = change.expected_revision != 0;
    if is_replacement && !request.replace_masked && key_mask(&console.member).is_masked(&change.key)
    {
        return Err(ApiError::unprocessable(
            "the stored value is masked; reveal it before you edit it, or set replace_masked in the request",
        ));
    }

    apply(console, caller, peer, change, lease).await
}

pub(crate) async fn delete(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    JsonBody(request): JsonBody<DeleteKeyRequest, BODY_BYTES_MAX>,
) -> Result<Response, ApiError> {
    let change = KeyChange {
        key: not_empty(decode_bytes("key", &request.key)?)?,
        value: None,
        expected_revision: check_expected_revision(request.expected_revision, 1)?,
    };
    apply(console, caller, peer, change, None).await
}

/// Applies and audits a change.
async fn apply(
    console: Arc<ConsoleState>,
    caller: Caller,
    peer: ConnectionInfo,
    change: KeyChange,
    lease: Option<i64>,
) -> Result<Response, ApiError> {
    let key = quote(&change.key);
    let operation = match (&change.value, change.expected_revision) {
        (None, _) => AuditOperation::KeyDeleted,
        (Some(_), 0) => AuditOperation::KeyCreated,
        (Some(_), _) => AuditOperation::KeyChanged,
    };

    let revision = run_to_completion(async move {
        let changed = console
            .store
            .change_with_lease(caller.auth_info(), vec![change], lease)
            .await;
        let detail = match (&changed, lease) {
            (Ok(revision), None) => format!("{key} at revision {revision}"),
            (Ok(revision), Some(0)) => format!("{key} at revision {revision}, without a lease"),
            (Ok(revision), Some(id)) => {
                format!("{key} at revision {revision}, lease {}", lease_id_text(id))
            }
            (Err(_), _) => key,
        };
        let attempt = AuditRecord { operation, detail };
        record(&console.gate, &caller, &peer, attempt, &changed).await?;
        Ok(changed?)
    })
    .await?;
    Ok(json_response(&KeyChangeResponse { revision }))
}

pub(crate) fn decode_bytes(name: &str, encoded: &ByteString) -> Result<Vec<u8>, ApiError> {
    base64::decode(&encoded.base64)
        .ok_or_else(|| ApiError::invalid(format!("{name}.base64 is not base64")))
}

/// Returns the ID of a lease, or 0 for an empty text.
fn parse_lease(text: &str) -> Result<i64, ApiError> {
    match parse_lease_id(text) {
        Some(id) => Ok(id),
        None if text.is_empty() => Ok(0),
        None => Err(ApiError::invalid(format!(
            "invalid lease {text:?}: expected 1 to 16 hexadecimal digits, or an empty string for none"
        ))),
    }
}

fn check_expected_revision(revision: i64, min: i64) -> Result<i64, ApiError> {
    if revision >= min {
        Ok(revision)
    } else {
        Err(ApiError::invalid(format!(
            "invalid expected_revision {revision}: expected the mod_revision that was read{}",
            if min == 0 { ", or 0 for a new key" } else { "" }
        )))
    }
}
