//! Changes of many keys: deletion of a prefix, and its restoration.
//!
//! A member makes one such change at a time, in small transactions between which all others are served. It goes on
//! when the client leaves, until it is finished or stopped, or the session of its author ends. Beginning and end are
//! recorded in the audit log.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use kvorum_console_api::{
    BulkChange, BulkChangeKind, BulkChangeRequest, BulkChangeState, ByteString, ErrorCode,
    StopBulkChangeRequest, format,
};
use kvorum_core::auth::AuthInfo;
use kvorum_member::ConnectionInfo;
use kvorum_proto::kvorumpb::AuditEvent;

use crate::audit_record::{AuditRecord, record, record_event, to_the_end};
use crate::error::ApiError;
use crate::keys::bulk_state::Newest;
use crate::keys::changes::bytes;
use crate::keys::deletions::prefix_change;
use crate::keys::export::{key_of, whole_value};
use crate::keys::json_views::readable;
use crate::login::{Caller, Posted};
use crate::state::{ConsoleState, ConsoleStateExt};
use crate::store::access::{KeyChange, KeyValue, ListRequest, StoreAccess, StoreError};
use crate::store::member::unix_ms;
use crate::web::response::json_response;

/// Keys of one transaction.
const BATCH_KEYS: usize = 100;
/// Size of the values from which on a transaction is complete, bytes.
const BATCH_BYTES: usize = 256 * 1024;
/// Keys that are listed at once.
const PAGE_KEYS: usize = 1000;
/// Keys that are named in the state of a change.
const NAMED_KEYS: usize = 100;
/// Keys of an import that are named in the audit log, whose texts are short.
const RECORDED_KEYS: usize = 5;

/// Permission to make a change of many keys. Ends the change when it is dropped.
pub(crate) struct BulkPermit {
    console: Arc<ConsoleState>,
    caller: Caller,
    peer: ConnectionInfo,
    kind: BulkChangeKind,
    number: i64,
}

