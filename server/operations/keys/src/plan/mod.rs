//! Rollback, restore, import, copy and rename. They are one operation with different sources:
//!
//! ```text
//! source -> compare -> preview, or write
//! ```
//!
//! A preview compares the source with one revision of the store. Applying it repeats that comparison at the same
//! revision, and makes each write conditional on the modification revision that the key had then. It therefore does what
//! the preview showed or less, and the member keeps nothing in between. A client uploads a file twice.

mod checks;
mod compare;
mod file;
mod lost_folders;
mod namespace;
mod preview;
mod source;
mod staged;
mod upload;
mod write;

use std::time::Duration;

use kvorum_admin_api::plan::{
    ApplyPlanRequest, KeyPlan, KeySource, PastState, PlanAction, PlanRequest,
};
use kvorum_admin_api::{BulkChange, BulkChangeKind, ByteString};
use kvorum_core::auth::KeyAccess;
use kvorum_member::{AdminError, Admission, Error, request_memory};
use kvorum_types::Timestamp;

use crate::bulk::{BulkPermit, Requester};
use crate::inspect::changes::EntryRevisions;
use crate::store::KeyStore;
use crate::store::input::{decode_bytes, not_empty, positive_revision};
use crate::store::past::BackupPoint;
use crate::text::quote;
use crate::values::masking::key_mask;
use compare::{Comparison, Options};
use file::KeyFile;
use source::{NamespaceKeys, Reader, Scope, Source, StoredKeys};
use write::Writer;

pub use upload::Upload;

/// Time for which [`apply`] waits for the result, so that a client need not poll for a small plan.
const RESULT_WAIT: Duration = Duration::from_secs(1);

/// Parameters of [`import`].
#[derive(Debug)]
pub struct ImportRequest {
    /// Prefix that all keys of the file must have.
    pub prefix: Vec<u8>,
    /// Revision of an earlier comparison. Without it, the file is only compared.
    pub expected_revision: Option<i64>,
    /// True to also delete the keys that the file lacks.
    pub prune: bool,
    /// True to never delete the keys that [`kvorum_key_files::is_hidden`] selects below the prefix.
    pub keep_hidden: bool,
    /// True if no one has confirmed the preview, so that changes since `expected_revision` are no conflicts.
    pub is_unattended: bool,
    /// Keys and folders to leave out, as in [`PlanRequest::except`].
    pub except: Vec<Vec<u8>>,
    /// Keys that the user has deselected in the preview.
    pub deselected: Vec<Vec<u8>>,
}

/// Returns what a request would change.
///
/// # Errors
/// Returns an error if the request is in doubt, or its writes would not fit.
pub async fn preview(
    store: &KeyStore,
    requester: &Requester,
    request: &PlanRequest,
) -> Result<KeyPlan, AdminError> {
    let revision = comparison_revision(store, None).await?;
    let mut comparison = open(store, requester, request, revision).await?;
    let is_later_change = |changed| request.is_later_change(changed);

    Ok(KeyPlan {
        source: past_state(&comparison, request).await?,
        ..preview::describe(&mut comparison, is_later_change, || true).await?
    })
}

/// Starts applying a plan as a bulk operation, and returns its status. That also reports the errors of the writes.
pub async fn apply(
    store: &KeyStore,
    requester: Requester,
    request: ApplyPlanRequest,
) -> Result<BulkChange, AdminError> {
    let revision = comparison_revision(store, Some(request.expected_revision)).await?;
    let mut comparison = open(store, &requester, &request.plan, revision).await?;
    let writer = Writer {
        excluded: decode_all("exclude", &request.exclude)?,
    };

    let past = past_state(&comparison, &request.plan).await?;
    let is_from_backups = past.as_ref().is_some_and(|past| past.timeline.is_some());
    let kind = match request.plan.source {
        _ if is_from_backups => BulkChangeKind::RestoreBackup,
        KeySource::Revision(_) | KeySource::Backup(_) | KeySource::Namespace(_) => {
            BulkChangeKind::Restore
        }
        KeySource::Copy(_) => BulkChangeKind::Copy,
        KeySource::Rename(_) => BulkChangeKind::Rename,
    };
    let source_revision = past.map_or(revision, |past| past.revision);

    let Scope { key, is_prefix } = &comparison.scope;
    let origin = comparison.source.copied().map_or_else(
        || format!("revision {source_revision}"),
        |from| quote(&from.key),
    );
    let selection = if *is_prefix { "prefix" } else { "key" };
    let detail = format!("{selection} {} from {origin}: started", quote(key));

    let permit = BulkPermit::acquire(store, requester, kind, key, source_revision, 0).await?;
    let started = permit.status();
    let operation = Admission::current().scope(async move {
        permit.record_start(detail).await;
        let result = writer.check_and_write(&mut comparison, &permit).await;
        permit.finish_and_record(&result).await
    });
    let task = tokio::spawn(request_memory::inherit(Box::pin(operation)));

    match tokio::time::timeout(RESULT_WAIT, task).await {
        Ok(ended) => ended.map_err(|error| AdminError::unavailable(error.to_string())),
        Err(_) => Ok(started),
    }
}

