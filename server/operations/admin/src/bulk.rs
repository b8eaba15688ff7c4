//! Bulk operations: deleting a prefix and restoring it. Imports also use `BulkPermit` and `Batch`.
//!
//! A member runs one bulk operation at a time, in small transactions so that other clients are served in between. The
//! operation continues if the client disconnects, until it finishes, is stopped, or the user's session ends. Its start
//! and end are recorded in the audit log.

use kvorum_admin_api::{
    BulkChange, BulkChangeKind, BulkChangeRequest, BulkChangeState, ByteString, ErrorCode, format,
};
use kvorum_core::auth::AuthInfo;
use kvorum_core::mvcc::prefix_listing::PrefixListingRequest;
use kvorum_member::Admission;
use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::{AuditEvent, PrefixChange};
use kvorum_types::Timestamp;

use crate::audit::{Actor, AuditRecord, run_to_completion};
use crate::context::Admin;
use crate::error::AdminError;
use crate::keys::bulk_status::LatestChange;
use crate::keys::error::StoreError;
use crate::keys::input::decode_bytes;
use crate::keys::store::{KeyChange, KeyStore, ListedKey, listed_keys};
use crate::text::quote;

/// Longest prefix that is recorded for undo, in bytes. Limited because every member keeps the audit log in memory.
const RECORDED_PREFIX_BYTES: usize = 1024;
/// Maximum number of keys per transaction.
const BATCH_KEYS: usize = 100;
/// Total value size at which a transaction is submitted, in bytes.
const BATCH_BYTES: usize = 256 * 1024;
/// Number of keys per listing page.
const PAGE_KEYS: usize = 1000;
/// Maximum number of keys listed in an operation's status.
const REPORTED_KEYS: usize = 100;
/// Maximum number of imported keys listed in the audit event, which must stay short.
const RECORDED_KEYS: usize = 5;

/// User on whose behalf a bulk operation runs.
pub struct Requester {
    /// Author of the changes.
    pub actor: Actor,
    /// Returns `false` once the user's session has ended.
    pub is_signed_in: Box<dyn Fn() -> bool + Send + Sync>,
}

/// Exclusive permit for a bulk operation. Dropping it marks a running operation as stopped.
pub struct BulkPermit {
    admin: Admin,
    requester: Requester,
    kind: BulkChangeKind,
    number: i64,
}

impl BulkPermit {
    /// Starts an operation with `total` units of work.
    ///
    /// # Errors
    /// Returns a conflict if another operation is in progress.
    pub fn acquire(
        admin: &Admin,
        requester: Requester,
        kind: BulkChangeKind,
        prefix: &[u8],
        revision: i64,
        total: u64,
    ) -> Result<Self, AdminError> {
        let mut latest = admin.bulk.latest();
        let previous = latest.change.as_ref();
        if previous.is_some_and(|previous| previous.state == BulkChangeState::Running) {
            return Err(AdminError::new(
                ErrorCode::Conflict,
                "another bulk operation is in progress; wait for it to finish, or stop it",
            ));
        }

        let number = previous.map_or(1, |previous| previous.number + 1);
        let change = BulkChange {
            number,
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
        };
        *latest = LatestChange {
            change: Some(change),
            author: requester.actor.name.clone(),
            ..LatestChange::default()
        };
        drop(latest);

        Ok(Self {
            admin: admin.clone(),
            requester,
            kind,
            number,
        })
    }

    /// Returns the identity of the user who started the operation.
    pub fn author(&self) -> AuthInfo {
        self.requester.actor.auth_info.clone()
    }

    /// Returns the operation's status.
    #[must_use]
    pub fn status(&self) -> Option<BulkChange> {
        self.admin.bulk.latest().change.clone()
    }

    /// Updates the operation's status.
    pub fn update(&self, update: impl FnOnce(&mut BulkChange)) {
        let mut latest = self.admin.bulk.latest();
        // Once this operation has finished, the slot may hold a later one.
        let change = latest.change.as_mut();
        if let Some(change) = change.filter(|change| change.number == self.number) {
            update(change);
        }
    }

    /// Lists a key in the operation's status, up to `REPORTED_KEYS`.
    pub fn report_key(&self, key: &[u8]) {
        self.update(|change| {
            if change.keys.len() < REPORTED_KEYS {
                change.keys.push(ByteString::new(key));
            }
        });
    }

