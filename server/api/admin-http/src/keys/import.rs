//! Import of an exported file. The client uploads it twice: first to compare it with the store, then to
//! write it. The upload is processed line by line as it arrives.

use axum::body::Body;
use axum::http::header;
use bytes::BytesMut;
use kvorum_admin::bulk::{Batch, BulkPermit, Requester};
use kvorum_admin::keys::error::StoreError;
use kvorum_admin::keys::store::{KeyChange, KeyStore};
use kvorum_admin::text::quote;
use kvorum_admin_api::queries::ImportQuery;
use kvorum_admin_api::{BulkChange, BulkChangeKind, KeyMask};
use kvorum_core::auth::AuthInfo;

use crate::call::{Call, requester, run_to_completion};
use crate::error::ApiError;
use crate::keys::file_line::{FileLine, is_blank};
use crate::keys::masking::key_mask;
use crate::state::ConsoleState;
use crate::web::query::Validate as _;
use crate::web::upload::Upload;

/// Line length limit, in bytes. Fits the largest value that a member accepts by default, in base64.
const LINE_BYTES_MAX: usize = 4 << 20;
/// Number of lines after which the task yields.
const LINES_PER_YIELD: u64 = 64;

/// Compares a file with the store or, given the revision of that comparison, imports it.
pub(crate) async fn import(
    Call {
        console,
        caller,
        peer,
        headers,
        body,
    }: Call,
    query: ImportQuery,
) -> Result<Option<BulkChange>, ApiError> {
    let (seen, prefix) = query.validate()?;
    let size = headers.get(header::CONTENT_LENGTH);
    let size = size.and_then(|size| size.to_str().ok()?.parse().ok());
    let requester = requester(&console.gate, caller, peer)?;
    let change = run_to_completion(async move {
        let mut lines = Lines::new(body, prefix);
        let change = receive(
            &console,
            requester,
            &mut lines,
            size.unwrap_or_default(),
            seen,
        )
        .await;
        lines.upload.discard_rest().await;
        change
    });
    change.await
}

/// Compares or imports a file of `size` bytes, and returns the result.
async fn receive(
    console: &ConsoleState,
    requester: Requester,
    lines: &mut Lines,
    size: u64,
    seen: Option<i64>,
) -> Result<Option<BulkChange>, ApiError> {
    let store = &console.store;
    let mask = key_mask(&console.member);
    let current = console.member.status().revision;
    let Some(seen) = seen else {
        let permit = BulkPermit::acquire(
            &console.admin,
            requester,
            BulkChangeKind::Compare,
            b"",
            current,
            size,
        )?;
        let result = read_file(store, &mask, &permit, lines, None).await;
        return Ok(permit.finish(&result));
    };

    // With a future revision, no key would ever count as modified since the comparison.
    if seen > current {
        return Err(StoreError::FutureRevision.into());
    }

    let permit = BulkPermit::acquire(
        &console.admin,
        requester,
        BulkChangeKind::Import,
        b"",
        seen,
        size,
    )?;
    permit.record_start("started".to_owned()).await;
    let result = read_file(store, &mask, &permit, lines, Some(seen)).await;
    Ok(permit.finish_and_record(&result).await)
}

