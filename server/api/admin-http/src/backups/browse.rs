//! Routes that open the backups at one point, list their keys, and close them.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use data_encoding::HEXLOWER;
use futures_util::{StreamExt as _, stream};
use kvorum_admin::audit::{AuditRecord, run_to_completion};
use kvorum_admin_api::backups::{
    BackupEntry, BackupListing, BackupViewRef, BackupViewStatus, OpenBackupRequest,
};
use kvorum_admin_api::display::escaped;
use kvorum_admin_api::queries::{BackupKeysQuery, BackupViewQuery};
use kvorum_admin_api::{ByteString, ErrorCode, KeyMask, base64};
use kvorum_backup::{BackupFile, BackupView, DecryptionKeys, RestorePoint, ViewPlan, ViewSource};
use kvorum_keys::store::PREVIEW_BYTES;
use kvorum_keys::store::open_backups::OpenView;
use kvorum_keys::text::truncate_utf8;
use kvorum_keys::values::masking::key_mask;
use kvorum_member::AdminError;
use kvorum_member::request_memory::{self, RequestMemory};
use kvorum_proto::AuditOperation;
use tokio::sync::mpsc;

use super::source::BackupSource;
use crate::call::{Call, record};
use crate::login::ConsoleCaller;
use crate::state::ConsoleState;

/// Number of folders and keys per page.
const PAGE_ENTRIES: usize = 100;
/// Number of files that are opened concurrently. Most change logs are tiny, and each costs a round trip to S3.
const FILES_IN_FLIGHT: usize = 16;
/// Number of those files whose second, larger part is read concurrently.
const PARTS_IN_FLIGHT: usize = 3;
/// Memory for those parts, the cache of a view's index, and a large record, in bytes.
const OPENING_BYTES: usize = 12 << 20;

/// Part of a file, or `None` at its end.
type Part = Result<Option<Bytes>, AdminError>;

/// Starts opening a backup in the background. Audited, because it reveals deleted keys.
pub(crate) async fn open(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    request: OpenBackupRequest,
) -> Result<BackupViewRef, AdminError> {
    if request.unix_ms.is_some() && request.revision.is_some() {
        return Err(AdminError::unprocessable(
            "specify a time or a revision, not both",
        ));
    }

    let source = BackupSource::readable(&console).await?;
    let (plan, keys) = source.plan(request).await?;

    let view = run_to_completion(async move {
        let attempt = AuditRecord {
            operation: AuditOperation::BackupOpened,
            detail: format!(
                "{}, timeline {}",
                describe(plan.files.point),
                plan.files.timeline
            ),
        };
        record(
            &console.gate,
            &caller,
            &peer,
            attempt,
            &Ok::<(), AdminError>(()),
        )
        .await?;

        start(&console, &caller, source, plan, keys)
    });
    Ok(BackupViewRef { view: view.await? })
}

fn describe(point: RestorePoint) -> String {
    match point {
        RestorePoint::Latest => "latest state".to_owned(),
        RestorePoint::Revision(revision) => format!("at revision {revision}"),
        RestorePoint::Time(time) => format!("as of {time}"),
    }
}

/// Starts the download and the indexing, and returns the ID of the view. The keys are dropped when they end.
fn start(
    console: &ConsoleState,
    caller: &ConsoleCaller,
    source: BackupSource,
    plan: ViewPlan,
    keys: DecryptionKeys,
) -> Result<String, AdminError> {
    let mut id = [0; 16];
    getrandom::fill(&mut id)
        .map_err(|error| AdminError::new(ErrorCode::Internal, error.to_string()))?;
    let id = HEXLOWER.encode(&id);
    let view = console
        .store
        .backups()
        .add(&id, caller.user().unwrap_or_default());

    let (sender, receiver) = mpsc::channel(1);
    let files = plan.files().collect();
    let memory = request_memory::current();
    tokio::spawn(async move {
        if let Err(error) = download(source, files, &sender, memory).await {
            let _ = sender.send(Err(error)).await;
        }
    });

    let dir = console
        .admin
        .process
        .backup_service
        .host()
        .allowed_paths
        .data_dir
        .clone();
    let build = request_memory::spawn_blocking(move || {
        let mut download = Download { receiver, view };
        let built = BackupView::build(&dir, &plan, &keys, &mut download);
        let _ = download
            .view
            .result
            .set(built.map_err(|error| error.to_string()));
    });
    tokio::spawn(request_memory::inherit(build));
    Ok(id)
}

