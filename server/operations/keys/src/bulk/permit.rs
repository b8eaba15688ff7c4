//! A user's one running bulk operation: its status, and its audit events.

use std::sync::Arc;

use kvorum_admin_api::changes::RevisionRange;
use kvorum_admin_api::{
    BulkChange, BulkChangeKind, BulkChangeState, ByteString, ErrorCode, format,
};
use kvorum_member::{Actor, AdminError};
use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::{AuditEvent, PrefixChange};
use kvorum_types::Timestamp;
use parking_lot::Mutex;

use super::step::Step;
use crate::store::KeyStore;
use crate::store::bulk_status::{LinePermit, Operation, listed_bytes};
use crate::text::{quote, shortened};

/// Longest prefix that is recorded for undo, in bytes. Limited because every member keeps the audit log in memory.
const RECORDED_PREFIX_BYTES: usize = 1024;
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
    pub(super) store: KeyStore,
    pub(super) requester: Requester,
    operation: Arc<Mutex<Operation>>,
    _line_permit: Option<LinePermit>,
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
        let (operation, line_permit) = store
            .bulk
            .start(Operation {
                change,
                author: requester.actor.name.clone(),
                is_stopping: false,
                changed: Vec::new(),
            })
            .await?;

        Ok(Self {
            store: store.clone(),
            requester,
            operation,
            _line_permit: line_permit,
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
    pub(super) fn skip_conflict(&self, key: &[u8]) {
        self.skip(key);
        self.update(|change| report(&mut change.conflicts, key));
    }

    /// Counts an applied step.
    pub(super) fn count(&self, step: &Step) {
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
    pub(super) fn record_revision(&self, revision: i64) {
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

pub(super) const fn audit_operation(kind: BulkChangeKind) -> AuditOperation {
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
