//! Notices files that have disappeared from the target. It runs beside the writer, and downloads no backup.
//!
//! The files that the latest restore starts and ends with are looked up every minute. All files are listed if one of those is
//! missing, after a start, with each requested snapshot, and daily. What a difference costs is for `losses` to say.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use kvorum_pki::recovery_key::BackupKey;
use tokio::task::JoinHandle;
use tracing::{debug, warn};

use super::error::BackupError;
use super::writer::Writer;
use crate::backup_target::{BackupTarget, NameRange, TargetError};
use crate::catalog::{Comparison, FileIndex};
use crate::format::{BackupFile, Entry, EntryKind};

const LOOKUP_INTERVAL: Duration = Duration::from_mins(1);
const FULL_LISTING_INTERVAL: Duration = Duration::from_hours(24);

/// Schedule and progress of the inspections.
pub(super) struct Inspection {
    /// Its result is `None` if no listing was needed.
    job: Option<JoinHandle<Result<Option<FileIndex>, TargetError>>>,
    next_start: Instant,
    next_listing: Instant,
}

impl Default for Inspection {
    fn default() -> Self {
        Self {
            job: None,
            next_start: Instant::now(),
            next_listing: Instant::now(),
        }
    }
}

impl Drop for Inspection {
    fn drop(&mut self) {
        self.cancel();
    }
}

impl Inspection {
    pub(super) fn cancel(&mut self) {
        if let Some(job) = self.job.take() {
            job.abort();
        }
    }

    /// Makes a listing of all files due.
    pub(super) fn request(&mut self) {
        *self = Self::default();
    }

    /// Starts an inspection if one is due. `snapshot` is the newest one of the writer's timeline.
    pub(super) fn start(&mut self, writer: &Writer, snapshot: Option<Entry>, key: &BackupKey) {
        let now = Instant::now();
        if self.job.is_some() || now < self.next_start {
            return;
        }
        self.next_start = now + LOOKUP_INTERVAL;

        let mut essential = Vec::from_iter(snapshot.as_ref().map(Entry::content));
        essential.extend(
            snapshot
                .into_iter()
                .chain(writer.head)
                .map(BackupFile::Entry),
        );
        let is_due = self.next_listing <= now;
        let (folder, key) = (writer.site.folder.clone(), key.clone());
        let index = FileIndex::new(&writer.site.catalog);

        self.job = Some(tokio::spawn(async move {
            if is_due || is_any_missing(&folder, &essential).await {
                list(&folder, &key, index).await.map(Some)
            } else {
                Ok(None)
            }
        }));
    }

    /// Returns how the files differ from the writer's catalog, if a listing has finished.
    pub(super) async fn collect(&mut self, writer: &Writer) -> Option<Comparison> {
        let job = self.job.take_if(|job| job.is_finished())?;
        let result = job.await.map_err(BackupError::from);

        match result.and_then(|listed| Ok(listed?)) {
            Ok(files) => {
                let comparison = writer.site.catalog.compare(&files?);
                self.next_listing = Instant::now() + FULL_LISTING_INTERVAL;
                Some(comparison)
            }
            Err(error) => {
                warn!(%error, "failed to list the backup files; retrying");
                None
            }
        }
    }
}

async fn is_any_missing(folder: &BackupTarget, files: &[BackupFile]) -> bool {
    for file in files {
        // The entry of a snapshot is an empty file, which has no first byte.
        let found = match file {
            BackupFile::Entry(entry) if entry.kind == EntryKind::Snapshot => {
                folder.get(*file).await.map(drop)
            }
            _ => folder.get_part(*file, 0..1).await.map(drop),
        };

        match found {
            Ok(()) => {}
            Err(TargetError::Store {
                cause: object_store::Error::NotFound { .. },
                ..
            }) => return true,
            Err(error) => debug!(%error, "failed to look up a backup file"),
        }
    }
    false
}

async fn list(
    folder: &BackupTarget,
    key: &BackupKey,
    mut index: FileIndex,
) -> Result<FileIndex, TargetError> {
    let add = |name: String, _| {
        if let Some(file) = BackupFile::parse(&name) {
            index.add(file, |entry| entry.signed(key, folder.name()) == *entry);
        }
        ControlFlow::Continue(())
    };
    folder.scan(&NameRange::default(), add).await?;

    // A disk that is not mounted has not lost its files.
    folder.check_exists().await?;
    Ok(index)
}
