//! Masking of secret values. Handlers pass every value through a [`KeyMask`]; the only way around it is
//! [`record_disclosure`], which fails unless the audit event is committed.
//!
//! Masking prevents accidental and unnoticed disclosure in the console. It is not access control: a user who may read
//! a key can also read it through the etcd API.

use kvorum_admin_api::KeyMask;
use kvorum_member::{Actor, AdminError, MemberHandle};
use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::AuditEvent;
use kvorum_settings::MASKED_PREFIXES;

use crate::text::quote;

/// Returns the mask that is effective on this member.
pub fn key_mask(member: &MemberHandle) -> KeyMask {
    let Some(setting) = member.settings().get(MASKED_PREFIXES) else {
        return KeyMask::default();
    };

    // The setting is validated when it is changed. If it is invalid nevertheless, mask every key.
    KeyMask::new(serde_json::from_str(&setting).unwrap_or_else(|_| vec![String::new()]))
}

/// Rejects a copy or a rename after which every listing would show a masked value.
pub(crate) fn check_stays_masked(mask: &KeyMask, from: &[u8], to: &[u8]) -> Result<(), AdminError> {
    if !mask.is_masked(from) || mask.is_masked(to) {
        return Ok(());
    }

    Err(AdminError::unprocessable(format!(
        "{} is masked, but its new name {} would not be; add the destination to {MASKED_PREFIXES} first, or choose a \
         masked name",
        quote(from),
        quote(to)
    )))
}

/// Records that masked values are about to be sent to `reader`.
///
/// # Errors
/// Returns an error if the audit event was not committed. The values must not be sent then.
pub async fn record_disclosure(
    member: &MemberHandle,
    reader: &Actor,
    operation: AuditOperation,
    detail: String,
) -> Result<(), AdminError> {
    let event = AuditEvent {
        actor: reader.name.clone(),
        from: reader.source.clone(),
        operation: operation.into(),
        detail,
        result: "ok".to_owned(),
        ..AuditEvent::default()
    };

    member.audit(event).await.map_err(|error| {
        let message = format!(
            "failed to write the audit event that masked values require: {error}; try again when the cluster has a \
             leader"
        );
        AdminError::unavailable(message)
    })
}
