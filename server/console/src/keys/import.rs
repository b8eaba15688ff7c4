//! Import of a file of JSON lines, as written by the export: first compared with the store, then written. The file is
//! read line by line while it arrives.

use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, header};
use axum::response::Response;
use bytes::BytesMut;
use kvorum_console_api::{BulkChange, BulkChangeKind, base64};
use kvorum_core::auth::AuthInfo;
use kvorum_member::ConnectionInfo;

use crate::audit_record::to_the_end;
use crate::error::ApiError;
use crate::keys::bulk::{Batch, BulkPermit};
use crate::keys::export::FileLine;
use crate::keys::json_views::readable;
use crate::login::Caller;
use crate::state::{ConsoleState, ConsoleStateExt};
use crate::store::access::{KeyChange, StoreAccess, StoreError};
use crate::web::query::ImportQuery;
use crate::web::response::{json_response, parameters};
use crate::web::upload::Upload;

/// Longest line of a file, bytes. Room for the largest value that a member accepts by default, as base64.
const LINE_BYTES_MAX: usize = 4 << 20;
/// Lines after which other tasks get a turn.
const LINES_PER_TURN: u64 = 64;

/// Compares a file with the store, or writes it over the state that was compared.
pub(crate) async fn import(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    query: Result<Query<ImportQuery>, QueryRejection>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let (seen, prefix) = parameters(query)?.parse()?;
    let size = headers.get(header::CONTENT_LENGTH);
    let size = size.and_then(|size| size.to_str().ok()?.parse().ok());
    let change = to_the_end(async move {
        let mut lines = Lines::new(body, prefix);
        let author = (caller, peer);
        let change = receive(&console, author, &mut lines, size.unwrap_or_default(), seen).await;
        lines.upload.discard_rest().await;
        change
    });
    Ok(json_response(&change.await?))
}

/// Compares or imports a file of `size` bytes, and returns the result.
async fn receive(
    console: &Arc<ConsoleState>,
    author: (Caller, ConnectionInfo),
    lines: &mut Lines,
    size: u64,
    seen: Option<i64>,
) -> Result<Option<BulkChange>, ApiError> {
    let store = &*console.source;
    let current = console.source.overview().now.store.revision;
    let Some(seen) = seen else {
        let about = (&b""[..], current);
        let permit = BulkPermit::begin(console, author, BulkChangeKind::Compare, about, size)?;
        let result = read_file(store, &permit, lines, None).await;
        return Ok(permit.finish(&result));
    };

    // Nothing would count as changed since then.
    if seen > current {
        return Err(StoreError::FutureRevision.into());
    }

    let about = (&b""[..], seen);
    let permit = BulkPermit::begin(console, author, BulkChangeKind::Import, about, size)?;
    permit.record("begun".to_owned(), &Ok(())).await?;
    let result = read_file(store, &permit, lines, Some(seen)).await;
    permit.end(&result).await
}

/// Compares each key of a file with the store. With `seen`, writes those that differ and have not changed since.
async fn read_file(
    store: &dyn StoreAccess,
    permit: &BulkPermit,
    lines: &mut Lines,
    seen: Option<i64>,
) -> Result<(), StoreError> {
    let mut batch = Batch::default();
    while let Some(line) = lines.next(permit).await?
        && !permit.is_stopping()
    {
        permit.update(|change| change.done = lines.read_bytes);
        let (key, value, lease) = lines.parse(&line)?;

        // Without its lease, the key of a lock or an election would never go away.
        if lease != 0 {
            match seen {
                Some(_) => permit.skip(&key),
                // A comparison names only the keys that it would replace.
                None => permit.update(|change| change.skipped += 1),
            }
            continue;
        }

        let now = store.get(permit.author(), key.clone(), 0).await?.found;
        let mod_revision = now.as_ref().map_or(0, |now| now.mod_revision);
        match (now, seen) {
            (Some(now), _) if now.value == value => permit.update(|change| change.unchanged += 1),
            (None, None) => permit.update(|change| change.created += 1),
            (Some(_), None) => {
                permit.update(|change| change.replaced += 1);
                permit.name(&key);
            }
            (Some(_), Some(seen)) if mod_revision > seen => permit.skip(&key),
            (None, Some(seen)) if existed(store, permit.author(), &key, seen).await? => {
                permit.skip(&key)
            }
            (_, Some(_)) => {
                let change = KeyChange {
                    key,
                    value: Some(value),
                    seen_revision: mod_revision,
                };
                batch.add(store, permit, change).await?;
            }
        }
    }

    batch.apply(store, permit).await
}

