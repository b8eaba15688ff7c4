//! Bulk operations: deleting a prefix, and the `BulkPermit` and `Batch` with which a plan is applied.
//!
//! A member runs one bulk operation per user, in transactions of the size that any client may send. The operation
//! continues if the client disconnects, until it finishes, is stopped, or the user's session ends. Its start and end are
//! recorded in the audit log.

use std::sync::Arc;

use kvorum_admin_api::changes::RevisionRange;
use kvorum_admin_api::plan::TxnSize;
use kvorum_admin_api::{
    BulkChange, BulkChangeKind, BulkChangeRequest, BulkChangeState, ByteString, ErrorCode, format,
};
use kvorum_core::mvcc::prefix_listing::PrefixListingRequest;
use kvorum_member::{Actor, AdminError, Admission, Error, request_memory};
use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::{AuditEvent, PrefixChange};
use kvorum_types::Timestamp;
use parking_lot::Mutex;

use crate::store::bulk_status::{Operation, listed_bytes};
use crate::store::input::decode_bytes;
use crate::store::{KeyChange, KeyStore, ListedKey, listed_keys};
use crate::text::{quote, shortened};

/// Longest prefix that is recorded for undo, in bytes. Limited because every member keeps the audit log in memory.
const RECORDED_PREFIX_BYTES: usize = 1024;
/// Number of keys per listing page.
const PAGE_KEYS: usize = 1000;
/// Maximum number of keys listed in an operation's status.
const REPORTED_KEYS: usize = 100;
/// Total length of the listed keys from which no more are added, in bytes.
const REPORTED_BYTES: usize = 64 * 1024;
/// Maximum number of imported keys listed in the audit event, which must stay short.
const RECORDED_KEYS: usize = 5;

/// User on whose behalf a bulk operation runs.
pub struct Requester {
    /// Author of the changes.
    pub actor: Actor,
    /// Whether the user has the root role.
    pub is_root: bool,
    /// Returns `false` once the user's session has ended.
    pub is_signed_in: Box<dyn Fn() -> bool + Send + Sync>,
}

/// Permit for a user's one bulk operation. Dropping it marks a running operation as stopped.
pub(crate) struct BulkPermit {
    store: KeyStore,
    requester: Requester,
    operation: Arc<Mutex<Operation>>,
}

impl BulkPermit {
    /// Starts an operation with `total` units of work.
    ///
    /// # Errors
    /// Returns a conflict if other operations keep it waiting for too long.
    pub(crate) async fn acquire(
        store: &KeyStore,
        requester: Requester,
        kind: BulkChangeKind,
        prefix: &[u8],
        revision: i64,
        total: u64,
    ) -> Result<Self, AdminError> {
        let change = BulkChange {
            number: 1,
            started_unix_ms: Timestamp::now().unsigned_ms(),
            kind,
            prefix: ByteString::new(prefix),
            revision,
            state: BulkChangeState::Running,
            error: String::new(),
            done: 0,
            total,
            created: 0,
            replaced: 0,
            deleted: 0,
            unchanged: 0,
            skipped: 0,
            keys: Vec::new(),
            conflicts: Vec::new(),
            written_revisions: Vec::new(),
            plan: None,
        };
        let operation = store
            .bulk
            .start(Operation {
                change,
                author: requester.actor.name.clone(),
                is_stopping: false,
                has_written: false,
                changed: Vec::new(),
            })
            .await?;

        Ok(Self {
            store: store.clone(),
            requester,
            operation,
        })
    }

    /// Returns the user who started the operation.
    pub(crate) const fn actor(&self) -> &Actor {
        &self.requester.actor
    }

    /// Returns the operation's status.
    #[must_use]
    pub(crate) fn status(&self) -> BulkChange {
        self.operation.lock().change.clone()
    }

    /// Updates the operation's status.
    pub(crate) fn update(&self, update: impl FnOnce(&mut BulkChange)) {
        update(&mut self.operation.lock().change);
    }

    /// Lists a key in the operation's status, up to `REPORTED_KEYS`.
    pub(crate) fn report_key(&self, key: &[u8]) {
        self.update(|change| report(&mut change.keys, key));
    }

    /// Counts and reports a skipped key.
    pub(crate) fn skip(&self, key: &[u8]) {
        self.update(|change| change.skipped += 1);
        self.report_key(key);
    }

