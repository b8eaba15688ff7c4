//! Audit records of administrative calls.
//!
//! The records never contain secrets. Calls that an access rule denies are not recorded, because unauthenticated
//! clients could otherwise fill the audit log.

use std::net::IpAddr;
use std::time::Duration;

use kvorum_core::Error;
use kvorum_member::{Administrator, CallerIdentity, MemberHandle};
use kvorum_proto::{AuditOperation, kvorumpb::AuditEvent};

/// How long a response waits for its record. Adding a voter can suspend the quorum until that member has started, which
/// needs the response; and a snapshot must be available without a quorum.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the caller's name. `cert_user` names a caller that did not have to authenticate.
pub(crate) fn actor<'a>(caller: &'a CallerIdentity, cert_user: Option<&'a str>) -> &'a str {
    let name = caller.administrator.as_ref().map(Administrator::name);
    name.or(caller.auth_info.user_name())
        .or(cert_user)
        .unwrap_or("anonymous")
}

/// Returns the record of a successful call.
pub(crate) fn event(
    caller: &CallerIdentity,
    cert_user: Option<&str>,
    from: Option<IpAddr>,
    (operation, detail): (AuditOperation, impl Into<String>),
) -> AuditEvent {
    let from = from.map(|from| from.to_canonical().to_string());
    AuditEvent {
        actor: actor(caller, cert_user).to_owned(),
        from: from.unwrap_or_default(),
        operation: operation.into(),
        result: "ok".to_owned(),
        detail: detail.into(),
        ..AuditEvent::default()
    }
}

/// Writes a record. If that fails, the change stands and the record is logged instead.
pub(crate) async fn write(handle: &MemberHandle, event: AuditEvent) {
    let handle = handle.clone();
    let writing = tokio::spawn(async move {
        let mut written = handle.audit(event.clone()).await;
        if written == Err(Error::LeaderChanged.into()) {
            written = handle.audit(event.clone()).await;
        }
        if let Err(error) = written {
            let AuditEvent {
                operation,
                detail,
                actor,
                ..
            } = event;
            tracing::warn!(%error, operation, detail, user = actor, "failed to write audit event");
        }
    });

    // After a timeout, the task continues in the background.
    let _ = tokio::time::timeout(WRITE_TIMEOUT, writing).await;
}
