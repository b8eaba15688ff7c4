//! Notices files that have disappeared from the target, or are corrupt. It runs beside the writer.
//!
//! The files that the latest restore starts and ends with are looked up every minute, and all that it needs are read again in
//! rounds; see `rereading`. Between two rounds, the new ones are read hourly. All files are listed if one of those is missing or
//! corrupt, after a start, with each requested snapshot, and daily. A listing leaves out the corrupt files, and what that
//! costs is for `losses` to say.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use kvorum_pki::recovery_key::BackupKey;
use kvorum_types::Timestamp;
use tokio::task::JoinHandle;
use tracing::{debug, warn};

use super::rereading::{ROUND_INTERVAL_MIN, Rereading, RoundCost, within_budget};
use super::writer::Writer;
use crate::backup_target::{BackupTarget, NameRange, TargetError};
use crate::catalog::{Comparison, FileIndex};
use crate::format::{BackupFile, Entry, EntryKind};

const LOOKUP_INTERVAL: Duration = Duration::from_mins(1);
const FULL_LISTING_INTERVAL: Duration = Duration::from_hours(24);

/// What decides whether a round of reading is due.
#[derive(Clone, Copy)]
pub(super) struct RoundSchedule {
    pub(super) now: Timestamp,
    /// Start of the last round of any member. An interrupted one counts, or restarts would repeat its download without end.
    pub(super) last_round: Timestamp,
    pub(super) snapshot_interval: Duration,
}

/// Result of an inspection.
pub(super) struct Findings {
    /// How the files differ from the writer's catalog, if they were listed.
    pub(super) comparison: Option<Comparison>,
}

/// The files that were listed, or `None` if no listing was needed.
type Listed = Result<Option<FileIndex>, TargetError>;

/// Schedule and progress of the inspections.
pub(super) struct Inspection {
    /// It has `rereading` while it runs.
    job: Option<JoinHandle<(Rereading, Listed)>>,
    rereading: Rereading,
    next_start: Instant,
    next_listing: Instant,
    /// Whether no round has been considered since the start or the last request.
    is_first: bool,
    /// When the files that are newer than the last round are read next.
    next_new_files: Instant,
    /// Order of the last of those that was read.
    read_to: i64,
    /// Whether an administrator may have repaired the corrupt files.
    is_requested: bool,
}

