//! Online defragmentation. Rewrites the state file when most of it is free, as after a large compaction, or when the
//! disk is full and some of the file is free. Also replaces a copy-on-write file, which a full disk would not let a
//! start write to.

use std::time::{Duration, Instant};

use kvorum_storage::{DefragStep, Defragmenter, StorageError};

use crate::runtime::free_space::{DiskSpace, needed_bytes, stored_bytes};
use crate::state::MemberState;

/// Interval between checks of the file size.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum space gain that justifies a copy.
const GAIN_BYTES_MIN: u64 = 64 << 20;
/// Minimum gain while the disk is too full for puts, when even a small gain may re-enable them.
const GAIN_BYTES_MIN_WHEN_FULL: u64 = 8 << 20;
/// Size of a state file without data, in bytes.
const EMPTY_FILE_BYTES: u64 = 2 << 20;
/// Bytes copied per step. With the pause after each step, this is at most 25 MB/s, which does not delay log writes.
const STEP_BYTES: usize = 512 << 10;
const STEP_PAUSE: Duration = Duration::from_millis(20);
/// Delay after a failed copy.
const RETRY_INTERVAL: Duration = Duration::from_secs(600);

/// Amount by which the last copy was larger than expected, as happens with records that fill their pages badly. That much
/// of a file only appears to be free.
#[derive(Clone, Copy, Debug, Default)]
struct FalseGain {
    bytes: u64,
    /// Expected size of that copy.
    expected_bytes: u64,
}

impl FalseGain {
    /// Returns the false gain of a file whose copy is expected to have `needed_bytes`. It shrinks with the records that cause it.
    fn at(self, needed_bytes: u64) -> u64 {
        if needed_bytes >= self.expected_bytes {
            return self.bytes;
        }

        let scaled =
            u128::from(self.bytes) * u128::from(needed_bytes) / u128::from(self.expected_bytes);
        u64::try_from(scaled).expect("it is less than `bytes`")
    }
}

/// Defragmentation in progress, or the time of the next check. Owned by the store thread.
#[derive(Debug)]
pub(crate) struct DefragScheduler {
    copy: Option<(Defragmenter, Instant)>,
    next_check: Instant,
    false_gain: FalseGain,
    /// Expected size of the copy at its start. Data deleted during the copy may still be included.
    expected_bytes: u64,
}

impl DefragScheduler {
    pub(crate) fn new() -> Self {
        Self {
            copy: None,
            next_check: Instant::now(),
            false_gain: FalseGain::default(),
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
            tracing::warn!("not enough disk space to defragment the state file; will retry later");
            self.retry_later();
        }
    }

    fn retry_later(&mut self) {
        self.copy = None;
        self.next_check = Instant::now() + RETRY_INTERVAL;
    }

    /// Copies the next part, or checks if a copy is worthwhile.
    ///
    /// # Errors
    /// Returns an error if the stored data is corrupt. After other errors the copy is canceled and tried again later.
    pub(crate) fn tick(&mut self, shared: &MemberState) -> Result<(), StorageError> {
        let result = match &mut self.copy {
            Some((copy, start)) => copy.step(STEP_BYTES).map(|step| (step, start.elapsed())),
            None => {
                self.start_if_needed(shared);
                return Ok(());
            }
        };
        match result {
            Ok((DefragStep::More, _)) => {}
            Ok((DefragStep::Superseded, _)) => self.copy = None,
            Ok((DefragStep::Done { before, after }, elapsed)) => {
                self.copy = None;
                let expected_bytes = self.expected_bytes.max(needed_bytes(shared).1);
                self.false_gain = FalseGain {
                    bytes: stored_bytes(shared).saturating_sub(expected_bytes),
                    expected_bytes,
                };
                let metrics = &shared.telemetry.metrics().disk;
                metrics.defrag.observe(elapsed.as_secs_f64());

                tracing::info!(
                    before_bytes = before,
                    after_bytes = after,
                    took_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX),
                    "defragmented the state file"
                );
            }
            Err(error) if error.is_corruption() => return Err(error),
            Err(error) => {
                tracing::warn!(%error, "failed to defragment the state file; will retry later");
                self.retry_later();
            }
        }

        Ok(())
    }

    fn start_if_needed(&mut self, shared: &MemberState) {
        if Instant::now() < self.next_check {
            return;
        }

        self.next_check = Instant::now() + CHECK_INTERVAL;
        let (in_use, needed) = needed_bytes(shared);
        let file = stored_bytes(shared);
        let gain = file.saturating_sub(needed);
        let space = DiskSpace::measure(shared);
        let (gain_min, fits) = if shared.disk.is_full() {
            // The copy must not take the space needed for a flush. redb may round each value up to twice its size.
            (
                GAIN_BYTES_MIN_WHEN_FULL,
                space.fits_flush_with(2 * in_use + EMPTY_FILE_BYTES),
            )
        } else {
            // The copy must not cause puts to be rejected.
            (GAIN_BYTES_MIN.max(file / 2), space.fits_file(needed))
        };
        let is_worthwhile = gain >= self.false_gain.at(needed) + gain_min;
        if !fits || !(is_worthwhile || shared.store.file().is_copy_on_write()) {
            return;
        }

        match Defragmenter::new(shared.store.file().clone()) {
            Ok(copy) => {
                tracing::info!(
                    file_bytes = file,
                    in_use_bytes = in_use,
                    "defragmenting the state file"
                );
                self.expected_bytes = needed;
                self.copy = Some((copy, Instant::now()));
            }
            Err(error) => {
                tracing::warn!(%error, "failed to defragment the state file; will retry later");
                self.retry_later();
            }
        }
    }
}
