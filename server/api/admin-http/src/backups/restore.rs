//! Restores a key or a prefix from an open backup, or from a past revision, into the running cluster.
//!
//! The preview compares the backup with one revision of the cluster. The restore repeats that comparison at the same
//! revision, and makes each write conditional on the modification revision that the key had then. It therefore does
//! what the preview showed or less, and needs no memory of it.

use std::sync::Arc;

use kvorum_admin::bulk::{Batch, BulkPermit};
use kvorum_admin::keys::error::StoreError;
use kvorum_admin::keys::input::decode_bytes;
use kvorum_admin::keys::store::{KeyChange, PREVIEW_BYTES, listed_keys};
use kvorum_admin::text::quote;
use kvorum_admin_api::backups::{
    RestoreAction, RestoreKeysRequest, RestorePreview, RestorePreviewKey,
};
use kvorum_admin_api::{BulkChange, BulkChangeKind, ByteString, ErrorCode, KeyMask};
use kvorum_backup::{BackedUpVersion, BackupView};
use kvorum_core::mvcc::prefix_listing::PrefixListingRequest;
use kvorum_member::{Admission, AuthInfo};
use kvorum_proto::mvccpb::KeyValue;

use super::browse::excerpt;
use crate::call::{Call, requester};
use crate::error::ApiError;
use crate::keys::masking::key_mask;
use crate::login::ConsoleCaller;
use crate::state::ConsoleState;
use crate::state::view_slots::OpenView;

/// Limits of the keys that are read from the backup at a time.
const PAGE_KEYS: usize = 200;
const PAGE_BYTES: usize = 1 << 20;
/// Maximum number of keys that a preview lists for each action.
const LISTED_KEYS: u64 = 50;
/// Value size limit in the preview of a single key, in bytes.
const SINGLE_VALUE_BYTES: usize = 4096;

const PREVIEW_COMPACTED: &str =
    "the history has been compacted since the preview: preview the restore again";

/// Key in the source.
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

/// Where the keys to restore are read.
#[derive(Clone)]
enum Source {
    Backup(Arc<OpenView>),
    /// A past revision of the store itself.
    History(i64),
}

/// Pairs the selected keys of a backup with their versions at one revision of the cluster.
struct Comparison {
    console: Arc<ConsoleState>,
    auth_info: AuthInfo,
    source: Source,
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
        caller: &ConsoleCaller,
        request: &RestoreKeysRequest,
        revision: i64,
    ) -> Result<Self, ApiError> {
        Ok(Self {
            console: Arc::clone(console),
            auth_info: caller.auth_info(),
            source: match request.revision {
                None => Source::Backup(console.backup_views.get(&request.view, caller.user())?),
                Some(past @ 1..) => Source::History(past),
                Some(_) => return Err(ApiError::invalid("revision must be positive")),
            },
            key: decode_bytes("key", &request.key)?,
            is_prefix: request.is_prefix,
            revision,
            page: Vec::new().into_iter(),
            from: Vec::new(),
        })
    }

    /// Returns the next keys of the source; none at its end.
    async fn read_page(&self) -> Result<Vec<BackupKey>, StoreError> {
        let (key, from, is_prefix) = (self.key.clone(), self.from.clone(), self.is_prefix);
        match &self.source {
            Source::Backup(view) => {
                let page = view
                    .read(move |view| read_page(view, &key, is_prefix, &from))
                    .await;
                page.map_err(|error| StoreError::Unavailable(error.message))
            }
            Source::History(past) => self.read_history(*past).await,
        }
    }

    async fn read_history(&self, past: i64) -> Result<Vec<BackupKey>, StoreError> {
        let store = &self.console.store;
        let mut request = PrefixListingRequest {
            prefix: self.key.clone(),
            from: self.from.clone(),
            limit: if self.is_prefix { PAGE_KEYS } else { 1 },
            revision: past,
            ..PrefixListingRequest::default()
        };

        // A page is empty if it ends among deleted keys.
        let entries = loop {
            let listing = store.list(self.auth_info.clone(), request.clone()).await?;
            match listing.next {
                Some(next) if listing.entries.is_empty() => request.from = next,
                _ => break listing.entries,
            }
        };

        let mut page = Vec::new();
        let mut bytes = 0;
        for listed in listed_keys(entries) {
            if bytes >= PAGE_BYTES || !self.is_prefix && listed.pair.key != self.key {
                break;
            }

            bytes += listed.value_bytes;
            page.push(BackupKey {
                key: listed.pair.key.to_vec(),
                is_leased: listed.pair.lease != 0,
                value: store
                    .full_value(self.auth_info.clone(), listed, past)
                    .await?
                    .into(),
            });
        }
        Ok(page)
    }

    /// Returns the revision of the source, and the number of selected keys.
    async fn size(&self) -> Result<(i64, u64), ApiError> {
        let (key, is_prefix) = (self.key.clone(), self.is_prefix);
        match self.source.clone() {
            Source::Backup(view) => {
                let size = view.read(move |view| {
                    let total = if is_prefix { view.count(&key)? } else { 1 };
                    Ok((view.revision(), total))
                });
                size.await
            }
            Source::History(past) if is_prefix => {
                let outline = self
                    .console
                    .store
                    .outline(self.auth_info.clone(), &key, b"", past);
                Ok((past, outline.await?.entries))
            }
            Source::History(past) => Ok((past, 1)),
        }
    }

    async fn next(&mut self) -> Result<Option<ComparedKey>, StoreError> {
        if self.page.as_slice().is_empty() {
            let page = self.read_page().await?;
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
    let mut keys: Vec<(Vec<u8>, BackedUpVersion)> = view.keys(selected, from, PAGE_KEYS)?;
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
    Call {
        console, caller, ..
    }: Call,
    request: RestoreKeysRequest,
) -> Result<RestorePreview, ApiError> {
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
        let (source, command) = match comparison.source {
            Source::Backup(_) => ("backups", "kvorum backup browse"),
            Source::History(_) => ("history", "kvorum keys history KEY"),
        };
        let message = format!(
            "{} does not exist at this point of the {source}; if it was deleted, choose an earlier time or revision, \
             which `{command}` shows",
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
    Ok(preview)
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
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    request: RestoreKeysRequest,
) -> Result<Option<BulkChange>, ApiError> {
    if !(1..=console.member.status().revision).contains(&request.expected_revision) {
        return Err(ApiError::unprocessable(
            "expected_revision must be that of a preview",
        ));
    }
    let mut comparison = Comparison::new(&console, &caller, &request, request.expected_revision)?;
    let (revision, total) = comparison.size().await?;

    let kind = match comparison.source {
        Source::Backup(_) => BulkChangeKind::RestoreBackup,
        Source::History(_) => BulkChangeKind::Restore,
    };
    let permit = BulkPermit::acquire(
        &console.admin,
        requester(&console.gate, caller, peer)?,
        kind,
        &comparison.key,
        revision,
        total,
    )?;
    let selection = if request.is_prefix { "prefix" } else { "key" };
    let detail = format!(
        "{selection} {} from revision {revision}: started",
        quote(&comparison.key)
    );
    permit.record_start(detail).await;

    let status = permit.status();
    tokio::spawn(Admission::current().scope(async move {
        let result = restore(&console, &permit, &mut comparison, request.overwrite).await;
        permit.finish_and_record(&result).await
    }));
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