/// Sends the parts of all files, until the receiver is dropped. Each waits until the view has the `memory` for it.
async fn download(
    source: BackupSource,
    files: Vec<BackupFile>,
    sender: &mpsc::Sender<Part>,
    memory: Option<RequestMemory>,
) -> Result<(), AdminError> {
    // Spawned, so that their timeouts do not expire while a large file is being sent.
    let (opener, reader) = (source.clone(), source.clone());
    let mut opened = stream::iter(files)
        .map(move |file| run_to_completion(opener.clone().open(file)))
        .buffered(FILES_IN_FLIGHT)
        .map(move |open| {
            let reader = reader.clone();
            run_to_completion(async move { reader.read_ahead(open?).await })
        })
        .buffered(PARTS_IN_FLIGHT);

    while let Some(file) = opened.next().await {
        let mut parts = pin!(source.clone().parts(file?));
        loop {
            if let Some(memory) = &memory {
                // A change log is collected, and then decrypted and decoded as a whole.
                let bytes = OPENING_BYTES + 2 * memory.measured_bytes();
                memory.reserve_ahead(bytes).await?;
            }

            let part = parts.next().await.transpose()?;
            let is_last = part.is_none();
            if sender.send(Ok(part)).await.is_err() {
                return Ok(());
            }
            if is_last {
                break;
            }
        }
    }
    Ok(())
}

/// Receiving end of [`download`].
struct Download {
    receiver: mpsc::Receiver<Part>,
    view: Arc<OpenView>,
}

impl ViewSource for Download {
    fn next_part(&mut self) -> io::Result<Option<Bytes>> {
        let copy = |received: &Option<Part>| match received {
            Some(Ok(Some(part))) => Some(Ok(Some(Bytes::copy_from_slice(part)))),
            other => other.clone(),
        };
        let part = request_memory::copy_in(|| self.receiver.blocking_recv(), copy)
            .filter(|_| !self.is_canceled())
            .ok_or_else(|| io::Error::other("canceled"))?
            .map_err(|error| io::Error::other(error.message))?;

        let bytes = part.as_ref().map_or(0, |part| part.len() as u64);
        self.view.read_bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(part)
    }

    fn is_canceled(&self) -> bool {
        self.view.is_closed.load(Ordering::Relaxed)
    }
}

/// Returns the progress of opening a backup.
pub(crate) async fn status(
    Call {
        console, caller, ..
    }: Call,
    query: BackupViewQuery,
) -> Result<BackupViewStatus, AdminError> {
    let view = console.store.backups().get(&query.view, caller.user())?;
    Ok(view.status())
}

/// Closes a backup, which frees its files.
pub(crate) async fn close(
    Call { console, .. }: Call,
    request: BackupViewRef,
) -> Result<(), AdminError> {
    console.store.backups().close(&request.view);
    Ok(())
}

/// Returns one page of the folders and keys in an open backup.
pub(crate) async fn list(
    Call {
        console, caller, ..
    }: Call,
    query: BackupKeysQuery,
) -> Result<BackupListing, AdminError> {
    let view = console.store.backups().get(&query.view, caller.user())?;
    let (Some(prefix), Some(from)) = (
        base64::decode(&query.prefix64),
        base64::decode(&query.cursor),
    ) else {
        return Err(AdminError::invalid("prefix64 and cursor must be base64"));
    };

    let mask = key_mask(&console.member);
    let listing = view.read(move |view| list_page(view, &mask, &prefix, &from));
    listing.await
}

fn list_page(
    view: &BackupView,
    mask: &KeyMask,
    prefix: &[u8],
    from: &[u8],
) -> io::Result<BackupListing> {
    let (entries, next) = view.list(prefix, from, PAGE_ENTRIES)?;
    let mut listing = BackupListing {
        next_cursor: next.as_deref().map(base64::encode_url),
        ..BackupListing::default()
    };
    if from.is_empty() {
        listing.before_deletion = view.before_deletion(prefix)?;
    }

    for entry in entries {
        let shown = entry.version.filter(|_| !mask.is_masked(&entry.key));
        let start = shown
            .map(|version| view.value(version, PREVIEW_BYTES + 1))
            .transpose()?;

        listing.entries.push(BackupEntry {
            key: ByteString::new(&entry.key),
            is_folder: entry.is_folder,
            keys: entry.keys,
            deleted_keys: entry.deleted_keys,
            bytes: entry.bytes,
            value: start.map(|start| excerpt(&start, PREVIEW_BYTES)),
        });
    }
    Ok(listing)
}

/// Returns the start of a value as unambiguous text.
fn excerpt(value: &[u8], bytes_max: usize) -> String {
    let ellipsis = if value.len() > bytes_max { "…" } else { "" };
    escaped(truncate_utf8(value, bytes_max)) + ellipsis
}
