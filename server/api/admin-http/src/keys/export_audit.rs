//! What a file exporter reports: each read, because etcd's API knows no masks, and what it has done with the changes.

use kvorum_admin_api::Empty;
use kvorum_admin_api::deliveries::{EXPORT_REJECTIONS_MAX, ExportReport};
use kvorum_admin_api::queries::ExportAuditQuery;
use kvorum_core::auth::ROOT_USER;
use kvorum_keys::text::quote;
use kvorum_keys::values::masking::{key_mask, record_disclosure};
use kvorum_member::{AdminError, Administrator, REPORTED_KEY_BYTES_MAX};
use kvorum_proto::AuditOperation;

use crate::call::Call;
use crate::login::ConsoleCaller;

pub(crate) async fn audit(call: Call, query: ExportAuditQuery) -> Result<Empty, AdminError> {
    let prefix = query.prefix.unwrap_or_default();
    match query.report {
        Some(report) => record_report(&call, &prefix, &report)?,
        None => {
            audit_read(
                call,
                prefix.as_bytes(),
                query.after_revision.unwrap_or_default(),
            )
            .await?
        }
    }
    Ok(Empty {})
}

/// A report describes only its sender, so it requires no permission.
fn record_report(call: &Call, prefix: &str, report: &str) -> Result<(), AdminError> {
    let report = serde_json::from_str(report).ok();
    let report =
        report.filter(|report: &ExportReport| report.rejections.len() <= EXPORT_REJECTIONS_MAX);
    let report = report.ok_or_else(|| AdminError::invalid("invalid report of a file exporter"))?;

    // This must be the user of the exporter's watch.
    let user = match &call.caller {
        ConsoleCaller::Administrator(Administrator::Local(_), _) => ROOT_USER,
        caller => caller.user().unwrap_or_default(),
    };
    let prefix = &prefix[..prefix.floor_char_boundary(REPORTED_KEY_BYTES_MAX)];
    let instances = call.console.member.telemetry().instances();
    instances.add_export(user, call.peer.address, prefix, &report);
    Ok(())
}

async fn audit_read(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    prefix: &[u8],
    after_revision: i64,
) -> Result<(), AdminError> {
    let mask = key_mask(&console.member);
    let is_masked = |key: &[u8]| mask.is_masked(key);

    let store = &console.store;
    let found = store.find_written_after(caller.auth_info(), prefix, after_revision, is_masked);
    if let Some(revision) = found.await? {
        let detail = format!(
            "prefix {} at revision {revision}, by a file exporter",
            quote(prefix)
        );
        let operation = AuditOperation::MaskedValuesExported;
        record_disclosure(&console.member, &caller.reader(&peer), operation, detail).await?;
    }
    Ok(())
}