    /// Skips a key that has changed since it was read.
    fn skip_conflict(&self, key: &[u8]) {
        self.skip(key);
        self.update(|change| report(&mut change.conflicts, key));
    }

    /// Counts an applied step.
    fn count(&self, step: &Step) {
        let applied = &step.change;
        self.update(|change| match (&applied.value, applied.expected_revision) {
            (None, _) => change.deleted += 1,
            (Some(_), 0) => change.created += 1,
            (Some(_), _) => change.replaced += 1,
        });
        let mut latest = self.operation.lock();
        if latest.changed.len() < RECORDED_KEYS {
            latest.changed.push(quote(&applied.key));
        }
    }

    /// Records the revision of a transaction, so that exactly this operation can be undone.
    fn record_revision(&self, revision: i64) {
        self.update(|change| match change.written_revisions.last_mut() {
            Some(range) if range.last + 1 == revision => range.last = revision,
            _ => change.written_revisions.push(RevisionRange {
                first: revision,
                last: revision,
            }),
        });
    }

    /// Returns `true` if a stop was requested.
    pub(crate) fn is_stopping(&self) -> bool {
        self.operation.lock().is_stopping
    }

    /// Returns `false` if a stop was requested.
    ///
    /// # Errors
    /// Returns an error if the user's session has ended.
    pub(crate) fn should_continue(&self) -> Result<bool, AdminError> {
        if self.is_stopping() {
            return Ok(false);
        }
        if !(self.requester.is_signed_in)() {
            return Err(AdminError::session_ended());
        }
        Ok(true)
    }

    /// Returns the operation's final status for `result`.
    fn final_status(&self, result: &Result<(), AdminError>) -> BulkChange {
        let latest = self.operation.lock();
        let state = match result {
            Ok(()) if latest.is_stopping => BulkChangeState::Stopped,
            Ok(()) => BulkChangeState::Done,
            Err(_) => BulkChangeState::Failed,
        };

        let error = result.as_ref().err().map(ToString::to_string);
        BulkChange {
            state,
            error: error.unwrap_or_default(),
            ..latest.change.clone()
        }
    }

    /// Publishes and returns the final status.
    pub(crate) fn finish(&self, result: &Result<(), AdminError>) -> BulkChange {
        let status = self.final_status(result);
        self.update(|change| change.clone_from(&status));
        status
    }

    /// Like [`Self::finish`], but also records the result in the audit log.
    pub(crate) async fn finish_and_record(&self, result: &Result<(), AdminError>) -> BulkChange {
        let changed = self.operation.lock().changed.join(", ");
        let change = self.final_status(result);

        let all = [
            (change.created, "created"),
            (change.replaced, "replaced"),
            (change.deleted, "deleted"),
            (change.skipped, "skipped"),
        ];
        let counts: Vec<String> = all
            .iter()
            .filter(|(keys, _)| *keys > 0)
            .map(|(keys, operation)| format!("{} {operation}", format::count(*keys)))
            .collect();

        let end = match change.state {
            BulkChangeState::Stopped => "stopped",
            _ => "ended",
        };

        // A transaction that has timed out is not counted, but may still commit.
        let counts = match (result, counts.is_empty()) {
            (Ok(()), true) => "no changes".to_owned(),
            (Ok(()), false) => counts.join(", "),
            (Err(_), true) => "no confirmed changes".to_owned(),
            (Err(_), false) => format!("at least {}", counts.join(", ")),
        };

        // An import has no prefix that identifies the affected keys.
        let detail = match change.kind {
            BulkChangeKind::Import if changed.is_empty() => format!("{end}: {counts}"),
            BulkChangeKind::Import => format!("{end}: {counts}; first keys: {changed}"),
            _ => format!("{end}: {counts}; {}", quote(&change.prefix.bytes())),
        };

        // Audit before publishing: a client that sees the final status must also find the event, from which undo is
        // offered.
        self.record_change(&change, detail, result).await;
        self.update(|status| status.clone_from(&change));
        change
    }

    /// Records the start of the operation in the audit log.
    pub(crate) async fn record_start(&self, detail: String) {
        self.record_change(&self.status(), detail, &Ok(())).await;
    }

