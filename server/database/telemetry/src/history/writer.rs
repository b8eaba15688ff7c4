//! Saves the history, rarely enough to spare flash storage.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use kvorum_storage::{Disk, SlotFile};

use super::{History, copy_files};
use crate::metrics::MemberMetrics;

/// Interval between writes to the file on an idle member. Each rewrites about eight disk pages: 940 KB in an hour.
/// After a crash, it is also the uncertainty of the outage's start, which `availability` allows for.
const IDLE_INTERVAL: Duration = Duration::from_secs(128);
/// Interval between writes to the file on a member that is applying writes.
const BUSY_INTERVAL: Duration = Duration::from_secs(8);
/// Interval between writes of the copies while their members run, and so keep their own points.
const COPIES_INTERVAL: Duration = Duration::from_hours(1);

/// Writes the metrics history to its files.
#[derive(Debug)]
pub struct HistoryWriter {
    disk: Arc<dyn Disk>,
    file: Option<SlotFile>,
    copies_written: Instant,
    written: Instant,
    synced: Instant,
    /// Number of applied writes when the file was last written.
    puts: u64,
    has_failed: bool,
}

impl HistoryWriter {
    pub(super) fn new(disk: Arc<dyn Disk>, file: Option<SlotFile>) -> Self {
        Self {
            disk,
            file,
            copies_written: Instant::now(),
            written: Instant::now(),
            synced: Instant::now(),
            puts: 0,
            has_failed: false,
        }
    }

    /// Writes pending slots if they are due or the member is stopping. A failure is logged once and is not fatal.
    pub fn tick(&mut self, history: &History, metrics: &MemberMetrics, is_stopping: bool) {
        self.write_own(history, metrics, is_stopping);
        if history.saves_copies.load(Ordering::Relaxed) {
            self.write_copies(history, is_stopping);
        }
    }

    fn write_copies(&mut self, history: &History, is_stopping: bool) {
        let mut recorder = history.recorder.lock();
        let is_due = is_stopping || recorder.peers.has_news();
        if !is_due && self.copies_written.elapsed() < COPIES_INTERVAL {
            return;
        }

        let updates = recorder.peers.take_updates();
        drop(recorder);
        self.copies_written = Instant::now();

        for (file, update) in updates {
            if let Err(error) = copy_files::write(&*self.disk, file, &update) {
                tracing::warn!(%error, "failed to write the metrics history of a peer");
                history.recorder.lock().peers.forget_file(file);
            }
        }
    }

    fn write_own(&mut self, history: &History, metrics: &MemberMetrics, is_stopping: bool) {
        let Some(file) = &self.file else { return };
        let puts = metrics.writes.load(Ordering::Relaxed);
        let interval = if puts == self.puts {
            IDLE_INTERVAL
        } else {
            BUSY_INTERVAL
        };

        let mut recorder = history.recorder.lock();
        let is_due = is_stopping || recorder.has_new_event();
        if !is_due && self.written.elapsed() < interval {
            return;
        }

        let series = recorder.take_unwritten();
        drop(recorder);
        self.written = Instant::now();
        // Some hosts delay writeback by minutes. After a power cut, the outage would then seem to start that much earlier,
        // or continue one that had ended. An idle member is spared the wear.
        let should_sync = is_due || puts != self.puts && self.synced.elapsed() >= IDLE_INTERVAL;
        self.puts = puts;
        let mut result = series
            .iter()
            .try_for_each(|(first, slots)| file.write(*first, slots));
        if should_sync {
            self.synced = self.written;
            result = result.and_then(|()| file.sync());
        }
        if let Err(error) = &result
            && !self.has_failed
        {
            tracing::warn!(%error, "failed to write metrics history");
        }

        self.has_failed = result.is_err();
    }
}
