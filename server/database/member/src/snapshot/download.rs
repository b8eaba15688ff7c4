//! Snapshots for clients: etcd's file format, consistent at one revision, created while writes continue.
//!
//! The snapshot reads a view of the state store after a flush of everything acknowledged before. The file is first
//! written to disk, because its length is part of the first message, and because a slow client must not pin memory or
//! pages of the state store.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvorum_core::auth::{AuthInfo, RequiredPermission};
use kvorum_core::etcd_version::STORAGE_VERSION;
use kvorum_core::raft_node::decode_conf_state;
use kvorum_core::replica::META_CONF_STATE;
use kvorum_core::state_machine::{restored_compact_revision, restored_finished_compaction};
use kvorum_core::{Error, StateMachine};
use kvorum_etcd_files::bbolt::{
    ConfState, DIGEST_BYTES, EtcdSnapshotWriter, Sha256Hasher, SnapshotTables,
};
use kvorum_storage::{DataDir, DiskFile, RealDisk, StateView, StorageError, temp_file};
use tokio::sync::mpsc;

use crate::handle::MaintenanceHandle;
use crate::runtime::free_space::DiskSpace;
use crate::snapshot::etcd_tables::etcd_tables;
use crate::snapshot::latest::{LatestVersions, Selected};
use crate::snapshot::site_state::{envelope_row, native_rows};
use crate::state::MemberState;
use crate::state::inputs::StoreInput;
use crate::state::memory::permits::{BlockedByOwnRequests, Permit};
use crate::state::memory::progress::ConnectionProgress;
use crate::state::store::recovery::state_machine_options;

/// Bytes of the file in one message, as in etcd.
const BLOB_BYTES: usize = 32 << 10;
/// Bytes that the snapshot's thread reads and passes on together, which saves most switches between the threads.
const BLOCK_BYTES: usize = 4 * BLOB_BYTES;
/// Maximum number of blocks queued for a client.
const QUEUE_LEN: usize = 2;
/// Disk space that must stay free for the log and the state, in bytes.
const RESERVE_BYTES: u64 = 32 << 20;
/// Bytes written between two checks of the free disk space.
pub(crate) const SPACE_CHECK_BYTES: u64 = 4 << 20;
/// Records written between two checks for a disconnected client.
const CANCEL_CHECK_RECORDS: u64 = 256;

/// Error from creating a snapshot.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SnapshotError {
    /// Rejected like any other request.
    #[error(transparent)]
    Rejected(#[from] Error),
    /// The downloads that it waits for are those of its own connection.
    #[error(transparent)]
    Blocked(#[from] BlockedByOwnRequests),
    /// The disk does not have enough space.
    #[error(
        "the disk of {dir} has no space for a snapshot: it needs about {needed_mib} MiB, {reserve_mib} MiB are \
         reserved for writes, and {free_mib} MiB are free; free some space or compact the history"
    )]
    DiskFull {
        /// Data directory.
        dir: String,
        /// Size of the snapshot, or the size written when space ran out.
        needed_mib: u64,
        /// Space that must stay free.
        reserve_mib: u64,
        /// Free space.
        free_mib: u64,
    },
    /// Acknowledged data was not flushed to the state store in time.
    #[error("timed out flushing the latest writes: the disk is full or too slow; try again")]
    FlushTimeout,
    /// The client has dropped the stream.
    #[error("the snapshot was canceled")]
    Canceled,
    /// The file cannot be created.
    #[error("{0}")]
    Storage(String),
}

impl From<StorageError> for SnapshotError {
    fn from(error: StorageError) -> Self {
        Self::Storage(error.to_string())
    }
}

/// Records that a snapshot has.
#[derive(Clone, Copy, Debug)]
enum Content {
    /// All of them, as in etcd.
    History,
    /// Those that [`LatestVersions`] selects.
    Latest { deleted_after: i64 },
}

/// Part of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotChunk {
    /// Bytes of the file that follow this part, without the digest at the end.
    pub remaining_bytes: u64,
    /// Content.
    pub blob: Bytes,
    /// Revision of the snapshot.
    pub revision: i64,
}