impl Default for Inspection {
    fn default() -> Self {
        Self {
            job: None,
            rereading: Rereading::default(),
            next_start: Instant::now(),
            next_listing: Instant::now(),
            is_first: true,
            next_new_files: Instant::now() + ROUND_INTERVAL_MIN,
            read_to: 0,
            is_requested: false,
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
        self.rereading = Rereading::default();
    }

    /// Makes a listing of all files due, and reads the corrupt ones again.
    pub(super) fn request(&mut self) {
        *self = Self::default();
        self.is_requested = true;
    }

    #[cfg(test)]
    pub(super) fn skip_wait(&mut self) {
        self.next_start = Instant::now();
    }

    /// Lets an hour, or a day, pass for everything but the rounds.
    #[cfg(test)]
    pub(super) fn skip_to(&mut self, is_next_day: bool) {
        self.next_new_files = Instant::now();
        if is_next_day {
            self.next_listing = Instant::now();
        }
    }

    #[cfg(test)]
    pub(super) fn is_idle(&self) -> bool {
        self.job.is_none() && self.rereading.is_done()
    }

    pub(super) fn is_due(&self) -> bool {
        self.job.is_none() && self.next_start <= Instant::now()
    }

    /// Starts an inspection. Without a `schedule`, no round begins. Returns `true` if one does.
    pub(super) fn start(
        &mut self,
        writer: &Writer,
        key: &BackupKey,
        schedule: Option<RoundSchedule>,
    ) -> bool {
        let now = Instant::now();

        // A due listing comes first, because its result must not wait for a round.
        let is_listing_due = self.next_listing <= now;
        let needed = writer.latest_files();
        let (folder, key) = (writer.site.folder.clone(), key.clone());
        let schedule = schedule.filter(|_| !is_listing_due && self.rereading.is_done());
        let begins_round =
            schedule.is_some_and(|schedule| self.queue_files(&folder, &needed, schedule));
        self.next_start = now + LOOKUP_INTERVAL;

        let ends = Vec::from_iter(needed.first().into_iter().chain(needed.last()));
        let contents = Vec::from_iter(ends.iter().map(|entry| entry.content()));
        let entries = ends.into_iter().copied().chain(writer.head);
        let mut essential = Vec::from_iter(entries.map(BackupFile::Entry).chain(contents.clone()));
        essential.sort();
        essential.dedup();

        let index = FileIndex::new(&writer.site.catalog);
        let mut rereading = std::mem::take(&mut self.rereading);
        let (deadline, is_requested) = (self.next_start, self.is_requested);

        self.job = Some(tokio::spawn(async move {
            let inspect = async {
                let needs_listing = is_listing_due
                    || is_any_missing(&folder, &essential).await
                    || rereading.advance(&folder, &contents, deadline).await?;
                if !needs_listing {
                    return Ok(None);
                }

                let (index, mut corrupt) = list(&folder, &key, index).await?;
                corrupt.retain(|entry| {
                    let (known, file) = (folder.known(), entry.content());
                    is_requested
                        || known.is_replaced(file)
                        || (is_listing_due && known.is_unreadable(file))
                });
                rereading.add(corrupt);
                Ok(Some(index))
            };
            let listed = inspect.await;
            (rereading, listed)
        }));
        begins_round
    }

    /// Queues all `needed` files if a round is due, and returns `true` then. Otherwise queues the unread ones, once an hour.
    fn queue_files(
        &mut self,
        folder: &BackupTarget,
        needed: &[Entry],
        schedule: RoundSchedule,
    ) -> bool {
        let Some((snapshot, later)) = needed.split_first() else {
            return false;
        };

        // The snapshot was read when it was saved. The distance, because the clock may have been set back.
        let [since_round, since_snapshot] =
            [schedule.last_round, snapshot.time].map(|time| schedule.now.distance(time));
        let cost = RoundCost::of(folder, needed);
        let is_due = since_round.min(since_snapshot) >= cost.interval(schedule.snapshot_interval);

        let begins_round = (std::mem::take(&mut self.is_first) && cost.is_small()) || is_due;
        let files = if begins_round {
            needed.to_vec()
        } else if self.next_new_files <= Instant::now() {
            // An order is the time at which the file was written.
            let read_to = self.read_to.max(schedule.last_round.unix_ms());
            let unread = later.iter().filter(|entry| entry.order > read_to);
            within_budget(folder, unread.copied().collect())
        } else {
            return false;
        };

        self.next_new_files = Instant::now() + ROUND_INTERVAL_MIN;
        self.read_to = files.last().map_or(self.read_to, |entry| entry.order);
        self.rereading.add(files);
        begins_round
    }

    /// Returns the result of an inspection that has ended.
    pub(super) async fn collect(&mut self, writer: &Writer) -> Option<Findings> {
        let job = self.job.take_if(|job| job.is_finished())?;
        let Ok((rereading, listed)) = job.await else {
            self.cancel();
            return None;
        };
        self.rereading = rereading;

        let mut findings = Findings { comparison: None };
        match listed {
            Ok(Some(files)) => {
                let now = Instant::now();
                // The lookups and the round have waited for a listing that was due.
                if self.next_listing <= now {
                    self.next_start = now;
                }
                self.next_listing = now + FULL_LISTING_INTERVAL;
                self.is_requested = false;
                findings.comparison = Some(writer.site.catalog.compare(&files));
            }
            Ok(None) => {}
            Err(error) => warn!(%error, "failed to inspect the backup files; retrying"),
        }
        Some(findings)
    }
}

async fn is_any_missing(folder: &BackupTarget, files: &[BackupFile]) -> bool {
    for file in files {
        match folder.size_of(*file).await {
            Ok(bytes) if folder.accepts(*file, bytes) => {}
            Ok(_) => return true,
            Err(error) if error.is_not_found() => return true,
            Err(error) => debug!(%error, "failed to look up a backup file"),
        }
    }
    false
}

/// Adds all intact files to `index`. Also returns the entries whose content is known to be corrupt.
async fn list(
    folder: &BackupTarget,
    key: &BackupKey,
    mut index: FileIndex,
) -> Result<(FileIndex, Vec<Entry>), TargetError> {
    // Whether the snapshot of an entry is corrupt may show only later in the listing.
    let mut suspects = Vec::new();
    let add = |name: String, bytes| {
        if let Some(file) = BackupFile::parse(&name) {
            let is_intact = folder.accepts(file, bytes);
            if is_intact {
                index.add(file, |entry| entry.signed(key, folder.name()) == *entry);
            }
            if let BackupFile::Entry(entry) = file
                && (!is_intact || entry.kind == EntryKind::Snapshot)
            {
                suspects.push(entry);
            }
        }
        ControlFlow::Continue(())
    };
    folder.scan(&NameRange::default(), add).await?;

    // A disk that is not mounted has not lost its files.
    folder.check_exists().await?;
    suspects.retain(|entry| folder.known().has_fault(entry.content()));
    Ok((index, suspects))
}
