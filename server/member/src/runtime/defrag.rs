//! Online defragmentation: rewrites the state file when most of it is free, as after a large compaction, or when the disk
//! is full and some of it is.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use kvorum_storage::{DefragStep, Defragmenter, StorageError};

use crate::runtime::free_space::{DiskSpace, needed_bytes, stored_bytes};
use crate::runtime::state::MemberState;

/// Interval between checks of the file size.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);
/// Smallest gain that is worth a copy, bytes.
const WORTH_BYTES: u64 = 64 << 20;
/// The same while the disk is too full for puts, which any gain may bring back.
const WORTH_BYTES_WHEN_FULL: u64 = 8 << 20;
/// Size of a state file without data, bytes.
const EMPTY_FILE_BYTES: u64 = 2 << 20;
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
    /// Expected size of the copy when it began. What is deleted while it runs may still be in it.
    expected_bytes: u64,
}

impl DefragScheduler {
    pub(crate) fn new() -> Self {
        Self {
            copy: None,
            look_at: Instant::now(),
            false_gain_bytes: 0,
            expected_bytes: 0,
        }
    }

    /// Returns the pause before the next step of a copy in progress.
    pub(crate) fn pause(&self) -> Option<Duration> {
        self.copy.as_ref().map(|_| STEP_PAUSE)
    }

    /// Cancels a copy in progress to free its disk space.
    pub(crate) fn cancel(&mut self) {
        if self.copy.is_some() {
            tracing::warn!(
                "the disk has no space to defragment the state file; trying again later"
            );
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
            None => {
                self.look(shared);
                return Ok(());
            }
        };
        match stepped {
            Ok((DefragStep::More, _)) => {}
            Ok((DefragStep::Superseded, _)) => self.copy = None,
            Ok((DefragStep::Done { before, after }, took)) => {
                self.copy = None;
                let expected = self.expected_bytes.max(needed_bytes(shared).1);
                self.false_gain_bytes = stored_bytes(shared).saturating_sub(expected);
                let meters = &shared.meters.disk;
                meters.defrag.observe(took.as_secs_f64());

                tracing::info!(
                    before_bytes = before,
                    after_bytes = after,
                    took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
                    "defragmented the state file"
                );
            }
            Err(error) if error.is_corruption() => return Err(error),
            Err(error) => {
                tracing::warn!(%error, "the state file could not be defragmented; trying again later");
                self.give_up();
            }
        }

        Ok(())
    }

    fn look(&mut self, shared: &MemberState) {
        if Instant::now() < self.look_at {
            return;
        }

        self.look_at = Instant::now() + LOOK_INTERVAL;
        let (in_use, needed) = needed_bytes(shared);
        let file = stored_bytes(shared);
        let gain = file.saturating_sub(needed);
        let space = DiskSpace::of(shared);
        let (worth, fits) = if shared.published.disk_full.load(Ordering::SeqCst) {
            // nor take the space of a flush. redb may round each value up to twice its size.
            (
                WORTH_BYTES_WHEN_FULL,
                space.fits_flush_beside(2 * in_use + EMPTY_FILE_BYTES),
            )
        } else {
            // The copy must not be the reason for which puts are rejected,
            (WORTH_BYTES.max(file / 2), space.fits_file(needed))
        };
        if !fits || gain < self.false_gain_bytes + worth {
            return;
        }

        match Defragmenter::new(shared.state.clone()) {
            Ok(copy) => {
                tracing::info!(
                    file_bytes = file,
                    in_use_bytes = in_use,
                    "much of the state file is free: defragmenting it"
                );
                self.expected_bytes = needed;
                self.copy = Some((copy, Instant::now()));
            }
            Err(error) => {
                tracing::warn!(%error, "the state file could not be defragmented; trying again later");
                self.give_up();
            }
        }
    }
}
