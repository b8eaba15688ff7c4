//! Export of all keys under a prefix at one revision.
//!
//! The file contains masked values too. The export is audited before the first of them is sent.

use std::collections::VecDeque;
use std::sync::Arc;

use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream;
use kvorum_admin_api::queries::{ExportQuery, FileFormat};
use kvorum_core::mvcc::prefix_listing::PrefixListingRequest;
use kvorum_key_files::line::{ExportMarks, FileLine};
use kvorum_key_files::yaml;
use kvorum_keys::store::{KeyStore, ListedKey, listed_keys};
use kvorum_keys::text::quote;
use kvorum_keys::values::masking::{key_mask, record_disclosure};
use kvorum_member::{AdminError, ConnectionInfo};
use kvorum_proto::AuditOperation;

use crate::call::{Call, store_for};
use crate::login::ConsoleCaller;
use crate::state::ConsoleState;
use crate::web::query::Validate as _;

/// Size at which a chunk of the response body is sent, in bytes.
const CHUNK_BYTES: usize = 64 * 1024;
/// Number of keys per listing page.
const PAGE_KEYS: usize = 1000;

/// Export in progress.
struct Export {
    console: Arc<ConsoleState>,
    store: KeyStore,
    caller: ConsoleCaller,
    peer: ConnectionInfo,
    request: PrefixListingRequest,
    format: FileFormat,
    /// True for YAML with block scalars, until its last line has been sent.
    is_multiline: bool,
    /// Keys that were listed but not yet sent.
    pending: VecDeque<ListedKey>,
    is_first_key: bool,
    is_last_page: bool,
    is_audited: bool,
}

pub(crate) async fn export(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    query: ExportQuery,
) -> Result<Response, AdminError> {
    let is_multiline = query.multiline && matches!(query.format, Some(FileFormat::Yaml));
    let only_readable = query.only_readable;
    let (request, format) = query.validate()?;
    let mut export = Export {
        store: store_for(&console, &caller, &request.prefix, only_readable)?,
        request: PrefixListingRequest {
            delimiter: Vec::new(),
            limit: PAGE_KEYS,
            ..request
        },
        format,
        is_multiline,
        pending: VecDeque::new(),
        is_first_key: true,
        is_last_page: false,
        is_audited: false,
        console,
        caller,
        peer,
    };

    // An error on the first page becomes an error response. A later one aborts the connection, so that the client
    // cannot mistake a truncated file for a complete one.
    export.list().await?;
    let (extension, content_type) = match format {
        FileFormat::Jsonl => ("jsonl", "application/x-ndjson"),
        FileFormat::Yaml => ("yaml", "application/yaml"),
    };
    let name = format!(
        "attachment; filename=\"keys-at-{}.{extension}\"",
        export.request.revision
    );
    let start = stream::iter(is_multiline.then_some(Ok(Bytes::from(yaml::START))));
    let chunks = start.chain(stream::try_unfold(export, Export::next_chunk));

    let headers = [
        (header::CONTENT_TYPE, content_type.to_owned()),
        (header::CONTENT_DISPOSITION, name),
        (header::CACHE_CONTROL, "no-store".to_owned()),
    ];
    Ok((headers, Body::from_stream(chunks)).into_response())
}

impl Export {
    /// Fetches the next page. All pages are read at the revision of the first.
    async fn list(&mut self) -> Result<(), AdminError> {
        let auth_info = self.caller.auth_info();
        let page = self.store.list(auth_info, self.request.clone()).await?;
        self.request.revision = page.revision;
        self.pending = listed_keys(page.entries).collect();
        self.is_last_page = page.next.is_none();
        self.request.from = page.next.unwrap_or_default();
        self.audit_masked_keys().await
    }

    /// Audits the export if the pending keys are the first that include a masked one.
    async fn audit_masked_keys(&mut self) -> Result<(), AdminError> {
        let mask = key_mask(&self.console.member);
        if self.is_audited || !self.pending.iter().any(|kv| mask.is_masked(&kv.pair.key)) {
            return Ok(());
        }

        let prefix = quote(&self.request.prefix);
        let detail = format!("prefix {prefix} at revision {}", self.request.revision);
        record_disclosure(
            &self.console.member,
            &self.caller.reader(&self.peer),
            AuditOperation::MaskedValuesExported,
            detail,
        )
        .await?;
        self.is_audited = true;
        Ok(())
    }

    /// Returns the next chunk of the file, or `None` at the end.
    async fn next_chunk(mut self) -> Result<Option<(Bytes, Self)>, AdminError> {
        if !self.console.gate.should_continue(&self.caller, &self.peer) {
            return Err(AdminError::session_ended());
        }

        let mut chunk = Vec::new();
        while chunk.len() < CHUNK_BYTES {
            let Some(kv) = self.pending.pop_front() else {
                if self.is_last_page {
                    if std::mem::take(&mut self.is_multiline) {
                        chunk.extend(yaml::END.bytes());
                    }
                    break;
                }
                self.list().await?;
                continue;
            };

            // The last page may be empty, so only that page can show that this key is the last one.
            while self.pending.is_empty() && !self.is_last_page {
                self.list().await?;
            }
            let marks = ExportMarks {
                is_first: std::mem::take(&mut self.is_first_key),
                is_last: self.pending.is_empty(),
            };

            let store = &self.store;
            let auth_info = self.caller.auth_info();
            let line = FileLine {
                key: kv.pair.key.to_vec(),
                lease: kv.pair.lease,
                value: store
                    .full_value(auth_info, kv, self.request.revision)
                    .await?
                    .into(),
            };
            let entry = match self.format {
                FileFormat::Jsonl => line.to_json(marks),
                FileFormat::Yaml => yaml::entry(&line, self.is_multiline),
            };
            chunk.extend_from_slice(entry.as_bytes());
        }

        Ok((!chunk.is_empty()).then(|| (chunk.into(), self)))
    }
}