/// Returns `true` if a key existed when the file was compared.
async fn existed(
    store: &dyn StoreAccess,
    by: AuthInfo,
    key: &[u8],
    seen: i64,
) -> Result<bool, StoreError> {
    let at = store.get(by, key.to_vec(), seen);
    match at.await {
        Ok(at) => Ok(at.found.is_some()),
        Err(StoreError::Compacted) => Err(StoreError::Invalid(format!(
            "revision {seen}, with which the file was compared, is compacted; compare it again"
        ))),
        Err(error) => Err(error),
    }
}

/// Returns key, value and lease of a line.
fn parse(line: &[u8]) -> Option<(Vec<u8>, Vec<u8>, i64)> {
    let line: FileLine = serde_json::from_slice(line).ok()?;
    let key = base64::decode(&line.key).filter(|key| !key.is_empty())?;
    Some((key, base64::decode(&line.value)?, line.lease))
}

/// Lines of a file that is being received.
struct Lines {
    upload: Upload,
    /// Prefix that all keys must have.
    prefix: Vec<u8>,
    buffer: BytesMut,
    /// Bytes at the start of the buffer that have no line end.
    searched: usize,
    /// Number of the last line.
    number: u64,
    read_bytes: u64,
}

impl Lines {
    fn new(body: Body, prefix: Vec<u8>) -> Self {
        Self {
            upload: Upload::new(body),
            prefix,
            buffer: BytesMut::new(),
            searched: 0,
            number: 0,
            read_bytes: 0,
        }
    }

    /// Returns the next line that is not empty; `None` at the end, or if the change is to stop.
    async fn next(&mut self, permit: &BulkPermit) -> Result<Option<BytesMut>, StoreError> {
        loop {
            let line = match self.buffered_line() {
                Some(line) => line,
                None if self.receive().await? => {
                    if permit.may_go_on()? {
                        continue;
                    } else {
                        return Ok(None);
                    }
                }
                None if self.buffer.is_empty() => return Ok(None),
                None => std::mem::take(&mut self.buffer),
            };
            self.number += 1;
            self.read_bytes += line.len() as u64;
            if self.number.is_multiple_of(LINES_PER_TURN) {
                tokio::task::yield_now().await;
            }

            if !line.trim_ascii().is_empty() {
                return Ok(Some(line));
            }
        }
    }

    /// Returns key, value and lease of the last line.
    ///
    /// # Errors
    /// Returns an error if they are missing, or the key has another prefix.
    fn parse(&self, line: &[u8]) -> Result<(Vec<u8>, Vec<u8>, i64), StoreError> {
        let number = self.number;
        let Some(parsed) = parse(line) else {
            return Err(StoreError::Invalid(format!(
                "line {number} is not {{\"key\": …, \"value\": …}} with base64"
            )));
        };

        if parsed.0.starts_with(&self.prefix) {
            Ok(parsed)
        } else {
            Err(StoreError::Invalid(format!(
                "line {number} has the key {}, which is not under {}; import the file at all keys",
                readable(&parsed.0),
                readable(&self.prefix)
            )))
        }
    }

    fn buffered_line(&mut self) -> Option<BytesMut> {
        let new = self.buffer.get(self.searched..).unwrap_or_default();
        let Some(end) = new.iter().position(|byte| *byte == b'\n') else {
            self.searched = self.buffer.len();
            return None;
        };
        let line = self.buffer.split_to(self.searched + end + 1);
        self.searched = 0;
        Some(line)
    }

    /// Receives more of the file. Returns `false` at its end.
    async fn receive(&mut self) -> Result<bool, StoreError> {
        if self.buffer.len() > LINE_BYTES_MAX {
            return Err(StoreError::TooLarge(format!(
                "line {} is longer than {} KiB",
                self.number + 1,
                LINE_BYTES_MAX / 1024
            )));
        }

        let piece = self.upload.next().await?;
        self.buffer
            .extend_from_slice(piece.as_deref().unwrap_or_default());
        Ok(piece.is_some())
    }
}
