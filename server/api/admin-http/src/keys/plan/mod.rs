//! Rollback, restore, import, copy and rename. They are one operation with different sources:
//!
//! ```text
//! source -> compare -> preview, or write
//! ```
//!
//! A preview compares the source with one revision of the store. Applying it repeats that comparison at the same
//! revision, and makes each write conditional on the modification revision that the key had then. It therefore does what
//! the preview showed or less, and the member keeps nothing in between. A client uploads a file twice.

mod compare;
mod file;
mod preview;
mod source;
mod write;

use std::sync::Arc;
use std::time::Duration;

use axum::http::header;
use kvorum_admin::bulk::BulkPermit;
use kvorum_admin::keys::error::StoreError;
use kvorum_admin::keys::input::{decode_bytes, not_empty};
use kvorum_admin::text::quote;
use kvorum_admin_api::plan::{ApplyPlanRequest, KeyPlan, KeySource, PlanAction, PlanRequest};
use kvorum_admin_api::queries::ImportQuery;
use kvorum_admin_api::{BulkChange, BulkChangeKind, ByteString, ErrorCode};
use kvorum_member::Admission;

use crate::call::{Call, requester, run_to_completion};
use crate::error::ApiError;
use crate::keys::masking::key_mask;
use crate::login::ConsoleCaller;
use crate::state::ConsoleState;
use crate::web::query::{Validate as _, positive_revision};
use crate::web::upload::Upload;
use compare::Comparison;
use file::KeyFile;
use source::{BackupKeys, Reader, Scope, Source, StoredKeys};
use write::Writer;

/// Time for which the response to [`apply`] waits for the result, so that a client need not poll for a small plan.
const RESULT_WAIT: Duration = Duration::from_secs(1);

/// Returns what a request would change.
pub(crate) async fn preview(
    Call {
        console, caller, ..
    }: Call,
    request: PlanRequest,
) -> Result<KeyPlan, ApiError> {
    let revision = comparison_revision(&console, None).await?;
    let mut comparison = open(&console, &caller, &request, revision)?;
    Ok(preview::describe(&mut comparison, || true).await?)
}

/// Starts applying a plan as a bulk operation, and returns its status.
pub(crate) async fn apply(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    request: ApplyPlanRequest,
) -> Result<Option<BulkChange>, ApiError> {
    let revision = comparison_revision(&console, Some(request.expected_revision)).await?;
    let mut comparison = open(&console, &caller, &request.plan, revision)?;
    let excluded = request
        .exclude
        .iter()
        .map(|key| decode_bytes("exclude", key));
    let excluded = excluded.collect::<Result<_, _>>()?;

    let (kind, source_revision, origin) = match &comparison.source {
        Source::History(keys) => (BulkChangeKind::Restore, keys.revision, None),
        Source::Backup(keys) => (BulkChangeKind::RestoreBackup, keys.revision, None),
        Source::Copy {
            from,
            is_rename: false,
        } => (BulkChangeKind::Copy, revision, Some(from)),
        Source::Copy {
            from,
            is_rename: true,
        } => (BulkChangeKind::Rename, revision, Some(from)),
        Source::File(_) => unreachable!("a file has its own route"),
    };
    let Scope { key, is_prefix } = &comparison.scope;
    let origin = origin.map_or_else(
        || format!("revision {source_revision}"),
        |from| quote(&from.scope.key),
    );
    let selection = if *is_prefix { "prefix" } else { "key" };
    let detail = format!("{selection} {} from {origin}: started", quote(key));

    let requester = requester(&console.gate, caller.clone(), peer.clone())?;
    let permit = BulkPermit::acquire(&console.admin, requester, kind, key, source_revision, 0)?;
    let started = permit.status();
    let writer = Writer {
        caller,
        peer,
        excluded,
    };
    let task = tokio::spawn(Admission::current().scope(async move {
        permit.record_start(detail).await;
        let result = writer.write(&mut comparison, &permit).await;
        permit.finish_and_record(&result).await
    }));

    match tokio::time::timeout(RESULT_WAIT, task).await {
        Ok(ended) => ended.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string())),
        Err(_) => Ok(started),
    }
}

/// Compares a file with the store or, given the revision of that comparison, imports it.
pub(crate) async fn import(
    mut call: Call,
    query: ImportQuery,
) -> Result<Option<BulkChange>, ApiError> {
    run_to_completion(async move {
        let mut upload = Upload::new(std::mem::take(&mut call.body));
        let change = receive(call, query, &mut upload).await;
        upload.discard_rest().await;
        change
    })
    .await
}

async fn receive(
    Call {
        console,
        caller,
        peer,
        headers,
        ..
    }: Call,
    query: ImportQuery,
    upload: &mut Upload,
) -> Result<Option<BulkChange>, ApiError> {
    let (seen, prune) = (query.expected_revision, query.prune);
    let (prefix, excluded) = query.validate()?;
    let scope = Scope {
        key: prefix.clone(),
        is_prefix: true,
    };
    let revision = comparison_revision(&console, seen).await?;
    let prunable = prunable(&scope, prune, revision)?;

    let size = headers.get(header::CONTENT_LENGTH);
    let size = size.and_then(|size| size.to_str().ok()?.parse().ok());
    let kind = seen.map_or(BulkChangeKind::Compare, |_| BulkChangeKind::Import);
    let requester = requester(&console.gate, caller.clone(), peer.clone())?;
    let permit = BulkPermit::acquire(
        &console.admin,
        requester,
        kind,
        &prefix,
        revision,
        size.unwrap_or(0),
    )?;

    let mut comparison = Comparison {
        reader: reader(&console, &caller),
        source: Source::File(KeyFile::new(upload, &permit, prefix, prune)),
        scope,
        revision,
        mask: key_mask(&console.member),
        overwrite: true,
        prunable,
        is_source_read: false,
    };
    if seen.is_none() {
        let plan = preview::describe(&mut comparison, || !permit.is_stopping()).await;
        return Ok(finish_comparison(&permit, plan));
    }

    permit.record_start("started".to_owned()).await;
    let excluded = excluded.into_iter().collect();
    let writer = Writer {
        caller,
        peer,
        excluded,
    };
    let result = writer.write(&mut comparison, &permit).await;
    Ok(permit.finish_and_record(&result).await)
}

