//! Restores a key or a prefix from an open backup into the running cluster.
//!
//! The preview compares the backup with one revision of the cluster. The restore repeats that comparison at the same
//! revision, and makes each write conditional on the modification revision that the key had then. It therefore does
//! what the preview showed or less, and needs no memory of it.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use kvorum_admin::text::quote;
use kvorum_admin_api::backups::{
    RestoreAction, RestoreKeysRequest, RestorePreview, RestorePreviewKey,
};
use kvorum_admin_api::{BulkChangeKind, ByteString, ErrorCode, KeyMask};
use kvorum_backup::{BackupView, KeyVersion};
use kvorum_member::{AuthInfo, ConnectionInfo};
use kvorum_proto::mvccpb::KeyValue;

use super::browse::excerpt;
use crate::error::ApiError;
use crate::keys::bulk::{Batch, BulkPermit};
use crate::keys::changes::decode_bytes;
use crate::keys::masking::key_mask;
use crate::login::Caller;
use crate::state::view_slots::OpenView;
use crate::state::{ConsoleState, ConsoleStateExt};
use crate::store::error::StoreError;
use crate::store::keys::{KeyChange, PREVIEW_BYTES};
use crate::web::json_body::JsonBody;
use crate::web::response::json_response;

/// Limits of the keys that are read from the backup at a time.
const PAGE_KEYS: usize = 200;
const PAGE_BYTES: usize = 1 << 20;
/// Maximum number of keys that a preview lists for each action.
const LISTED_KEYS: u64 = 50;
/// Value size limit in the preview of a single key, in bytes.
const SINGLE_VALUE_BYTES: usize = 4096;

const PREVIEW_COMPACTED: &str =
    "the history has been compacted since the preview: preview the restore again";

/// Key in the backup.
struct BackupKey {
    key: Vec<u8>,
    value: Vec<u8>,
    is_leased: bool,
}

/// Key in the backup, compared with the cluster.
struct ComparedKey {
    backup: BackupKey,
    current: Option<KeyValue>,
    action: RestoreAction,
}

/// Pairs the selected keys of a backup with their versions at one revision of the cluster.
struct Comparison {
    console: Arc<ConsoleState>,
    auth_info: AuthInfo,
    view: Arc<OpenView>,
    key: Vec<u8>,
    is_prefix: bool,
    revision: i64,
    page: std::vec::IntoIter<BackupKey>,
    /// Start of the next page.
    from: Vec<u8>,
}

impl Comparison {
    fn new(
        console: &Arc<ConsoleState>,
        caller: &Caller,
        request: &RestoreKeysRequest,
        revision: i64,
    ) -> Result<Self, ApiError> {
        Ok(Self {
            console: Arc::clone(console),
            auth_info: caller.auth_info(),
            view: console.backup_views.get(&request.view, caller.user())?,
            key: decode_bytes("key", &request.key)?,
            is_prefix: request.is_prefix,
            revision,
            page: Vec::new().into_iter(),
            from: Vec::new(),
        })
    }

    async fn next(&mut self) -> Result<Option<ComparedKey>, StoreError> {
        if self.page.as_slice().is_empty() {
            let (key, from, is_prefix) = (self.key.clone(), self.from.clone(), self.is_prefix);
            let page = self
                .view
                .read(move |view| read_page(view, &key, is_prefix, &from));
            let page = page
                .await
                .map_err(|error| StoreError::Unavailable(error.message))?;
            if let Some(last) = page.last() {
                self.from = [&last.key[..], &[0]].concat();
            }
            self.page = page.into_iter();
        }
        let Some(backup) = self.page.next() else {
            return Ok(None);
        };

        let store = &self.console.store;
        let read = store.get(self.auth_info.clone(), backup.key.clone(), self.revision);
        let current = match read.await {
            Err(StoreError::Compacted) => {
                return Err(StoreError::Invalid(PREVIEW_COMPACTED.to_owned()));
            }
            read => read?.found,
        };

        let action = match &current {
            Some(current) if current.value == backup.value => RestoreAction::Unchanged,
            _ if backup.is_leased => RestoreAction::SkipLeased,
            Some(_) => RestoreAction::Overwrite,
            None => RestoreAction::Create,
        };
        Ok(Some(ComparedKey {
            backup,
            current,
            action,
        }))
    }
}

fn read_page(
    view: &BackupView,
    selected: &[u8],
    is_prefix: bool,
    from: &[u8],
) -> std::io::Result<Vec<BackupKey>> {
    let mut keys: Vec<(Vec<u8>, KeyVersion)> = view.keys(selected, from, PAGE_KEYS)?;
    keys.retain(|(key, _)| is_prefix || key == selected);

    let mut page = Vec::new();
    let mut bytes = 0;
    for (key, version) in keys {
        let value = view.value(version, usize::MAX)?;
        bytes += value.len();
        page.push(BackupKey {
            key,
            value,
            is_leased: version.is_leased,
        });
        if bytes >= PAGE_BYTES {
            break;
        }
    }
    Ok(page)
}