/// Compares a file with the store or, given the revision of that comparison, imports it. Returns the final status, which
/// also reports the errors in the file. The caller must not cancel it, or its end is not audited.
pub async fn import(
    store: &KeyStore,
    requester: Requester,
    request: ImportRequest,
    mut upload: Upload,
) -> Result<BulkChange, AdminError> {
    let change = receive(store, requester, request, &mut upload).await;
    upload.discard_rest().await;
    change
}

async fn receive(
    store: &KeyStore,
    requester: Requester,
    request: ImportRequest,
    upload: &mut Upload,
) -> Result<BulkChange, AdminError> {
    let ImportRequest { prefix, prune, .. } = request;
    let (kind, access) = match request.expected_revision {
        None => (BulkChangeKind::Compare, KeyAccess::Read),
        Some(_) => (BulkChangeKind::Import, KeyAccess::Write),
    };

    let reader = reader(store, &requester);
    let scope = Scope {
        key: prefix.clone(),
        is_prefix: true,
    };
    comparison_revision(store, request.expected_revision).await?;
    store.check_any_access(&reader.auth_info, access, &scope.interval())?;

    let size = upload.size.unwrap_or(0);
    let permit = BulkPermit::acquire(store, requester, kind, &prefix, 0, size).await?;
    // Read after the wait, so that a preview includes the operations before it.
    let confirmed = request.expected_revision.filter(|_| !request.is_unattended);
    let revision = comparison_revision(store, confirmed).await?;
    permit.update(|change| change.revision = revision);

    let file = Box::new(KeyFile::new(&store.member, upload, &permit, prefix, prune));
    let options = Options {
        overwrite: true,
        prune,
        keep_hidden: request.keep_hidden,
        except: request.except,
    };
    let mut comparison = Comparison::new(reader, Source::File(file), scope, revision, options)?;

    if kind == BulkChangeKind::Compare {
        let plan = preview::describe(&mut comparison, |_| false, || !permit.is_stopping()).await;
        return Ok(finish_comparison(&permit, plan));
    }

    permit.record_start("started".to_owned()).await;
    let writer = Writer {
        excluded: request.deselected.into_iter().collect(),
    };
    let result = writer.write(&mut comparison, &permit).await;
    Ok(permit.finish_and_record(&result).await)
}

/// Publishes the result of comparing a file, and returns it with the plan.
fn finish_comparison(permit: &BulkPermit, plan: Result<KeyPlan, AdminError>) -> BulkChange {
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
    BulkChange {
        plan: Some(plan),
        ..permit.finish(&Ok(()))
    }
}

/// Returns the revision of the store to compare with: that of the preview, or else the cluster's latest.
async fn comparison_revision(store: &KeyStore, seen: Option<i64>) -> Result<i64, AdminError> {
    store.member.read_barrier().await?;

    let current = store.member.store().look_up(|index| index.current());
    match seen {
        None => Ok(current),
        // With a future revision, no key would ever count as modified since the preview.
        Some(seen) if seen > current => Err(Error::FutureRevision.into()),
        Some(seen) => positive_revision("expected_revision", seen),
    }
}

