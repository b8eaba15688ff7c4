//! Writes each audit event to the process log. The audit log is bounded, and an administrator can flood it; what a collector
//! has taken from the process log is out of that administrator's reach.

use kvorum_admin_api::format;
use kvorum_core::ClusterId;
use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::AuditEvent;
use kvorum_settings::NOTIFICATION_CHANNELS;

/// Tracing target of audit events. They must be logged at every log level, and their details contain the names of keys.
pub const AUDIT_LOG_TARGET: &str = "kvorum::audit";

/// Logs an event that this member has applied.
pub(super) fn log(cluster_id: ClusterId, event: &AuditEvent) {
    tracing::info!(
        target: AUDIT_LOG_TARGET,
        %cluster_id,
        number = event.number,
        time = format::moment(event.unix_ms),
        actor = event.actor,
        source = event.from,
        operation = event.operation,
        result = event.result,
        detail = detail(event),
        "audit event"
    );
}

/// Returns the detail without credentials. The event of a setting has its name and value, and the channels of a cluster
/// without a cluster key contain the URLs of their webhooks.
fn detail(event: &AuditEvent) -> &str {
    let is_setting = event.operation == AuditOperation::SettingChanged.as_str();
    if is_setting && event.detail.starts_with(NOTIFICATION_CHANNELS) {
        NOTIFICATION_CHANNELS
    } else {
        &event.detail
    }
}