    async fn record_change(
        &self,
        change: &BulkChange,
        detail: String,
        result: &Result<(), AdminError>,
    ) {
        let event = AuditEvent {
            operation: audit_operation(change.kind).into(),
            detail,
            prefix_change: prefix_change(change, result),
            ..AuditEvent::default()
        };
        self.requester
            .actor
            .record(&self.store.member, event, result)
            .await;
    }
}

/// Adds a key to a list in an operation's status, unless that is full. A key that is longer than a whole list is cut off.
fn report(listed: &mut Vec<ByteString>, key: &[u8]) {
    if listed.len() < REPORTED_KEYS && listed_bytes(listed) < REPORTED_BYTES {
        let is_whole = key.len() <= REPORTED_BYTES;
        listed.push(if is_whole {
            ByteString::new(key)
        } else {
            shortened(key)
        });
    }
}

impl Drop for BulkPermit {
    fn drop(&mut self) {
        self.update(|change| {
            if change.state == BulkChangeState::Running {
                change.state = BulkChangeState::Stopped;
            }
        });
    }
}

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

const fn audit_operation(kind: BulkChangeKind) -> AuditOperation {
    match kind {
        BulkChangeKind::Delete => AuditOperation::PrefixDeleted,
        BulkChangeKind::Restore => AuditOperation::PrefixRestored,
        BulkChangeKind::RestoreBackup => AuditOperation::KeysRestoredFromBackup,
        BulkChangeKind::Copy => AuditOperation::KeysCopied,
        BulkChangeKind::Rename => AuditOperation::KeysRenamed,
        BulkChangeKind::Compare => AuditOperation::FileCompared,
        BulkChangeKind::Import => AuditOperation::FileImported,
    }
}

/// Deletes the keys under `prefix` that were not modified after revision `seen`.
async fn delete_keys(
    store: &KeyStore,
    permit: &BulkPermit,
    prefix: &[u8],
    seen: i64,
) -> Result<(), AdminError> {
    let mut batch = Batch::skipping_conflicts(permit);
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
            batch.add(change.into()).await?;
        }
        permit.update(|change| change.done += listed);
    }

    batch.apply().await
}

/// Change of one key, which is never split between transactions.
#[derive(Clone, Debug)]
pub(crate) struct Step {
    pub(crate) change: KeyChange,
    /// For a rename, the deletion of the old key.
    pub(crate) removal: Option<KeyChange>,
}

impl Step {
    /// Returns the puts and deletes.
    pub(crate) fn changes(&self) -> impl Iterator<Item = &KeyChange> {
        std::iter::once(&self.change).chain(&self.removal)
    }

    /// Returns its share of a transaction.
    #[must_use]
    pub(crate) fn size(&self) -> TxnSize {
        self.changes().map(KeyChange::size).sum()
    }
}

impl From<KeyChange> for Step {
    fn from(change: KeyChange) -> Self {
        Self {
            change,
            removal: None,
        }
    }
}

/// Writes steps in as few transactions as possible. No key is written that was modified since it was read.
pub(crate) struct Batch<'a> {
    permit: &'a BulkPermit,
    steps: Vec<Step>,
    size: TxnSize,
    /// True while one modified key would reject all steps.
    is_atomic: bool,
    /// Number of steps whose keys were modified.
    conflicts: u64,
}

impl<'a> Batch<'a> {
    /// Writes all steps or none if they fit into one transaction. Otherwise, skips those whose keys were modified.
    #[must_use]
    pub(crate) fn new(permit: &'a BulkPermit) -> Self {
        Self {
            permit,
            steps: Vec::new(),
            size: TxnSize::default(),
            is_atomic: true,
            conflicts: 0,
        }
    }

    fn skipping_conflicts(permit: &'a BulkPermit) -> Self {
        Self {
            is_atomic: false,
            ..Self::new(permit)
        }
    }

    /// Adds a step, after applying the earlier ones if it does not fit into their transaction.
    ///
    /// # Errors
    /// Returns an error if the store is unavailable, a write is rejected, or the user's session has ended.
    pub(crate) async fn add(&mut self, step: Step) -> Result<(), AdminError> {
        let limit = self.permit.store.txn_limit();
        if !self.steps.is_empty() && !(self.size + step.size()).fits(limit) {
            self.is_atomic = false;
            self.apply().await?;
        }

        self.size = self.size + step.size();
        self.steps.push(step);
        Ok(())
    }