/// Bytes of a snapshot, followed by their SHA-256. Dropping it cancels the snapshot.
#[derive(Debug)]
pub struct SnapshotStream {
    blocks: mpsc::Receiver<Result<SnapshotChunk, SnapshotError>>,
    /// What is left of the last block.
    rest: Option<SnapshotChunk>,
}

impl SnapshotStream {
    /// Returns the next part, or `None` at the end.
    ///
    /// # Errors
    /// Returns an error if the disk has no space for the snapshot, the state store cannot be read, or the temporary
    /// file cannot be written or read.
    pub async fn next(&mut self) -> Result<Option<SnapshotChunk>, SnapshotError> {
        if self.rest.is_none() {
            self.rest = self.blocks.recv().await.transpose()?;
        }

        let Some(rest) = self
            .rest
            .as_mut()
            .filter(|rest| rest.blob.len() > BLOB_BYTES)
        else {
            return Ok(self.rest.take());
        };
        let blob = rest.blob.split_to(BLOB_BYTES);
        Ok(Some(SnapshotChunk {
            remaining_bytes: rest.remaining_bytes + rest.blob.len() as u64,
            blob,
            revision: rest.revision,
        }))
    }
}

impl MaintenanceHandle<'_> {
    /// Returns `true` if the temporary file of a backup's snapshot leaves space for puts. Blocks on the disk.
    ///
    /// [`snapshot`](Self::snapshot) is less strict, so that an administrator can still save a nearly full member.
    #[must_use]
    pub fn has_space_for_snapshot(self) -> bool {
        let shared = &self.handle.shared;
        DiskSpace::measure(shared)
            .fits_temp_file(estimate(shared, Content::Latest { deleted_after: 0 }))
    }

    /// Starts a snapshot with everything acknowledged before this call, once it is the turn of its `connection`.
    ///
    /// # Errors
    /// Returns an error if the caller lacks the root role, the member is stopping, the disk is too full, or the
    /// latest writes are not flushed in time.
    pub async fn snapshot(
        self,
        caller: &AuthInfo,
        connection: Option<Arc<ConnectionProgress>>,
    ) -> Result<SnapshotStream, SnapshotError> {
        let authorize = || (self.handle).authorize(caller, &[RequiredPermission::RootRole]);
        authorize()?;
        let permit = self.handle.shared.downloads.acquire(connection).await?;
        // The wait may have been long.
        authorize()?;

        self.wait_for_envelope().await;
        self.start_snapshot(Content::History, Some(permit)).await
    }

    /// Starts a snapshot for a backup, which is compacted at its own revision. Of the history, it has only the names of
    /// the keys that were deleted after the revision `deleted_after`. It waits for no download.
    ///
    /// # Errors
    /// Returns the errors of [`snapshot`](Self::snapshot). The stream fails with `Compacted` if a compaction overtakes it.
    pub async fn backup_snapshot(
        self,
        deleted_after: i64,
    ) -> Result<SnapshotStream, SnapshotError> {
        self.start_snapshot(Content::Latest { deleted_after }, None)
            .await
    }

    async fn start_snapshot(
        self,
        content: Content,
        permit: Option<Permit>,
    ) -> Result<SnapshotStream, SnapshotError> {
        let shared = self.handle.shared.clone();
        if shared.is_stopping() {
            return Err(Error::Stopped.into());
        }

        check_space(&shared.options.data_dir, estimate(&shared, content))?;
        flushed(&shared).await?;

        let (sender, blocks) = mpsc::channel(QUEUE_LEN);
        let work = move || run(shared, content, &sender, permit);
        let spawned = std::thread::Builder::new()
            .name("snapshot".into())
            .spawn(work);
        spawned.map_err(|e| SnapshotError::Storage(format!("failed to start a thread: {e}")))?;
        Ok(SnapshotStream { blocks, rest: None })
    }
}

/// Waits until everything visible now is flushed to the state store.
async fn flushed(shared: &MemberState) -> Result<(), SnapshotError> {
    let index = shared.store.read().visible_index().0;
    let mut done = shared.store.watch_flushed();
    let waited = done.wait_for(|flushed| *flushed >= index);
    shared.store_thread.push(StoreInput::Wake);

    match tokio::time::timeout(shared.options.request_timeout(), waited).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(_)) => Err(Error::Stopped.into()),
        Err(_) if shared.is_stopping() => Err(Error::Stopped.into()),
        Err(_) => Err(SnapshotError::FlushTimeout),
    }
}

