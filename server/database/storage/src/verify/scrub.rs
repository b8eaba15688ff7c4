//! Background verification of a running member: all records and all frames of the log, in small steps.
//!
//! Flushes, compactions and appends continue meanwhile. Each step reads the current state of the store, and the active
//! segment only as far as it is written. Released segments are skipped.

use std::sync::Arc;

use kvorum_core::types::Revision;

use crate::disk::Disk;
use crate::error::StorageError;
use crate::raft_log::{SegmentListing, SegmentScrubber};
use crate::state_store::StateStore;

/// Amount of data verified in one pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrubStats {
    /// Records verified.
    pub records: u64,
    /// Log frames verified.
    pub frames: u64,
    /// Bytes of records and frames.
    pub bytes: u64,
}

/// Result of one step.
#[derive(Clone, Debug)]
pub enum ScrubStep {
    /// More data remains to be verified.
    More,
    /// The pass is complete and found no corruption.
    Done(ScrubStats),
    /// Corruption was found. The pass ends here.
    Corrupt(StorageError),
    /// A read failed, which does not prove corruption.
    Failed(StorageError),
}

#[derive(Debug)]
enum ScrubPosition {
    Tables,
    Records(Option<Revision>),
    Log(Segments),
    End,
}

/// Remaining segments.
#[derive(Debug, Default)]
struct Segments {
    /// File IDs, oldest last.
    ids: Vec<u64>,
    current: Option<SegmentScrubber>,
    /// Sequence number and checksum of the last frame in the previous segment, which the next segment must continue;
    /// `None` if it is unknown.
    last: Option<(u64, u32)>,
}

impl Segments {
    fn list(disk: &dyn Disk) -> Result<Self, StorageError> {
        let mut ids = SegmentListing::read(disk)?.segments;
        ids.reverse();
        Ok(Self {
            ids,
            ..Self::default()
        })
    }

    /// Verifies about `bytes` more bytes. Returns `false` at the end.
    fn step(
        &mut self,
        disk: &dyn Disk,
        bytes: u64,
        totals: &mut ScrubStats,
    ) -> Result<bool, StorageError> {
        let Some(scrubber) = &mut self.current else {
            let Some(id) = self.ids.pop() else {
                return Ok(false);
            };
            // The log appends to the last segment, or to the previous one if the last is preallocated and still empty.
            let in_use = self.ids.len() <= 1;
            self.current = SegmentScrubber::open(disk, id, in_use, self.last.take())?;
            return Ok(true);
        };

        let before = (scrubber.frames, scrubber.bytes);
        let more = scrubber.step(disk, bytes)?;
        totals.frames += scrubber.frames - before.0;
        totals.bytes += scrubber.bytes - before.1;
        if !more {
            self.last = scrubber.end();
            self.current = None;
        }

        Ok(true)
    }
}

/// One verification pass. Owned by one thread.
#[derive(Debug)]
pub struct Scrubber {
    store: Arc<StateStore>,
    log: Arc<dyn Disk>,
    position: ScrubPosition,
    totals: ScrubStats,
}

impl Scrubber {
    /// Starts a pass over the state store and over the log in the directory `log`.
    #[must_use]
    pub fn new(store: Arc<StateStore>, log: Arc<dyn Disk>) -> Self {
        Self {
            store,
            log,
            position: ScrubPosition::Tables,
            totals: ScrubStats::default(),
        }
    }

    /// Returns the amount of data verified so far.
    #[must_use]
    pub fn totals(&self) -> ScrubStats {
        self.totals
    }

    /// Verifies about `bytes` more bytes.
    pub fn step(&mut self, bytes: usize) -> ScrubStep {
        match self.try_step(bytes as u64) {
            Ok(true) => ScrubStep::More,
            Ok(false) => ScrubStep::Done(self.totals),
            Err(error) => {
                self.position = ScrubPosition::End;
                if error.is_corruption() {
                    ScrubStep::Corrupt(error)
                } else {
                    ScrubStep::Failed(error)
                }
            }
        }
    }

    fn try_step(&mut self, bytes: u64) -> Result<bool, StorageError> {
        match &mut self.position {
            ScrubPosition::Tables => {
                self.store.view()?.tables()?;
                self.position = ScrubPosition::Records(None);
            }
            ScrubPosition::Records(after) => {
                let seen = self.store.check_records(*after, bytes)?;
                self.totals.records += seen.records;
                self.totals.bytes += seen.bytes;
                self.position = match seen.last {
                    Some(last) => ScrubPosition::Records(Some(last)),
                    None => ScrubPosition::Log(Segments::list(&*self.log)?),
                };
            }
            ScrubPosition::Log(segments) => {
                if !segments.step(&*self.log, bytes, &mut self.totals)? {
                    self.position = ScrubPosition::End;
                    return Ok(false);
                }
            }
            ScrubPosition::End => return Ok(false),
        }
        Ok(true)
    }
}