    /// Applies the remaining steps, unless a stop was requested.
    ///
    /// # Errors
    /// Returns the errors of [`Self::add`], and one if any key was modified.
    pub(crate) async fn finish(mut self) -> Result<(), AdminError> {
        self.apply().await?;

        let Some(first) = self.permit.status().conflicts.into_iter().next() else {
            return Ok(());
        };
        let keys = match self.conflicts - 1 {
            0 => quote(&first.bytes()),
            more => format!("{} and {more} more", quote(&first.bytes())),
        };
        let outcome = if self.is_atomic {
            "nothing was written"
        } else {
            "only the other keys were written"
        };
        Err(AdminError::unprocessable(format!(
            "{keys} changed after the preview, so {outcome}"
        )))
    }

    async fn apply(&mut self) -> Result<(), AdminError> {
        let steps = std::mem::take(&mut self.steps);
        self.size = TxnSize::default();
        if steps.is_empty() || !self.permit.should_continue()? || self.write(&steps).await? {
            return Ok(());
        }

        for step in &steps {
            let is_conflict = if self.is_atomic {
                self.modified(step).is_some()
            } else {
                !self.write(std::slice::from_ref(step)).await?
            };
            if is_conflict {
                self.conflicts += 1;
                self.permit
                    .skip_conflict(&self.modified(step).unwrap_or(&step.change).key);
            }
        }

        // The key that rejected the transaction was created, and has been deleted again.
        if self.is_atomic && self.conflicts == 0 {
            return Err(AdminError::key_modified());
        }
        Ok(())
    }

    /// Submits one transaction. Returns `false` if one of its keys was modified.
    async fn write(&self, steps: &[Step]) -> Result<bool, AdminError> {
        let BulkPermit {
            store, requester, ..
        } = self.permit;
        // The transaction is a copy of the steps, and its entry in the log is another.
        let size: TxnSize = steps.iter().map(Step::size).sum();
        request_memory::reserve_ahead(2 * size.bytes as usize).await?;

        self.permit.operation.lock().has_written = true;
        let txn = request_memory::unmeasured(async {
            let changes = steps.iter().flat_map(Step::changes).cloned().collect();
            store.change(&requester.actor, changes).await
        });

        match txn.await {
            Ok(revision) => {
                self.permit.record_revision(revision);
                steps.iter().for_each(|step| self.permit.count(step));
                Ok(true)
            }
            Err(error) if error.code == ErrorCode::Conflict => Ok(false),
            Err(error) => Err(with_uncertainty(error, steps.len())),
        }
    }

    fn modified<'s>(&self, step: &'s Step) -> Option<&'s KeyChange> {
        let store = self.permit.store.member.store();
        step.changes().find(|change| {
            let latest = store.look_up(|index| index.latest(&change.key));
            latest.map_or(0, |latest| latest.revision.main) != change.expected_revision
        })
    }
}

/// Adds to an indeterminate error, such as a timeout, how many changes may still have been applied.
fn with_uncertainty(error: AdminError, changes: usize) -> AdminError {
    if error.code != ErrorCode::Unavailable {
        return error;
    }
    let keys = format::plural(changes as u64, "more key", "more keys");
    AdminError::unavailable(format!("{error}; up to {keys} may have changed"))
}

/// Returns the audit record that marks a deletion as undoable or as undone, if the operation needs one.
fn prefix_change(change: &BulkChange, result: &Result<(), AdminError>) -> Option<PrefixChange> {
    let is_restored = match (change.kind, change.state) {
        (BulkChangeKind::Delete, BulkChangeState::Running) => false,
        (BulkChangeKind::Restore | BulkChangeKind::RestoreBackup, BulkChangeState::Done) => true,
        // Nothing was deleted, so withdraw the undo offer, unless the last transaction's outcome is unknown.
        (BulkChangeKind::Delete, _)
            if change.deleted == 0
                && !result
                    .as_ref()
                    .is_err_and(|error| error.code == ErrorCode::Unavailable) =>
        {
            true
        }
        _ => return None,
    };

    let prefix = change.prefix.bytes();
    (prefix.len() <= RECORDED_PREFIX_BYTES).then(|| PrefixChange {
        prefix: prefix.into(),
        revision: change.revision,
        is_restored,
    })
}
