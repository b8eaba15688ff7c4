//! Routes that change keys. Every attempted change is recorded in the audit log.

use std::sync::Arc;

use kvorum_admin::Admin;
use kvorum_admin_api::{DeleteKeyRequest, KeyChangeResponse, LeaseId, PutKeyRequest};
use kvorum_keys::store::KeyChange;
use kvorum_keys::store::input::{decode_bytes, not_empty};
use kvorum_keys::text::quote;
use kvorum_keys::values::masking::key_mask;
use kvorum_member::{AdminError, ConnectionInfo};
use kvorum_proto::AuditOperation;

use crate::call::Call;
use crate::login::ConsoleCaller;
use crate::state::ConsoleState;

/// Body size limit: a 1.5 MiB value in base64, plus headroom. A member that accepts larger values raises it.
const BODY_BYTES_MAX: usize = 4 << 20;

/// Returns the size limit of a request with a key and a value, in bytes.
pub(crate) fn body_bytes_max(console: &ConsoleState) -> usize {
    BODY_BYTES_MAX.max(console.member.request_bytes_max().saturating_mul(2))
}

pub(crate) async fn put(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    request: PutKeyRequest,
) -> Result<KeyChangeResponse, AdminError> {
    let change = KeyChange {
        key: not_empty(decode_bytes("key", &request.key)?)?,
        value: Some(decode_bytes("value", &request.value)?),
        expected_revision: check_expected_revision(request.expected_revision, 0)?,
    };
    let lease = request.lease.map(|lease| lease.0);

    let is_replacement = change.expected_revision != 0;
    if is_replacement && !request.replace_masked && key_mask(&console.member).is_masked(&change.key)
    {
        return Err(AdminError::unprocessable(
            "the stored value is masked; reveal it before you edit it, or set replace_masked in the request",
        ));
    }

    apply(console, caller, peer, change, lease).await
}

pub(crate) async fn delete(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    request: DeleteKeyRequest,
) -> Result<KeyChangeResponse, AdminError> {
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
    caller: ConsoleCaller,
    peer: ConnectionInfo,
    change: KeyChange,
    lease: Option<i64>,
) -> Result<KeyChangeResponse, AdminError> {
    let key = quote(&change.key);
    let operation = match (&change.value, change.expected_revision) {
        (None, _) => AuditOperation::KeyDeleted,
        (Some(_), 0) => AuditOperation::KeyCreated,
        (Some(_), _) => AuditOperation::KeyChanged,
    };

    let describe = move |revision: Option<&i64>| match (revision, lease) {
        (Some(revision), None) => format!("{key} at revision {revision}"),
        (Some(revision), Some(0)) => format!("{key} at revision {revision}, without a lease"),
        (Some(revision), Some(id)) => {
            format!("{key} at revision {revision}, lease {}", LeaseId(id))
        }
        (None, _) => key,
    };

    let write =
        async move |admin: Admin, actor| admin.store.change_with_lease(&actor, change, lease).await;
    let (admin, actor) = (console.admin.clone(), caller.actor(&peer)?);
    let revision = admin
        .audited_with(actor, operation, describe, write)
        .await?;
    Ok(KeyChangeResponse { revision })
}

fn check_expected_revision(revision: i64, min: i64) -> Result<i64, AdminError> {
    if revision >= min {
        Ok(revision)
    } else {
        Err(AdminError::invalid(format!(
            "invalid expected_revision {revision}: expected the mod_revision that was read{}",
            if min == 0 { ", or 0 for a new key" } else { "" }
        )))
    }
}