/// Estimates the size of the file: the accounted size is bbolt's, and pages are not completely filled.
fn estimate(shared: &MemberState, content: Content) -> u64 {
    let store = shared.store.read();
    let history = store.history_usage();
    let omitted = match content {
        Content::History => 0,
        // The two records of a deleted key take less than twice its memory in the index.
        Content::Latest { .. } => history.data_bytes.saturating_sub(2 * history.index_bytes),
    };

    let logical = store.size().total().unsigned_abs().saturating_sub(omitted);
    logical + logical / 8
}

/// Returns an error if the disk has no space for `needed` more bytes.
pub(crate) fn check_space(dir: &Path, needed: u64) -> Result<(), SnapshotError> {
    let Some(free) = DataDir::free_bytes(dir) else {
        return Ok(());
    };
    if free >= needed.saturating_add(RESERVE_BYTES) {
        return Ok(());
    }

    Err(SnapshotError::DiskFull {
        dir: dir.display().to_string(),
        needed_mib: needed.div_ceil(1 << 20),
        reserve_mib: RESERVE_BYTES >> 20,
        free_mib: free >> 20,
    })
}

type Sender = mpsc::Sender<Result<SnapshotChunk, SnapshotError>>;

/// Creates and sends a snapshot, on its own thread.
fn run(shared: Arc<MemberState>, content: Content, sender: &Sender, permit: Option<Permit>) {
    let start = Instant::now();
    let written = write_temp_file(&shared, content, sender);
    let seconds = shared.telemetry.metrics().disk.snapshot.clone();

    // Release the member state, so that a slow client does not keep it alive.
    drop(shared);
    match written.and_then(|spooled| send(&spooled, sender)) {
        Ok(bytes) => {
            seconds.observe(start.elapsed().as_secs_f64());
            log_sent(bytes, start.elapsed());
        }
        Err(SnapshotError::Canceled) => tracing::info!("client canceled the snapshot"),
        Err(error) => {
            tracing::warn!(%error, "failed to send snapshot");
            // Fails if the client has disconnected.
            let _ = sender.blocking_send(Err(error));
        }
    }

    drop(permit);
}

fn log_sent(bytes: u64, elapsed: Duration) {
    tracing::info!(
        total_bytes = bytes,
        took_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX),
        "successfully sent database snapshot to client"
    );
}

/// Snapshot that is fully written to a temporary file.
struct Spooled {
    file: Arc<dyn DiskFile>,
    bytes: u64,
    revision: i64,
}

/// Writes the whole file.
fn write_temp_file(
    shared: &MemberState,
    content: Content,
    sender: &Sender,
) -> Result<Spooled, SnapshotError> {
    let disk = RealDisk::new(&shared.options.data_dir);
    let (file, path) = temp_file::create_unlinked(&disk)?;
    let mut writer = EtcdSnapshotWriter::new(file.clone(), path);

    // An empty store is at revision 1.
    let view = shared.store.file().view()?;
    let restored = view.tables()?;
    let mut tables = tables(shared, &restored)?;
    let last_change = view.last_revision()?.map_or(1, |revision| revision.main);
    let revision = last_change.max(tables.scheduled_compact.unwrap_or(0));

    let selection = match content {
        Content::Latest { deleted_after } if revision > 1 => {
            tables.scheduled_compact = Some(revision);
            Some(LatestVersions::new(revision, deleted_after))
        }
        _ => None,
    };
    write_records(shared, sender, &view, selection, &mut writer)?;
    writer.leases(&restored.leases)?;
    let bytes = writer.finish(&tables)?;
    tracing::info!(
        total_bytes = bytes,
        storage_version = STORAGE_VERSION,
        "sending database snapshot to client"
    );

    Ok(Spooled {
        file,
        bytes,
        revision,
    })
}

