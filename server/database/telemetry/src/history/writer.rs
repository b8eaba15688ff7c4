//! Saves the history, rarely enough to spare flash storage.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use kvorum_storage::SlotFile;

use super::History;
use crate::metrics::MemberMetrics;

/// Interval between writes to the file on an idle member. Each rewrites about eight disk pages: 940 KB in an hour.
/// After a crash, it is also the uncertainty of the outage's start, which `availability` allows for.
const IDLE_INTERVAL: Duration = Duration::from_secs(128);
/// Interval between writes to the file on a member that is applying writes.
const BUSY_INTERVAL: Duration = Duration::from_secs(8);

/// Writes the metrics history to its file.
#[derive(Debug)]
pub struct HistoryWriter {
    file: Option<SlotFile>,
    written: Instant,
    synced: Instant,
    /// Number of applied writes when the file was last written.
    puts: u64,
    has_failed: bool,
}

impl HistoryWriter {
    pub(super) fn new(file: Option<SlotFile>) -> Self {
        Self {
            file,
            written: Instant::now(),
            synced: Instant::now(),
            puts: 0,
            has_failed: false,
        }
    }

    /// Writes pending slots if they are due or the member is stopping. A failure is logged once and is not fatal.
    pub fn tick(&mut self, history: &History, metrics: &MemberMetrics, is_stopping: bool) {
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
