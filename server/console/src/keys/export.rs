//! Export of all keys under a prefix as JSON lines, `{"key": …, "value": …}` with base64, at one revision.

use std::collections::VecDeque;
use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use kvorum_console_api::base64;
use kvorum_core::auth::AuthInfo;
use kvorum_member::ConnectionInfo;
use serde::{Deserialize, Serialize};

use crate::error::ApiError;
use crate::login::Caller;
use crate::state::{ConsoleState, ConsoleStateExt};
use crate::store::access::{KeyValue, ListRequest, ListingEntry, StoreAccess, StoreError};
use crate::web::query::KeysQuery;
use crate::web::response::parameters;

/// Size from which on a part of the file is sent, bytes.
const PART_BYTES: usize = 64 * 1024;
/// Keys that are listed at once.
const PAGE_KEYS: usize = 1000;

/// Line of a file. Other members, like those in the output of etcdctl, are ignored.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FileLine {
    /// Key as base64.
    pub(crate) key: String,
    /// Value as base64.
    #[serde(default)]
    pub(crate) value: String,
    /// Id of the lease, 0 for none.
    #[serde(default, skip_serializing_if = "is_none")]
    pub(crate) lease: i64,
}

/// Returns `true` for the id that stands for no lease.
const fn is_none(lease: &i64) -> bool {
    *lease == 0
}

/// Export in progress.
struct Export {
    console: Arc<ConsoleState>,
    caller: Caller,
    peer: ConnectionInfo,
    request: ListRequest,
    /// Keys that are listed but not sent yet.
    listed: VecDeque<KeyValue>,
    is_listed: bool,
}

pub(crate) async fn export(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    query: Result<Query<KeysQuery>, QueryRejection>,
) -> Result<Response, ApiError> {
    let mut export = Export {
        request: ListRequest {
            delimiter: Vec::new(),
            limit: PAGE_KEYS,
            ..parameters(query)?.parse()?
        },
        listed: VecDeque::new(),
        is_listed: false,
        console,
        caller,
        peer,
    };

    // An error at the beginning is an answer; a later one breaks the connection, so that no client takes half a file
    // for a whole one.
    export.list().await?;
    let name = format!(
        "attachment; filename=\"keys-at-{}.jsonl\"",
        export.request.revision
    );
    let parts = stream::try_unfold(export, Export::next_part);
    let parts = parts.map(|part| part.map_err(|error: StoreError| error.to_string()));

    let headers = [
        (header::CONTENT_TYPE, "application/x-ndjson".to_owned()),
        (header::CONTENT_DISPOSITION, name),
        (header::CACHE_CONTROL, "no-store".to_owned()),
    ];
    Ok((headers, Body::from_stream(parts)).into_response())
}

impl Export {
    /// Lists the next keys, all at the revision of the first ones.
    async fn list(&mut self) -> Result<(), StoreError> {
        let by = self.caller.auth_info();
        let page = self.console.source.list(by, self.request.clone()).await?;
        self.request.revision = page.revision;
        self.listed = page.entries.into_iter().filter_map(key_of).collect();
        self.is_listed = page.next.is_none();
        self.request.from = page.next.unwrap_or_default();
        Ok(())
    }

    /// Returns the next part of the file; `None` at its end.
    async fn next_part(mut self) -> Result<Option<(Bytes, Self)>, StoreError> {
        if !self.console.gate.may_go_on(&self.caller, &self.peer) {
            return Err(StoreError::Unavailable("the session has ended".to_owned()));
        }

        let mut part = Vec::new();
        while part.len() < PART_BYTES {
            let Some(kv) = self.listed.pop_front() else {
                if self.is_listed {
                    break;
                }
                self.list().await?;
                continue;
            };

            let store = &*self.console.source;
            let by = self.caller.auth_info();
            let line = FileLine {
                key: base64::encode(&kv.key),
                lease: kv.lease,
                value: base64::encode(&whole_value(store, by, kv, self.request.revision).await?),
            };
            serde_json::to_writer(&mut part, &line)
                .map_err(|error| StoreError::Unavailable(error.to_string()))?;
            part.push(b'\n');
        }

        Ok((!part.is_empty()).then(|| (part.into(), self)))
    }
}

/// Returns the key of an entry that is no folder.
pub(crate) fn key_of(entry: ListingEntry) -> Option<KeyValue> {
    match entry {
        ListingEntry::Key(kv) => Some(kv),
        ListingEntry::Folder { .. } => None,
    }
}

/// Returns the complete value of a listed key.
pub(crate) async fn whole_value(
    store: &dyn StoreAccess,
    by: AuthInfo,
    kv: KeyValue,
    revision: i64,
) -> Result<Vec<u8>, StoreError> {
    if kv.value.len() as u64 == kv.value_bytes {
        return Ok(kv.value);
    }
    let at = store.get(by, kv.key, revision).await?;
    // Only a compaction removes what was listed at the same revision.
    at.found.map(|kv| kv.value).ok_or(StoreError::Compacted)
}
