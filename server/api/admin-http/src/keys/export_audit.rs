//! Audit event of a file exporter. It reads through etcd's API, which knows no masks, and reports each read here.

use kvorum_admin_api::Empty;
use kvorum_admin_api::queries::ExportAuditQuery;
use kvorum_keys::text::quote;
use kvorum_keys::values::masking::{key_mask, record_disclosure};
use kvorum_member::AdminError;
use kvorum_proto::AuditOperation;

use crate::call::Call;

pub(crate) async fn audit(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    query: ExportAuditQuery,
) -> Result<Empty, AdminError> {
    let prefix = query.prefix.unwrap_or_default().into_bytes();
    let after_revision = query.after_revision.unwrap_or_default();
    let mask = key_mask(&console.member);
    let is_masked = |key: &[u8]| mask.is_masked(key);

    let store = &console.store;
    let found = store.find_written_after(caller.auth_info(), &prefix, after_revision, is_masked);
    if let Some(revision) = found.await? {
        let detail = format!(
            "prefix {} at revision {revision}, by a file exporter",
            quote(&prefix)
        );
        let operation = AuditOperation::MaskedValuesExported;
        record_disclosure(&console.member, &caller.reader(&peer), operation, detail).await?;
    }
    Ok(Empty {})
}