    /// Counts and reports a skipped key.
    pub fn skip(&self, key: &[u8]) {
        self.update(|change| change.skipped += 1);
        self.report_key(key);
    }

    /// Counts an applied change.
    fn count(&self, applied: &KeyChange) {
        self.update(|change| match (&applied.value, applied.expected_revision) {
            (None, _) => change.deleted += 1,
            (Some(_), 0) => change.created += 1,
            (Some(_), _) => change.replaced += 1,
        });
        let mut latest = self.admin.bulk.latest();
        if latest.changed.len() < RECORDED_KEYS {
            latest.changed.push(quote(&applied.key));
        }
    }

    /// Returns `true` if a stop was requested.
    pub fn is_stopping(&self) -> bool {
        self.admin.bulk.latest().is_stopping
    }

    /// Returns `false` if a stop was requested.
    ///
    /// # Errors
    /// Returns an error if the user's session has ended.
    pub fn should_continue(&self) -> Result<bool, StoreError> {
        if self.is_stopping() {
            return Ok(false);
        }
        if !(self.requester.is_signed_in)() {
            return Err(StoreError::session_ended());
        }
        Ok(true)
    }

    /// Returns the operation's final status for `result`.
    fn final_status(&self, result: &Result<(), StoreError>) -> Option<BulkChange> {
        let latest = self.admin.bulk.latest();
        let state = match result {
            Ok(()) if latest.is_stopping => BulkChangeState::Stopped,
            Ok(()) => BulkChangeState::Done,
            Err(_) => BulkChangeState::Failed,
        };

        let error = result.as_ref().err().map(ToString::to_string);
        Some(BulkChange {
            state,
            error: error.unwrap_or_default(),
            ..latest.change.clone()?
        })
    }

    /// Publishes and returns the final status.
    pub fn finish(&self, result: &Result<(), StoreError>) -> Option<BulkChange> {
        let status = self.final_status(result)?;
        self.update(|change| change.clone_from(&status));
        Some(status)
    }

    /// Like [`Self::finish`], but also records the result in the audit log.
    pub async fn finish_and_record(&self, result: &Result<(), StoreError>) -> Option<BulkChange> {
        let changed = self.admin.bulk.latest().changed.join(", ");
        let change = self.final_status(result)?;

        let counts = [
            (change.created, "created"),
            (change.replaced, "replaced"),
            (change.deleted, "deleted"),
            (change.skipped, "skipped"),
        ];
        let counts = counts.iter().filter(|(keys, _)| *keys > 0);
        let counts: Vec<String> = counts
            .map(|(keys, operation)| format!("{} {operation}", format::count(*keys)))
            .collect();

        let end = match change.state {
            BulkChangeState::Stopped => "stopped",
            _ => "ended",
        };

        // An import has no prefix that identifies the affected keys.
        let keys = match change.kind {
            BulkChangeKind::Import => format!("first keys: {changed}"),
            _ => quote(&change.prefix.bytes()),
        };
        let detail = format!("{end}: {}; {keys}", counts.join(", "));

        // Audit before publishing: a client that sees the final status must also find the event, from which undo is
        // offered.
        self.record_change(&change, detail, result).await;
        self.update(|status| status.clone_from(&change));
        Some(change)
    }

    /// Records the start of the operation in the audit log.
    pub async fn record_start(&self, detail: String) {
        if let Some(change) = self.status() {
            self.record_change(&change, detail, &Ok(())).await;
        }
    }