/// Compares each key in the file with the store. If `seen` is set, also writes the keys that differ and were not
/// modified after that revision.
async fn read_file(
    store: &KeyStore,
    mask: &KeyMask,
    permit: &BulkPermit,
    lines: &mut Lines,
    seen: Option<i64>,
) -> Result<(), StoreError> {
    let mut batch = Batch::default();
    while let Some(line) = lines.next(permit).await?
        && !permit.is_stopping()
    {
        permit.update(|change| change.done = lines.read_bytes);
        let FileLine { key, value, lease } = lines.parse(&line)?;

        // Without its lease, a lock or election key would never expire.
        if lease != 0 {
            match seen {
                Some(_) => permit.skip(&key),
                // A comparison lists only the keys that would be replaced.
                None => permit.update(|change| change.skipped += 1),
            }
            continue;
        }

        let existing = store.get(permit.author(), key.clone(), 0).await?.found;
        let mod_revision = existing
            .as_ref()
            .map_or(0, |existing| existing.mod_revision);
        match (existing, seen) {
            // A masked value always counts as different. Otherwise, a comparison would confirm a guess.
            (Some(existing), _) if !mask.is_masked(&key) && existing.value == value => {
                permit.update(|change| change.unchanged += 1)
            }
            (None, None) => permit.update(|change| change.created += 1),
            (Some(_), None) => {
                permit.update(|change| change.replaced += 1);
                permit.report_key(&key);
            }
            (Some(_), Some(seen)) if mod_revision > seen => permit.skip(&key),
            (None, Some(seen)) if existed(store, permit.author(), &key, seen).await? => {
                permit.skip(&key)
            }
            (_, Some(_)) => {
                let change = KeyChange {
                    key,
                    value: Some(value),
                    expected_revision: mod_revision,
                };
                batch.add(store, permit, change).await?;
            }
        }
    }

    batch.apply(store, permit).await
}

/// Returns `true` if a key existed when the file was compared.
async fn existed(
    store: &KeyStore,
    auth_info: AuthInfo,
    key: &[u8],
    seen: i64,
) -> Result<bool, StoreError> {
    let at = store.get(auth_info, key.to_vec(), seen);
    match at.await {
        Ok(at) => Ok(at.found.is_some()),
        Err(StoreError::Compacted) => Err(StoreError::Invalid(format!(
            "revision {seen}, at which the file was compared, has been compacted; compare it again"
        ))),
        Err(error) => Err(error),
    }
}

/// Line reader over an upload.
struct Lines {
    upload: Upload,
    /// Prefix that all keys must have.
    prefix: Vec<u8>,
    buffer: BytesMut,
    /// Number of leading bytes in the buffer known to contain no newline.
    searched: usize,
    /// Number of the line returned last.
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

    /// Returns the next non-empty line; `None` at the end or if a stop was requested.
    async fn next(&mut self, permit: &BulkPermit) -> Result<Option<BytesMut>, StoreError> {
        loop {
            let line = match self.buffered_line() {
                Some(line) => line,
                None if self.receive().await? => {
                    if permit.should_continue()? {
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
            if self.number.is_multiple_of(LINES_PER_YIELD) {
                tokio::task::yield_now().await;
            }

            if !is_blank(&line) {
                return Ok(Some(line));
            }
        }
    }

    /// Parses the line returned last, and checks that its key is under the required prefix.
    fn parse(&self, line: &[u8]) -> Result<FileLine, StoreError> {
        let number = self.number;
        let Some(parsed) = FileLine::parse(line).filter(|line| !line.key.is_empty()) else {
            return Err(StoreError::Invalid(format!(
                "line {number} is not {{\"key\": …, \"value\": …}} with base64, or 'key': 'value' with quotes"
            )));
        };

        if parsed.key.starts_with(&self.prefix) {
            Ok(parsed)
        } else {
            Err(StoreError::Invalid(format!(
                "line {number}: key {} is not under {}; import the file from the top level instead",
                quote(&parsed.key),
                quote(&self.prefix)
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

    /// Appends the next chunk to the buffer. Returns `false` at the end of the file.
    async fn receive(&mut self) -> Result<bool, StoreError> {
        if self.buffer.len() > LINE_BYTES_MAX {
            return Err(StoreError::TooLarge(format!(
                "line {} is longer than {} KiB",
                self.number + 1,
                LINE_BYTES_MAX / 1024
            )));
        }

        let chunk = self.upload.next().await?;
        self.buffer
            .extend_from_slice(chunk.as_deref().unwrap_or_default());
        Ok(chunk.is_some())
    }
}