impl BulkPermit {
    /// Begins a change whose progress ends at `total`.
    ///
    /// # Errors
    /// Returns an error while another one is running.
    pub(crate) fn begin(
        console: &Arc<ConsoleState>,
        (caller, peer): (Caller, ConnectionInfo),
        kind: BulkChangeKind,
        (prefix, revision): (&[u8], i64),
        total: u64,
    ) -> Result<Self, ApiError> {
        let mut newest = console.bulk.newest();
        let before = newest.change.as_ref();
        if before.is_some_and(|before| before.state == BulkChangeState::Running) {
            return Err(ApiError::new(
                ErrorCode::Conflict,
                "another change of many keys is running; wait for its end, or stop it",
            ));
        }

        let number = before.map_or(1, |before| before.number + 1);
        let change = BulkChange {
            number,
            started_unix_ms: unix_ms(),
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
        *newest = Newest {
            change: Some(change),
            author: caller.user().map(str::to_owned),
            ..Newest::default()
        };
        drop(newest);

        Ok(Self {
            console: Arc::clone(console),
            caller,
            peer,
            kind,
            number,
        })
    }

    /// Returns the user who makes the change.
    pub(crate) fn author(&self) -> AuthInfo {
        self.caller.auth_info()
    }

    /// Updates the state of the change.
    pub(crate) fn update(&self, update: impl FnOnce(&mut BulkChange)) {
        let mut newest = self.console.bulk.newest();
        // After the end of this change, the newest one may be another.
        let change = newest.change.as_mut();
        if let Some(change) = change.filter(|change| change.number == self.number) {
            update(change);
        }
    }

    /// Adds a key to those that are named, if there is room.
    pub(crate) fn name(&self, key: &[u8]) {
        self.update(|change| {
            if change.keys.len() < NAMED_KEYS {
                change.keys.push(ByteString::new(key));
            }
        });
    }

    /// Counts a key that stays as it is, and names it.
    pub(crate) fn skip(&self, key: &[u8]) {
        self.update(|change| change.skipped += 1);
        self.name(key);
    }

    /// Counts a change that was made.
    fn count(&self, made: &KeyChange) {
        self.update(|change| match (&made.value, made.seen_revision) {
            (None, _) => change.deleted += 1,
            (Some(_), 0) => change.created += 1,
            (Some(_), _) => change.replaced += 1,
        });
        let mut newest = self.console.bulk.newest();
        if newest.changed.len() < RECORDED_KEYS {
            newest.changed.push(readable(&made.key));
        }
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.console.bulk.newest().is_stopping
    }

    /// Returns `false` if the change is to stop.
    ///
    /// # Errors
    /// Returns an error if the session of the author has ended.
    pub(crate) fn may_go_on(&self) -> Result<bool, StoreError> {
        match self.console.gate.may_go_on(&self.caller, &self.peer) {
            _ if self.is_stopping() => Ok(false),
            true => Ok(true),
            false => Err(StoreError::Unavailable("the session has ended".to_owned())),
        }
    }

    /// Returns the change as it ends with this result.
    fn ended(&self, result: &Result<(), StoreError>) -> Option<BulkChange> {
        let newest = self.console.bulk.newest();
        let state = match result {
            Ok(()) if newest.is_stopping => BulkChangeState::Stopped,
            Ok(()) => BulkChangeState::Done,
            Err(_) => BulkChangeState::Failed,
        };

        let error = result.as_ref().err().map(ToString::to_string);
        Some(BulkChange {
            state,
            error: error.unwrap_or_default(),
            ..newest.change.clone()?
        })
    }

    /// Ends the change, and returns it.
    pub(crate) fn finish(&self, result: &Result<(), StoreError>) -> Option<BulkChange> {
        let ended = self.ended(result)?;
        self.update(|change| change.clone_from(&ended));
        Some(ended)
    }

    /// Ends the change, records its result, and returns it.
    ///
    /// # Errors
    /// Returns the error of `record`.
    pub(crate) async fn end(
        &self,
        result: &Result<(), StoreError>,
    ) -> Result<Option<BulkChange>, ApiError> {
        let changed = self.console.bulk.newest().changed.join(", ");
        let Some(change) = self.ended(result) else {
            return Ok(None);
        };

        let counts = [
            (change.created, "created"),
            (change.replaced, "replaced"),
            (change.deleted, "deleted"),
            (change.skipped, "skipped"),
        ];
        let counts = counts.iter().filter(|(keys, _)| *keys > 0);
        let counts: Vec<String> = counts
            .map(|(keys, what)| format!("{} {what}", format::count(*keys)))
            .collect();

        let end = match change.state {
            BulkChangeState::Stopped => "stopped",
            _ => "ended",
        };

        // A file has no prefix that would tell which keys it has changed.
        let keys = match change.kind {
            BulkChangeKind::Import => format!("first keys: {changed}"),
            _ => readable(&change.prefix.bytes()),
        };
        let detail = format!("{end}: {}; {keys}", counts.join(", "));

        // Who sees the end finds it in the audit log, and with it what can be undone.
        let recorded = self.record_change(&change, detail, result).await;
        self.update(|it| it.clone_from(&change));
        recorded.map(|()| Some(change))
    }

    /// Records an event of the change in the audit log.
    ///
    /// # Errors
    /// Returns an error without a session, which the access rules rule out.
    pub(crate) async fn record(
        &self,
        detail: String,
        result: &Result<(), StoreError>,
    ) -> Result<(), ApiError> {
        let newest = self.console.bulk.newest().change.clone();
        match newest {
            Some(change) => self.record_change(&change, detail, result).await,
            None => Ok(()),
        }
    }

    async fn record_change(
        &self,
        change: &BulkChange,
        detail: String,
        result: &Result<(), StoreError>,
    ) -> Result<(), ApiError> {
        let event = AuditEvent {
            what: name(self.kind).to_owned(),
            detail,
            prefix_change: prefix_change(change, result),
            ..AuditEvent::default()
        };
        record_event(&self.console.gate, &self.caller, &self.peer, event, result).await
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

/// Returns the newest change of many keys, or null.
pub(crate) async fn status(
    State(console): ConsoleStateExt,
    Extension(caller): Extension<Caller>,
) -> Response {
    json_response(&console.bulk.seen_by(&caller))
}

/// Stops a change if it is still running, and returns the newest one.
pub(crate) async fn stop(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    Posted(wish): Posted<StopBulkChangeRequest>,
) -> Result<Response, ApiError> {
    let newest = to_the_end(async move {
        let is_seen = console.bulk.seen_by(&caller).is_some();
        let stopped = is_seen.then(|| console.bulk.stop(wish.number));
        if let Some(change) = stopped.flatten() {
            let event = AuditRecord {
                what: name(change.kind),
                detail: format!("stop requested; {}", readable(&change.prefix.bytes())),
            };
            let result = Ok::<(), StoreError>(());
            record(&console.gate, &caller, &peer, event, &result).await?;
        }

        Ok(console.bulk.seen_by(&caller))
    });
    Ok(json_response(&newest.await?))
}

pub(crate) async fn delete(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    Posted(wish): Posted<BulkChangeRequest>,
) -> Result<Response, ApiError> {
    begin(console, (caller, peer), BulkChangeKind::Delete, wish).await
}

pub(crate) async fn restore(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    Posted(wish): Posted<BulkChangeRequest>,
) -> Result<Response, ApiError> {
    begin(console, (caller, peer), BulkChangeKind::Restore, wish).await
}

/// Begins a change, and returns its first state.
async fn begin(
    console: Arc<ConsoleState>,
    author: (Caller, ConnectionInfo),
    kind: BulkChangeKind,
    wish: BulkChangeRequest,
) -> Result<Response, ApiError> {
    let prefix = bytes("prefix", &wish.prefix)?;
    let revision = wish.revision;
    if revision < 1 {
        return Err(ApiError::invalid(format!(
            "revision is {revision}; it must be one that was read"
        )));
    }

    let all = ListRequest {
        prefix: prefix.clone(),
        revision: if kind == BulkChangeKind::Restore {
            revision
        } else {
            0
        },
        ..ListRequest::default()
    };
    let outline = console.source.outline(author.0.auth_info(), all).await?;
    if revision > outline.current {
        return Err(StoreError::FutureRevision.into());
    }

    // A deletion is undone from its start: what others have deleted between reading and deletion stays deleted.
    let about = (&prefix[..], outline.revision);
    let permit = BulkPermit::begin(&console, author, kind, about, outline.entries)?;
    let detail = format!(
        "{} at revision {}: begun",
        readable(&prefix),
        outline.revision
    );
    permit.record(detail, &Ok(())).await?;

    let state = json_response(&console.bulk.newest().change);
    tokio::spawn(async move {
        let store = &*console.source;
        let result = match kind {
            BulkChangeKind::Restore => restore_keys(store, &permit, &prefix, revision).await,
            _ => delete_keys(store, &permit, &prefix, revision).await,
        };
        permit.end(&result).await
    });
    Ok(state)
}

const fn name(kind: BulkChangeKind) -> &'static str {
    match kind {
        BulkChangeKind::Delete => "prefix deleted",
        BulkChangeKind::Restore => "prefix restored",
        BulkChangeKind::Compare => "file compared",
        BulkChangeKind::Import => "file imported",
    }
}

/// Deletes the keys with a prefix that have not changed after `seen`.
async fn delete_keys(
    store: &dyn StoreAccess,
    permit: &BulkPermit,
    prefix: &[u8],
    seen: i64,
) -> Result<(), StoreError> {
    let mut pages = KeyPages::new(prefix, 0);
    let mut batch = Batch::default();
    while let Some(keys) = pages.next(store, permit).await? {
        for kv in keys {
            if kv.mod_revision > seen {
                permit.skip(&kv.key);
                continue;
            }

            let change = KeyChange {
                key: kv.key,
                value: None,
                seen_revision: kv.mod_revision,
            };
            batch.add(store, permit, change).await?;
        }
    }

    batch.apply(store, permit).await
}

/// Creates the keys with a prefix as they were at a revision, unless they exist or had a lease.
async fn restore_keys(
    store: &dyn StoreAccess,
    permit: &BulkPermit,
    prefix: &[u8],
    revision: i64,
) -> Result<(), StoreError> {
    let by = permit.author();
    let mut pages = KeyPages::new(prefix, revision);
    let mut batch = Batch::default();
    while let Some(keys) = pages.next(store, permit).await? {
        for kv in keys {
            if store
                .get(by.clone(), kv.key.clone(), 0)
                .await?
                .found
                .is_some()
            {
                permit.update(|change| change.unchanged += 1);
                continue;
            }

            // Without its lease, the key of a lock or an election would never go away.
            if kv.lease != 0 {
                permit.skip(&kv.key);
                continue;
            }

            let change = KeyChange {
                key: kv.key.clone(),
                value: Some(whole_value(store, by.clone(), kv, revision).await?),
                seen_revision: 0,
            };
            batch.add(store, permit, change).await?;
        }
    }

    batch.apply(store, permit).await
}

/// Pages of the keys under a prefix.
struct KeyPages {
    /// Request for the next page; `None` after the last one.
    request: Option<ListRequest>,
    /// Number of keys of the last page.
    listed: u64,
}

impl KeyPages {
    fn new(prefix: &[u8], revision: i64) -> Self {
        let request = ListRequest {
            prefix: prefix.to_vec(),
            limit: PAGE_KEYS,
            revision,
            ..ListRequest::default()
        };
        Self {
            request: Some(request),
            listed: 0,
        }
    }

    /// Returns the next keys; `None` at the end or if the change is to stop. Those of the last page count as done.
    async fn next(
        &mut self,
        store: &dyn StoreAccess,
        permit: &BulkPermit,
    ) -> Result<Option<Vec<KeyValue>>, StoreError> {
        if !permit.may_go_on()? {
            return Ok(None);
        }

        permit.update(|change| change.done += self.listed);
        let Some(request) = self.request.take() else {
            return Ok(None);
        };

        let page = store.list(permit.author(), request.clone()).await?;
        self.request = page.next.map(|from| ListRequest { from, ..request });
        let keys: Vec<KeyValue> = page.entries.into_iter().filter_map(key_of).collect();
        self.listed = keys.len() as u64;
        Ok(Some(keys))
    }
}

/// Changes of the next transaction.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    changes: Vec<KeyChange>,
    value_bytes: usize,
}

impl Batch {
    /// Adds a change, and makes all of them once there are enough.
    ///
    /// # Errors
    /// Returns an error if the store takes no changes, a value is too large for it, or the session of the author has
    /// ended.
    pub(crate) async fn add(
        &mut self,
        store: &dyn StoreAccess,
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

    /// Makes the changes, each only if its key is still as read. Makes none if the change is to stop.
    ///
    /// # Errors
    /// Returns the errors of `add`.
    pub(crate) async fn apply(
        &mut self,
        store: &dyn StoreAccess,
        permit: &BulkPermit,
    ) -> Result<(), StoreError> {
        let changes = std::mem::take(self).changes;
        if changes.is_empty() || !permit.may_go_on()? {
            return Ok(());
        }

        match store.change(permit.author(), changes.clone()).await {
            Ok(_) => {
                changes.iter().for_each(|change| permit.count(change));
                return Ok(());
            }
            // One of them hinders the others.
            Err(StoreError::Conflict | StoreError::TooLarge(_)) => {}
            Err(error) => return Err(with_uncertainty(error, changes.len())),
        }

        for change in changes {
            match store.change(permit.author(), vec![change.clone()]).await {
                Ok(_) => permit.count(&change),
                Err(StoreError::Conflict) => permit.skip(&change.key),
                Err(StoreError::TooLarge(why)) => {
                    let key = readable(&change.key);
                    return Err(StoreError::TooLarge(format!("{key}: {why}")));
                }
                Err(error) => return Err(with_uncertainty(error, 1)),
            }
        }

        Ok(())
    }
}

/// Tells how many changes may have been made in spite of an error, as after a timeout.
fn with_uncertainty(error: StoreError, changes: usize) -> StoreError {
    let StoreError::Unavailable(why) = error else {
        return error;
    };
    let keys = format::plural(changes as u64, "more key", "more keys");
    StoreError::Unavailable(format!("{why}; up to {keys} may have changed"))
}