/// Publishes the result of comparing a file, and returns it with the plan.
fn finish_comparison(permit: &BulkPermit, plan: Result<KeyPlan, StoreError>) -> Option<BulkChange> {
    let plan = match plan {
        Ok(plan) if !permit.is_stopping() => plan,
        ended => return permit.finish(&ended.map(drop)),
    };

    let replaced = plan
        .keys
        .iter()
        .filter(|key| key.action == PlanAction::Overwrite);
    replaced.for_each(|key| permit.report_key(&key.diff.key.bytes()));
    permit.update(|change| {
        (change.created, change.replaced) = (plan.create, plan.overwrite);
        (change.deleted, change.unchanged) = (plan.delete, plan.unchanged);
        change.skipped = plan.leased;
    });
    Some(BulkChange {
        plan: Some(plan),
        ..permit.finish(&Ok(()))?
    })
}

/// Returns the revision of the store to compare with: that of the preview, or else the cluster's latest.
async fn comparison_revision(console: &ConsoleState, seen: Option<i64>) -> Result<i64, ApiError> {
    console
        .member
        .read_barrier()
        .await
        .map_err(StoreError::from)?;
    let current = console.member.store().index().current();

    match seen {
        None => Ok(current),
        // With a future revision, no key would ever count as modified since the preview.
        Some(seen) if seen > current => Err(StoreError::FutureRevision.into()),
        Some(seen) => positive_revision("expected_revision", seen),
    }
}

/// Validates a request, and starts its comparison at `revision`.
fn open(
    console: &Arc<ConsoleState>,
    caller: &ConsoleCaller,
    request: &PlanRequest,
    revision: i64,
) -> Result<Comparison<'static>, ApiError> {
    let reader = reader(console, caller);
    let readable_scope = |name, key: &ByteString| {
        let (key, is_prefix) = (decode_bytes(name, key)?, request.is_prefix);
        let key = if is_prefix { key } else { not_empty(key)? };
        let scope = Scope { key, is_prefix };
        reader.check_read(&scope)?;
        Ok::<_, ApiError>(scope)
    };
    let scope = readable_scope("key", &request.key)?;

    let source = match &request.source {
        KeySource::Revision(past) if *past > revision => {
            return Err(StoreError::FutureRevision.into());
        }
        KeySource::Revision(past) => {
            let past = StoredKeys::new(scope.clone(), positive_revision("revision", *past)?);
            Source::History(past)
        }
        KeySource::Backup(_) if !caller.is_root() => {
            let message = "reading the backups requires the root role";
            return Err(ApiError::new(ErrorCode::Forbidden, message));
        }
        KeySource::Backup(view) => {
            let view = console.backup_views.get(view, caller.user())?;
            Source::Backup(BackupKeys::new(view, scope.clone())?)
        }
        KeySource::Copy(from) | KeySource::Rename(from) => {
            let from = readable_scope("source", from)?;
            check_copy(&from, &scope, request.prune)?;
            Source::Copy {
                from: StoredKeys::new(from, revision),
                is_rename: matches!(request.source, KeySource::Rename(_)),
            }
        }
    };

    Ok(Comparison {
        prunable: prunable(&scope, request.prune, revision)?,
        reader,
        source,
        scope,
        revision,
        mask: key_mask(&console.member),
        overwrite: request.overwrite,
        is_source_read: false,
    })
}

fn reader(console: &Arc<ConsoleState>, caller: &ConsoleCaller) -> Reader {
    Reader {
        console: Arc::clone(console),
        auth_info: caller.auth_info(),
    }
}

/// Returns the current keys if those that the source lacks are to be deleted.
fn prunable(scope: &Scope, prune: bool, revision: i64) -> Result<Option<StoredKeys>, ApiError> {
    if prune && scope.key.is_empty() {
        return Err(ApiError::unprocessable(
            "deleting keys requires a prefix that is not empty",
        ));
    }
    Ok(prune.then(|| StoredKeys::new(scope.clone(), revision)))
}

fn check_copy(from: &Scope, to: &Scope, prune: bool) -> Result<(), ApiError> {
    let is_nested = from.key.starts_with(&to.key) || to.key.starts_with(&from.key);
    let problem = if prune {
        "a copy or a rename cannot prune its destination"
    } else if from.key == to.key {
        "the new name is the same as the old one"
    } else if from.is_prefix && is_nested {
        // A key could be both read and written, so that repeating an interrupted rename would move it twice.
        "one prefix contains the other; use a temporary prefix outside of both"
    } else {
        return Ok(());
    };
    Err(ApiError::unprocessable(problem))
}
