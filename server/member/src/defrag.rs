//! Online defragmentation: rewrites the state file when most of it is free, as after a large compaction.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use kvorum_storage::{DefragStep, Defragmenter, StorageError};

use crate::disk_report;
use crate::free_space::DiskSpace;
use crate::member_state::MemberState;

/// Interval between checks of the file size.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);
/// Smallest gain that is worth a copy, bytes.
const WORTH_BYTES: u64 = 64 << 20;
/// The same while the disk is too full for puts, which any gain may bring back.
const WORTH_BYTES_WHEN_FULL: u64 = 8 << 20;
/// Disk space that must stay free beside the copy then, bytes.
const RESERVE_BYTES: u64 = 16 << 20;
/// Bytes copied per step. With the pause after each step this is at most 25 MB/s, which does not delay writes of the
/// log.
const STEP_BYTES: usize = 512 << 10;
const STEP_PAUSE: Duration = Duration::from_millis(20);
/// Pause after a failed copy.
const RETRY_INTERVAL: Duration = Duration::from_secs(600);

/// Defragmentation in progress, or the time of the next check. Owned by the store thread.
#[derive(Debug)]
pub(crate) struct DefragScheduler {
    copy: Option<(Defragmenter, Instant)>,
    look_at: Instant,
    /// Gain that seemed to be left after the last copy, because the data in use was underestimated. Does not count again.
    false_gain_bytes: u64,
}

impl DefragScheduler {
    pub(crate) fn new() -> Self {
        Self {
            copy: None,
            look_at: Instant::now(),
            false_gain_bytes: 0,
        }
    }

    /// Returns the pause before the next step of a copy in progress.
    pub(crate) fn pause(&self) -> Option<Duration> {
        self.copy.as_ref().map(|_| STEP_PAUSE)
    }

    /// Cancels a copy in progress to free its disk space.
    pub(crate) fn cancel(&mut self) {
        if self.copy.is_some() {
            self.give_up();
        }
    }

    fn give_up(&mut self) {
        self.copy = None;
        self.look_at = Instant::now() + RETRY_INTERVAL;
    }

    /// Copies the next part, or checks if a copy is worthwhile.
    ///
    /// # Errors
    /// Returns an error if the stored data is damaged. After other errors the copy is canceled and tried again later.
    pub(crate) fn turn(&mut self, shared: &MemberState) -> Result<(), StorageError> {
        let stepped = match &mut self.copy {
            Some((copy, begun)) => copy.step(STEP_BYTES).map(|step| (step, begun.elapsed())),
            None => return self.look(shared),
        };
        match stepped {
            Ok((DefragStep::More, _)) => {}
            Ok((DefragStep::Superseded, _)) => self.copy = None,
            Ok((DefragStep::Done { before, after }, took)) => {
                self.copy = None;
                self.false_gain_bytes = after.saturating_sub(needed_bytes(shared).1);
                let meters = &shared.meters.disk;
                meters.defrag.observe(took.as_secs_f64());
                tracing::info!(
                    before_bytes = before,
                    after_bytes = after,
                    took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
                    "defragmented the state file"
                );
            }
            Err(error) if error.is_damage() => return Err(error),
            Err(error) => {
                tracing::warn!(%error, "the state file could not be defragmented; trying again later");
                self.give_up();
            }
        }
        Ok(())
    }

    fn look(&mut self, shared: &MemberState) -> Result<(), StorageError> {
        if Instant::now() < self.look_at {
            return Ok(());
        }
        self.look_at = Instant::now() + LOOK_INTERVAL;
        let (in_use, needed) = needed_bytes(shared);
        let file = shared.state.file_bytes()?;
        let gain = file.saturating_sub(needed);
        let space = DiskSpace::of(shared);
        // The copy must not be the reason for which puts are rejected.
        let (worth, fits) = match shared.published.disk_full.load(Ordering::SeqCst) {
            false => (WORTH_BYTES.max(file / 2), space.fits_file(needed)),
            true => (WORTH_BYTES_WHEN_FULL, space.free >= needed + RESERVE_BYTES),
        };
        if !fits || gain < self.false_gain_bytes + worth {
            return Ok(());
        }
        match Defragmenter::new(shared.state.clone()) {
            Ok(copy) => {
                tracing::info!(
                    file_bytes = file,
                    in_use_bytes = in_use,
                    "much of the state file is free: defragmenting it"
                );
                self.copy = Some((copy, Instant::now()));
            }
            Err(error) => {
                tracing::warn!(%error, "the state file could not be defragmented; trying again later");
                self.give_up();
            }
        }
        Ok(())
    }
}

/// Returns the size of the data in use, and of a file that contains only this, bytes.
fn needed_bytes(shared: &MemberState) -> (u64, u64) {
    let in_use = u64::try_from(shared.store.read().size().in_use()).unwrap_or(0);
    (in_use, in_use + in_use / 4 + (8 << 20))
}

/// Returns about how much of the state file is free and can be used again, bytes.
pub(crate) fn reusable_bytes(shared: &MemberState) -> u64 {
    // redb makes the file longer than its content, and the file system stores only what was written.
    let stored = disk_report::file_bytes(&shared.options.data_dir.join("state.redb"));
    stored.saturating_sub(needed_bytes(shared).1)
}