/// Returns what a restore would do, without changing anything.
pub(crate) async fn preview(
    State(console): ConsoleStateExt,
    Extension(caller): Extension<Caller>,
    JsonBody(request): JsonBody<RestoreKeysRequest>,
) -> Result<Response, ApiError> {
    console
        .member
        .read_barrier()
        .await
        .map_err(StoreError::from)?;
    let mut preview = RestorePreview {
        expected_revision: console.member.status().revision,
        ..RestorePreview::default()
    };
    let mut comparison = Comparison::new(&console, &caller, &request, preview.expected_revision)?;
    let mask = key_mask(&console.member);
    let value_bytes = if request.is_prefix {
        PREVIEW_BYTES
    } else {
        SINGLE_VALUE_BYTES
    };

    while let Some(compared) = comparison.next().await? {
        let count = match compared.action {
            RestoreAction::Create => &mut preview.create,
            RestoreAction::Overwrite => &mut preview.overwrite,
            RestoreAction::Unchanged => &mut preview.unchanged,
            RestoreAction::SkipLeased => &mut preview.leased,
        };
        *count += 1;
        if *count <= LISTED_KEYS {
            preview.keys.push(describe(&compared, &mask, value_bytes));
        }
    }

    if preview.keys.is_empty() {
        let message = format!(
            "{} does not exist at this point of the backups; if it was deleted, choose an earlier time or revision, \
             which `kvorum backup browse` shows",
            quote(&comparison.key)
        );
        return Err(ApiError::new(ErrorCode::NotFound, message));
    }
    preview.keys.sort_by_key(|key| match key.action {
        RestoreAction::Overwrite => 0,
        RestoreAction::Create => 1,
        RestoreAction::SkipLeased => 2,
        RestoreAction::Unchanged => 3,
    });
    Ok(json_response(&preview))
}

fn describe(compared: &ComparedKey, mask: &KeyMask, value_bytes: usize) -> RestorePreviewKey {
    let BackupKey { key, value, .. } = &compared.backup;
    let current = compared.current.as_ref().map(|current| &current.value[..]);
    let is_masked = mask.is_masked(key);
    let shown = |value: &[u8]| (!is_masked).then(|| excerpt(value, value_bytes));

    RestorePreviewKey {
        key: ByteString::new(key),
        action: compared.action,
        is_masked,
        backup_value: shown(value),
        current_value: current.and_then(shown),
    }
}

/// Starts a restore as a bulk operation, and returns its initial status.
pub(crate) async fn start(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    JsonBody(request): JsonBody<RestoreKeysRequest>,
) -> Result<Response, ApiError> {
    if !(1..=console.member.status().revision).contains(&request.expected_revision) {
        return Err(ApiError::unprocessable(
            "expected_revision must be that of a preview",
        ));
    }
    let mut comparison = Comparison::new(&console, &caller, &request, request.expected_revision)?;
    let (key, is_prefix) = (comparison.key.clone(), request.is_prefix);
    let size = comparison.view.read(move |view| {
        let total = if is_prefix { view.count(&key)? } else { 1 };
        Ok((view.revision(), total))
    });
    let (revision, total) = size.await?;

    let kind = BulkChangeKind::RestoreBackup;
    let permit = BulkPermit::acquire(
        &console,
        caller,
        peer,
        kind,
        &comparison.key,
        revision,
        total,
    )?;
    let selection = if is_prefix { "prefix" } else { "key" };
    let detail = format!(
        "{selection} {} from revision {revision}: started",
        quote(&comparison.key)
    );
    permit.record(detail, &Ok(())).await?;

    let status = json_response(&console.bulk.latest().change);
    tokio::spawn(async move {
        let result = restore(&console, &permit, &mut comparison, request.overwrite).await;
        permit.finish_and_record(&result).await
    });
    Ok(status)
}

async fn restore(
    console: &ConsoleState,
    permit: &BulkPermit,
    comparison: &mut Comparison,
    overwrite: bool,
) -> Result<(), StoreError> {
    let mut batch = Batch::default();
    while !permit.is_stopping()
        && let Some(compared) = comparison.next().await?
    {
        permit.update(|change| change.done += 1);
        let is_written = compared.action == RestoreAction::Create
            || compared.action == RestoreAction::Overwrite && overwrite;
        if !is_written {
            permit.update(|change| change.unchanged += 1);
            continue;
        }

        let change = KeyChange {
            key: compared.backup.key,
            value: Some(compared.backup.value),
            expected_revision: compared.current.map_or(0, |current| current.mod_revision),
        };
        batch.add(&console.store, permit, change).await?;
    }

    batch.apply(&console.store, permit).await
}