/// Validates a request, and starts its comparison at `revision`.
async fn open(
    store: &KeyStore,
    requester: &Requester,
    request: &PlanRequest,
    revision: i64,
) -> Result<Comparison<'static>, AdminError> {
    let reader = reader(store, requester);
    let readable_scope = |name, key: &ByteString| {
        let (key, is_prefix) = (decode_bytes(name, key)?, request.is_prefix);
        let key = if is_prefix { key } else { not_empty(key)? };
        let scope = Scope { key, is_prefix };
        reader.check_read(&scope)?;
        Ok::<_, AdminError>(scope)
    };
    let scope = readable_scope("key", &request.key)?;

    let source = match (&request.source, request.undo_until) {
        (KeySource::Revision(past), last) if last.max(Some(*past)) > Some(revision) => {
            return Err(Error::FutureRevision.into());
        }
        (KeySource::Revision(past), None) => {
            let past = positive_revision("revision", *past)?;
            let store = store.at(&scope.key, scope.is_prefix, past).await?;
            Source::History(StoredKeys::new(scope.clone(), past), reader.of(store))
        }
        (KeySource::Revision(past), Some(last)) if request.is_prefix && !request.prune => {
            let revisions = EntryRevisions {
                first: past + 1,
                last,
                only: request.undo_only.clone(),
            };
            entry_source(&reader, &scope, revisions).await?
        }
        (_, Some(_)) => {
            let message =
                "rolling back an entry requires a prefix and a revision, and cannot prune";
            return Err(AdminError::unprocessable(message));
        }
        (KeySource::Backup(view), None) => {
            let point = BackupPoint::from_view(view)?;
            let store = store.in_backup(&point, &scope.key, scope.is_prefix).await?;
            let keys = StoredKeys::new(scope.clone(), point.revision);
            Source::History(keys, reader.of(store))
        }
        (KeySource::Namespace(_), None) if request.overwrite || request.prune => {
            let message = "bringing back a namespace neither overwrites nor deletes keys";
            return Err(AdminError::unprocessable(message));
        }
        (KeySource::Namespace(namespace), None) => {
            let missing = namespace::find_missing(&reader, &scope, namespace, revision).await?;
            Source::Namespace(missing)
        }
        (KeySource::Copy(from) | KeySource::Rename(from), None) => {
            let from = readable_scope("source", from)?;
            check_copy(&from, &scope, request.prune)?;
            Source::Copy {
                from: StoredKeys::new(from, revision),
                is_rename: matches!(request.source, KeySource::Rename(_)),
            }
        }
    };

    let options = Options {
        overwrite: request.overwrite,
        prune: request.prune,
        keep_hidden: false,
        except: decode_all("except", &request.except)?,
    };
    Comparison::new(reader, source, scope, revision, options)
}

/// Returns the source that undoes one user's changes in these revisions.
async fn entry_source(
    reader: &Reader,
    scope: &Scope,
    revisions: EntryRevisions,
) -> Result<Source<'static>, AdminError> {
    let EntryRevisions { first, last, .. } = revisions;
    let store = reader.store.during(&scope.key, first, last).await?;
    let mask = key_mask(&store.member);
    let mut found = store
        .entry(reader.auth_info.clone(), scope.key.clone(), mask, revisions)
        .await?;

    if let Some(reason) = found.detail.undo_obstacle() {
        return Err(AdminError::unprocessable(reason));
    }
    // A key that the entry created and deleted again needs no undoing, and may be someone else's by now.
    found.keys.retain(|(_, span)| span.existed || span.exists);
    found.keys.sort_by_key(|(_, span)| !span.existed);
    Ok(Source::Entry(found.keys.into_iter(), reader.of(store)))
}

/// Returns the earlier state that a plan restores, if it is a rollback.
async fn past_state(
    comparison: &Comparison<'_>,
    request: &PlanRequest,
) -> Result<Option<PastState>, AdminError> {
    let (revision, store) = match (&comparison.source, &request.source) {
        (Source::History(keys, past), _) => (keys.revision, &past.store),
        (Source::Entry(_, past), KeySource::Revision(revision)) => (*revision, &past.store),
        (Source::Namespace(NamespaceKeys { past, revision, .. }), _) => (*revision, &past.store),
        _ => return Ok(None),
    };

    let time = store.revision_time(revision).await?;
    Ok(Some(PastState {
        revision,
        unix_ms: time.map(Timestamp::unsigned_ms),
        timeline: store.timeline(),
    }))
}

fn reader(store: &KeyStore, requester: &Requester) -> Reader {
    Reader {
        store: store.clone(),
        auth_info: requester.actor.auth_info.clone(),
    }
}

fn decode_all<T: FromIterator<Vec<u8>>>(field: &str, keys: &[ByteString]) -> Result<T, AdminError> {
    keys.iter().map(|key| decode_bytes(field, key)).collect()
}

fn check_copy(from: &Scope, to: &Scope, prune: bool) -> Result<(), AdminError> {
    let is_nested = from.key.starts_with(&to.key) || to.key.starts_with(&from.key);
    let problem = if prune {
        "a copy or a rename cannot prune its destination"
    } else if from.key == to.key {
        "the new name is the same as the old one"
    } else if from.is_prefix && is_nested {
        // A key could be both read and written, so that repeating an interrupted rename would move it twice.
        "one prefix contains the other; use a temporary prefix outside of both"
    } else if from.is_prefix && from.key.ends_with(b"/") && !to.key.ends_with(b"/") {
        "the keys would lose the slash after their folder; end the new prefix with a slash"
    } else {
        return Ok(());
    };
    Err(AdminError::unprocessable(problem))
}