/// Writes the selected records, or all of them.
fn write_records(
    shared: &MemberState,
    sender: &Sender,
    view: &StateView<'_>,
    mut selection: Option<LatestVersions>,
    writer: &mut EtcdSnapshotWriter,
) -> Result<(), SnapshotError> {
    let mut count = 0u64;
    let mut next_check = SPACE_CHECK_BYTES;

    writer.records(|out| {
        view.try_records::<SnapshotError>(|record| {
            if out.bytes() >= next_check {
                next_check = out.bytes() + SPACE_CHECK_BYTES;
                check_space(&shared.options.data_dir, 0)?;
            }

            count += 1;
            if count.is_multiple_of(CANCEL_CHECK_RECORDS) {
                if sender.is_closed() {
                    return Err(SnapshotError::Canceled);
                }
                if shared.is_stopping() {
                    return Err(Error::Stopped.into());
                }
            }

            let selected = match &mut selection {
                Some(selection) => selection.select(&shared.store.read(), record),
                None => Selected::Whole,
            };
            let kv = match &selected {
                Selected::Nothing => return Ok(()),
                Selected::Whole => record.kv,
                Selected::Stub(kv) => kv,
            };
            out.record(record.revision, record.tombstone, kv)?;
            Ok(out.stamp(record.revision.main, record.stamp)?)
        })
    })?;

    if selection.is_some_and(|selection| shared.store.read().compacted() > selection.revision) {
        return Err(Error::Compacted.into());
    }
    Ok(())
}

/// Returns the metadata in etcd's form.
fn tables(
    shared: &MemberState,
    restored: &kvorum_core::backend::RecoveredState,
) -> Result<SnapshotTables, SnapshotError> {
    let mut machine = StateMachine::new(state_machine_options(&shared.options));
    machine.restore_tables(restored);
    let mut native_rows = native_rows(shared, machine.ca(), machine.console());
    native_rows.extend(envelope_row(shared));

    Ok(SnapshotTables {
        consistent_index: restored.applied.0,
        term: restored.term.0,
        conf_state: Some(conf_state(restored)?),
        scheduled_compact: restored_compact_revision(restored),
        finished_compact: restored_finished_compaction(restored),
        storage_version: Some(STORAGE_VERSION.into()),
        cluster_version: machine.cluster_version().map(full_version),
        native_rows,
        ..etcd_tables(&machine)
    })
}

fn conf_state(restored: &kvorum_core::backend::RecoveredState) -> Result<ConfState, SnapshotError> {
    let stored = restored.meta.iter().find(|(key, _)| key == META_CONF_STATE);
    let Some((_, stored)) = stored else {
        return Ok(ConfState::default());
    };

    let state =
        decode_conf_state(stored).map_err(|error| SnapshotError::Storage(error.to_string()))?;
    Ok(ConfState {
        voters: state.voters,
        learners: state.learners,
        voters_outgoing: state.voters_outgoing,
        learners_next: state.learners_next,
        auto_leave: state.auto_leave,
    })
}

/// Returns a version with three numbers, as etcd stores it.
fn full_version(version: &str) -> String {
    match version.split('.').count() {
        2 => format!("{version}.0"),
        _ => version.to_owned(),
    }
}

/// Sends the file to the client, followed by its digest.
fn send(spooled: &Spooled, sender: &Sender) -> Result<u64, SnapshotError> {
    let Spooled {
        file,
        bytes,
        revision,
    } = spooled;
    let bytes = *bytes;
    let revision = *revision;
    let mut digest = Sha256Hasher::default();
    let mut sent = 0;
    while sent < bytes {
        let remaining = usize::try_from(bytes - sent).unwrap_or(BLOCK_BYTES);
        let mut blob = vec![0; remaining.min(BLOCK_BYTES)];
        let read = file.read_at(sent, &mut blob);
        read.map_err(|e| {
            SnapshotError::Storage(format!("failed to read the temporary snapshot file: {e}"))
        })?;
        digest.update(&blob);
        sent += blob.len() as u64;

        let chunk = SnapshotChunk {
            remaining_bytes: bytes - sent,
            blob: blob.into(),
            revision,
        };
        if sender.blocking_send(Ok(chunk)).is_err() {
            return Err(SnapshotError::Canceled);
        }
    }

    let digest: [u8; DIGEST_BYTES] = digest.finish();
    let last = SnapshotChunk {
        remaining_bytes: 0,
        blob: Bytes::copy_from_slice(&digest),
        revision,
    };
    let result = sender.blocking_send(Ok(last));
    result.map(|()| bytes).map_err(|_| SnapshotError::Canceled)
}
