//! Periodic scrub that reads back all stored data, so that corruption is found while other members still have a copy,
//! rather than by a client or at the next start.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_storage::data_dir::LOG;
use kvorum_storage::{RealDisk, ScrubStep, Scrubber, StorageError};

use crate::exit_reason::ExitReason;
use crate::state::MemberState;

/// Interval between steps. With their size this is 2.5 MB/s, a negligible load for a disk.
const STEP_INTERVAL: Duration = Duration::from_millis(100);
const STEP_BYTES: usize = 256 << 10;

/// Scrub in progress, or the start of the next one. Owned by the store thread.
#[derive(Debug)]
pub(crate) struct ScrubScheduler {
    /// Interval between scrubs; zero for never.
    interval: Duration,
    since: Instant,
    scrubber: Option<Scrubber>,
}

impl ScrubScheduler {
    /// Creates a scheduler. The first scrub starts after one interval, because startup already reads everything.
    pub(crate) fn new(interval: Duration) -> Self {
        Self {
            interval,
            since: Instant::now(),
            scrubber: None,
        }
    }

    /// Checks the next part if it is due.
    ///
    /// # Errors
    /// Returns an error if the state store is corrupt. A read error only ends the scrub; it is reported when the data is needed.
    pub(crate) fn tick(&mut self, shared: &MemberState) -> Result<(), StorageError> {
        let wait = match self.scrubber {
            Some(_) => STEP_INTERVAL.min(self.interval),
            None => self.interval,
        };
        if self.interval.is_zero() || self.since.elapsed() < wait {
            return Ok(());
        }

        self.since = Instant::now();
        let log_dir = shared.options.data_dir.join(LOG);
        let Some(scrubber) = &mut self.scrubber else {
            let log = RealDisk::new(log_dir);
            self.scrubber = Some(Scrubber::new(shared.store.file().clone(), Arc::new(log)));
            return Ok(());
        };

        match scrubber.step(STEP_BYTES) {
            ScrubStep::More => return Ok(()),
            ScrubStep::Done(totals) => tracing::info!(
                records = totals.records,
                log_frames = totals.frames,
                bytes = totals.bytes,
                "scrub completed; no corruption found"
            ),
            ScrubStep::Corrupt(error) => match &error {
                StorageError::Corrupt { file, .. } if file.starts_with(&log_dir) => {
                    shared.end(ExitReason::LogCorrupt(error.to_string()));
                }
                _ => return Err(error),
            },
            ScrubStep::Failed(error) => {
                tracing::warn!(%error, "failed to complete scrub");
            }
        }

        self.scrubber = None;
        Ok(())
    }
}
