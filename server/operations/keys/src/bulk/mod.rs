//! Bulk operations: deleting a prefix, and the `BulkPermit` and `Batch` with which a plan is applied.
//!
//! A member runs one bulk operation per user, in transactions of the size that any client may send. The operation
//! continues if the client disconnects, until it finishes, is stopped, or the user's session ends. Its start and end are
//! recorded in the audit log.

mod batch;
mod permit;
mod step;

use kvorum_admin_api::{BulkChange, BulkChangeKind, BulkChangeRequest, BulkChangeState};
use kvorum_core::mvcc::prefix_listing::PrefixListingRequest;
use kvorum_member::{Actor, AdminError, Admission, Error, request_memory};
use kvorum_proto::kvorumpb::AuditEvent;

use crate::store::input::decode_bytes;
use crate::store::{KeyChange, KeyStore, ListedKey, listed_keys};
use crate::text::quote;
pub(crate) use batch::{Batch, Transaction};
pub(crate) use permit::BulkPermit;
pub use permit::Requester;
use permit::audit_operation;
pub(crate) use step::Step;

/// Number of keys per listing page.
const PAGE_KEYS: usize = 1000;
/// Returns operation `number`, or the latest, if `user` started it or `is_root`. Others must not see its key names.
#[must_use]
pub fn status(
    store: &KeyStore,
    number: Option<i64>,
    user: Option<&str>,
    is_root: bool,
) -> Option<BulkChange> {
    let operation = store.bulk.get(number, user, is_root)?;
    Some(operation.lock().change.clone())
}

/// Stops operation `number` before its next transaction, if it is running and the user may see it. Returns the latest
/// operation.
pub async fn stop(
    store: &KeyStore,
    actor: &Actor,
    is_root: bool,
    number: i64,
) -> Option<BulkChange> {
    let operation = store.bulk.get(Some(number), Some(&actor.name), is_root);
    let running = operation.filter(|found| found.lock().change.state == BulkChangeState::Running);

    if let Some(operation) = running {
        operation.lock().is_stopping = true;
        let change = operation.lock().change.clone();
        let event = AuditEvent {
            operation: audit_operation(change.kind).into(),
            detail: format!("stop requested; {}", quote(&change.prefix.bytes())),
            ..AuditEvent::default()
        };
        actor
            .record(&store.member, event, &Ok::<(), AdminError>(()))
            .await;
    }

    status(store, None, Some(&actor.name), is_root)
}

/// Starts to delete a prefix in the background, and returns the initial status.
pub async fn delete_prefix(
    store: KeyStore,
    requester: Requester,
    request: BulkChangeRequest,
) -> Result<Option<BulkChange>, AdminError> {
    let prefix = decode_bytes("prefix", &request.prefix)?;
    let revision = request.revision;
    if revision < 1 {
        return Err(AdminError::invalid(format!(
            "invalid revision {revision}: expected a revision returned by a read"
        )));
    }

    let auth_info = requester.actor.auth_info.clone();
    let summary = store.summarize(auth_info, &prefix, b"", 0).await?;
    if revision > summary.current {
        return Err(Error::FutureRevision.into());
    }

    // A deletion is undone from the revision at its start, so keys that others deleted after the user's read stay
    // deleted.
    let permit = BulkPermit::acquire(
        &store,
        requester,
        BulkChangeKind::Delete,
        &prefix,
        summary.revision,
        summary.entries,
    )
    .await?;
    let detail = format!(
        "{} at revision {}: started",
        quote(&prefix),
        summary.revision
    );
    permit.record_start(detail).await;

    let state = permit.status();
    let operation = Admission::current().scope(async move {
        let result = delete_keys(&store, &permit, &prefix, revision).await;
        permit.finish_and_record(&result).await
    });
    tokio::spawn(request_memory::inherit(Box::pin(operation)));
    Ok(Some(state))
}

/// Deletes the keys under `prefix` that were not modified after revision `seen`.
async fn delete_keys(
    store: &KeyStore,
    permit: &BulkPermit,
    prefix: &[u8],
    seen: i64,
) -> Result<(), AdminError> {
    let mut batch = Batch::new(permit);
    let mut pending = Transaction::default();
    let mut next = Some(Vec::new());
    while let Some(from) = next
        && permit.should_continue()?
    {
        let request = PrefixListingRequest {
            prefix: prefix.to_vec(),
            from,
            limit: PAGE_KEYS,
            ..PrefixListingRequest::default()
        };
        let page = store
            .list(permit.actor().auth_info.clone(), request)
            .await?;
        let listed = page.entries.len() as u64;
        next = page.next;

        for ListedKey { pair: kv, .. } in listed_keys(page.entries) {
            if kv.mod_revision > seen {
                permit.skip(&kv.key);
                continue;
            }

            let change = KeyChange {
                key: kv.key.into(),
                value: None,
                expected_revision: kv.mod_revision,
            };
            if let Some(full) = pending.push(change.into(), store.txn_limit()) {
                batch.apply_part(full).await?;
            }
        }
        permit.update(|change| change.done += listed);
    }

    batch.apply_part(pending).await
}