    async fn record_change(
        &self,
        change: &BulkChange,
        detail: String,
        result: &Result<(), StoreError>,
    ) {
        let event = AuditEvent {
            operation: audit_operation(self.kind).into(),
            detail,
            prefix_change: prefix_change(change, result),
            ..AuditEvent::default()
        };
        self.requester
            .actor
            .record(&self.admin.member, event, result)
            .await;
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

/// Returns the latest operation if `user` started it, or `is_root`. Others must not see its key names.
#[must_use]
pub fn latest(admin: &Admin, user: Option<&str>, is_root: bool) -> Option<BulkChange> {
    let latest = admin.bulk.latest();
    let is_visible = is_root || user == Some(&latest.author);
    latest.change.clone().filter(|_| is_visible)
}

/// Stops operation `number` if it is still running and the user may see it. Returns the latest operation.
pub async fn stop(
    admin: Admin,
    actor: Actor,
    is_root: bool,
    number: i64,
) -> Result<Option<BulkChange>, AdminError> {
    run_to_completion(async move {
        let visible = || latest(&admin, Some(&actor.name), is_root);
        if let Some(change) = visible().and_then(|_| admin.bulk.stop(number)) {
            let event = AuditRecord {
                operation: audit_operation(change.kind),
                detail: format!("stop requested; {}", quote(&change.prefix.bytes())),
            };
            actor
                .record(&admin.member, event, &Ok::<(), StoreError>(()))
                .await;
        }

        Ok(visible())
    })
    .await
}

/// Starts to delete or restore a prefix in the background, and returns the initial status.
pub async fn start(
    admin: Admin,
    requester: Requester,
    kind: BulkChangeKind,
    request: BulkChangeRequest,
) -> Result<Option<BulkChange>, AdminError> {
    let prefix = decode_bytes("prefix", &request.prefix)?;
    let revision = request.revision;
    if revision < 1 {
        return Err(AdminError::invalid(format!(
            "invalid revision {revision}: expected a revision returned by a read"
        )));
    }

    let read_revision = if kind == BulkChangeKind::Restore {
        revision
    } else {
        0
    };
    let outline = admin
        .store
        .outline(
            requester.actor.auth_info.clone(),
            &prefix,
            b"",
            read_revision,
        )
        .await?;
    if revision > outline.current {
        return Err(StoreError::FutureRevision.into());
    }

    // A deletion is undone from the revision at its start, so keys that others deleted after the user's read stay
    // deleted.
    let permit = BulkPermit::acquire(
        &admin,
        requester,
        kind,
        &prefix,
        outline.revision,
        outline.entries,
    )?;
    let detail = format!(
        "{} at revision {}: started",
        quote(&prefix),
        outline.revision
    );
    permit.record_start(detail).await;

    let state = permit.status();
    tokio::spawn(Admission::current().scope(async move {
        let store = &admin.store;
        let result = match kind {
            BulkChangeKind::Restore => restore_keys(store, &permit, &prefix, revision).await,
            _ => delete_keys(store, &permit, &prefix, revision).await,
        };
        permit.finish_and_record(&result).await
    }));
    Ok(state)
}

const fn audit_operation(kind: BulkChangeKind) -> AuditOperation {
    match kind {
        BulkChangeKind::Delete => AuditOperation::PrefixDeleted,
        BulkChangeKind::Restore => AuditOperation::PrefixRestored,
        BulkChangeKind::RestoreBackup => AuditOperation::KeysRestoredFromBackup,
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
) -> Result<(), StoreError> {
    let mut pages = KeyPages::new(prefix, 0);
    let mut batch = Batch::default();
    while let Some(keys) = pages.next(store, permit).await? {
        for ListedKey { pair: kv, .. } in keys {
            if kv.mod_revision > seen {
                permit.skip(&kv.key);
                continue;
            }

            let change = KeyChange {
                key: kv.key.into(),
                value: None,
                expected_revision: kv.mod_revision,
            };
            batch.add(store, permit, change).await?;
        }
    }

    batch.apply(store, permit).await
}

/// Recreates the keys under `prefix` as of `revision`, except those that exist or had a lease.
async fn restore_keys(
    store: &KeyStore,
    permit: &BulkPermit,
    prefix: &[u8],
    revision: i64,
) -> Result<(), StoreError> {
    let auth_info = permit.author();
    let mut pages = KeyPages::new(prefix, revision);
    let mut batch = Batch::default();
    while let Some(keys) = pages.next(store, permit).await? {
        for listed in keys {
            let kv = &listed.pair;
            if store
                .get(auth_info.clone(), kv.key.to_vec(), 0)
                .await?
                .found
                .is_some()
            {
                permit.update(|change| change.unchanged += 1);
                continue;
            }

            // Without its lease, a lock or election key would never expire.
            if kv.lease != 0 {
                permit.skip(&kv.key);
                continue;
            }

            let change = KeyChange {
                key: kv.key.to_vec(),
                value: Some(
                    store
                        .full_value(auth_info.clone(), listed, revision)
                        .await?
                        .into(),
                ),
                expected_revision: 0,
            };
            batch.add(store, permit, change).await?;
        }
    }

    batch.apply(store, permit).await
}

/// Paginated listing of the keys under a prefix.
struct KeyPages {
    /// Request for the next page; `None` after the last one.
    request: Option<PrefixListingRequest>,
    /// Number of keys in the previous page.
    listed: u64,
}

impl KeyPages {
    fn new(prefix: &[u8], revision: i64) -> Self {
        let request = PrefixListingRequest {
            prefix: prefix.to_vec(),
            limit: PAGE_KEYS,
            revision,
            ..PrefixListingRequest::default()
        };
        Self {
            request: Some(request),
            listed: 0,
        }
    }

    /// Counts the previous page as done and returns the next; `None` at the end or if a stop was requested.
    async fn next(
        &mut self,
        store: &KeyStore,
        permit: &BulkPermit,
    ) -> Result<Option<Vec<ListedKey>>, StoreError> {
        if !permit.should_continue()? {
            return Ok(None);
        }

        permit.update(|change| change.done += self.listed);
        let Some(request) = self.request.take() else {
            return Ok(None);
        };

        let page = store.list(permit.author(), request.clone()).await?;
        self.request = page
            .next
            .map(|from| PrefixListingRequest { from, ..request });
        let keys: Vec<ListedKey> = listed_keys(page.entries).collect();
        self.listed = keys.len() as u64;
        Ok(Some(keys))
    }
}

/// Changes collected for the next transaction.
#[derive(Debug, Default)]
pub struct Batch {
    changes: Vec<KeyChange>,
    value_bytes: usize,
}

impl Batch {
    /// Adds a change, and applies the batch once it is full.
    pub async fn add(
        &mut self,
        store: &KeyStore,
        permit: &BulkPermit,
        change: KeyChange,
    ) -> Result<(), StoreError> {
        self.value_bytes += change.value.as_ref().map_or(0, Vec::len);
        self.changes.push(change);
        if self.changes.len() >= BATCH_KEYS || self.value_bytes >= BATCH_BYTES {
            self.apply(store, permit).await
        } else {
            Ok(())
        }
    }

    /// Applies each change whose key is unmodified since it was read. Does nothing if a stop was requested.
    ///
    /// # Errors
    /// Returns an error if the store is unavailable, a value is too large, or the user's session has ended.
    pub async fn apply(&mut self, store: &KeyStore, permit: &BulkPermit) -> Result<(), StoreError> {
        let changes = std::mem::take(self).changes;
        if changes.is_empty() || !permit.should_continue()? {
            return Ok(());
        }

        match store.change(&permit.requester.actor, changes.clone()).await {
            Ok(_) => {
                changes.iter().for_each(|change| permit.count(change));
                return Ok(());
            }
            // A single change can fail the whole transaction, so retry them one by one.
            Err(StoreError::Conflict | StoreError::TooLarge(_)) => {}
            Err(error) => return Err(with_uncertainty(error, changes.len())),
        }

        for change in changes {
            match store
                .change(&permit.requester.actor, vec![change.clone()])
                .await
            {
                Ok(_) => permit.count(&change),
                Err(StoreError::Conflict) => permit.skip(&change.key),
                Err(StoreError::TooLarge(message)) => {
                    let key = quote(&change.key);
                    return Err(StoreError::TooLarge(format!("{key}: {message}")));
                }
                Err(error) => return Err(with_uncertainty(error, 1)),
            }
        }

        Ok(())
    }
}

/// Adds to an indeterminate error, such as a timeout, how many changes may still have been applied.
fn with_uncertainty(error: StoreError, changes: usize) -> StoreError {
    let StoreError::Unavailable(message) = error else {
        return error;
    };
    let keys = format::plural(changes as u64, "more key", "more keys");
    StoreError::Unavailable(format!("{message}; up to {keys} may have changed"))
}

/// Returns the audit record that marks a deletion as undoable or as undone, if the operation needs one.
fn prefix_change(change: &BulkChange, result: &Result<(), StoreError>) -> Option<PrefixChange> {
    let is_restored = match (change.kind, change.state) {
        (BulkChangeKind::Delete, BulkChangeState::Running) => false,
        (BulkChangeKind::Restore | BulkChangeKind::RestoreBackup, BulkChangeState::Done) => true,
        // Nothing was deleted, so withdraw the undo offer, unless the last transaction's outcome is unknown.
        (BulkChangeKind::Delete, _)
            if change.deleted == 0 && !matches!(result, Err(StoreError::Unavailable(_))) =>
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
