//! Repair of a corrupt log. One rule covers flipped bits, zeroed blocks and missing segments: keep the entries that
//! continue the state store, and record how far the log may have reached.
//!
//! The intact frames form runs with gaps between them. Each frame names the last entry before it, so a run can be
//! replayed by itself. The latest run that starts at or before the applied index is a state that the log really had.
//! Everything before that run is obsolete; everything after it is a [`LogLoss`].

use std::collections::VecDeque;
use std::sync::Arc;

use kvorum_core::raft_log::{Entry, HardState, LogBatch, LogLoss, LogPosition};

use super::frame::{LastEntry, OVERHEAD, batch_len};
use super::recovery::{BEFORE_FIRST_FRAME, LogReplay, SegmentListing, SegmentReader};
use super::recycler::SegmentRecycler;
use super::segment::{corrupt_name, name};
use super::sync_marker::SyncMarker;
use super::{AppendStats, ExtraRecord, RaftLog, RaftLogOptions, RecoveredLog};
use crate::aligned_buffer::BLOCK;
use crate::disk::Disk;
use crate::error::StorageError;

/// What [`RaftLog::open_or_repair`] may give up. If it needs more, it changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MayLose {
    /// Synced entries, which the peers still have, but not the vote: the member could vote twice in one term.
    Entries,
    /// The last vote, on which no other member relies. The sync marker is its only certain record.
    Vote,
    /// Both, on the request of an administrator.
    Anything,
}

impl RaftLog {
    /// Opens the log like [`open`](Self::open), but repairs it if it is corrupt. `applied_term` is the term of the
    /// entry `options.applied`. If entries are lost, the old segments are kept as `*.corrupt`.
    ///
    /// # Errors
    /// Returns the errors of `open`. Corruption is an error only if its repair would lose more than `may_lose` permits;
    /// the files are then unchanged.
    pub fn open_or_repair(
        disk: Arc<dyn Disk>,
        options: RaftLogOptions,
        applied_term: u64,
        may_lose: MayLose,
    ) -> Result<(Self, RecoveredLog), StorageError> {
        let applied = LastEntry {
            index: options.applied.unwrap_or(0),
            term: applied_term,
        };
        // A damaged last frame looks like a torn write. If that frame had replaced the entries of a deposed leader,
        // they are back, and only the state store shows that they are the wrong ones.
        let is_superseded =
            |entry: &Entry| entry.index == applied.index && entry.term != applied.term;
        let corruption = match Self::open(disk.clone(), options) {
            Ok((_, recovered)) if recovered.entries.iter().any(is_superseded) => {
                let reason = format!(
                    "entry {} differs between the log and the state store",
                    applied.index
                );
                StorageError::corrupt_file(disk.path(""), reason)
            }
            Err(error) if error.is_corruption() => error,
            opened => return opened,
        };

        // The corrupt frame may have held the last vote, and the marker is its only other record. Without a marker, a
        // repair could lose the vote, which `MayLose::Entries` does not permit.
        let marker = SyncMarker::read(&*disk)?;
        if marker.is_none() && may_lose == MayLose::Entries {
            return Err(corruption);
        }

        let listing = SegmentListing::read(&*disk)?;
        let runs = FrameRuns::read(&*disk, &listing.segments, applied.index)?;
        let repair = runs.into_repair(marker, applied);

        // Nothing has been repaired so far. The files therefore stay as they are if the repair would lose synced
        // entries without permission.
        if may_lose == MayLose::Vote && repair.marker.loss.is_some_and(|loss| loss.is_certain()) {
            return Err(corruption);
        }

        repair.write(&disk, listing, options)?;

        let (log, mut recovered) = Self::open(disk, options)?;
        recovered.repaired = Some(corruption);
        Ok((log, recovered))
    }
}

/// The runs of intact frames that decide a repair.
#[derive(Debug, Default)]
struct FrameRuns {
    /// The latest run that starts at or before the applied index, unless that is `last`.
    earlier: LogReplay,
    last: LogReplay,
    /// True if a damaged frame or an unreadable segment follows the last run.
    has_damaged_end: bool,
}

impl FrameRuns {
    fn read(disk: &dyn Disk, segments: &[u64], applied: u64) -> Result<Self, StorageError> {
        let mut runs = Self::default();
        runs.last.applied = applied;

        for file_id in segments {
            let Some(mut reader) = SegmentReader::open_damaged(disk, *file_id)? else {
                runs.has_damaged_end = true;
                continue;
            };

            let mut offset = BLOCK as u64;
            while offset < reader.len {
                offset += runs.read_frame(&mut reader, offset)?;
            }
        }

        Ok(runs)
    }

    /// Replays the frame at `offset`, if there is an intact one. Returns the number of bytes to advance.
    fn read_frame(&mut self, reader: &mut SegmentReader, offset: u64) -> Result<u64, StorageError> {
        // The length of a corrupt frame cannot be trusted, but every frame starts on a block. The search for the next
        // intact one therefore advances block by block.
        let Some(header) = reader.header(offset)? else {
            self.has_damaged_end |= reader.resembles_frame_after(offset, self.last.last_frame)?;
            return Ok(BLOCK as u64);
        };
        let Some(body) = reader.body(offset, &header)? else {
            self.has_damaged_end = true;
            return Ok(BLOCK as u64);
        };

        if self.last.check_chain(&header).is_err() {
            // This frame does not continue the previous one, so it starts a new run. The run that ends here is useful
            // only if it leaves no gap after the applied index.
            let next = LogReplay::starting_at(&header, &self.last);
            let ended = std::mem::replace(&mut self.last, next);
            if ended.base.index <= ended.applied {
                self.earlier = ended;
            }
        }

        // Corruption by the disk breaks a checksum. A frame with valid checksums and invalid content was written that
        // way, so the other frames cannot be trusted either, and the repair fails.
        self.last
            .replay_frame(body)
            .map_err(|e| StorageError::corrupt(&reader.path, offset, e.to_string()))?;

        // An intact frame follows whatever was corrupt before it, so that was a gap and not the end of the log.
        self.has_damaged_end = false;
        Ok(header.disk_len())
    }

    /// Decides what the repaired log contains. `applied` is the last entry in the state store.
    fn into_repair(self, marker: Option<SyncMarker>, applied: LastEntry) -> LogRepair {
        let (last_sequence, _) = self.last.last_frame.unwrap_or(BEFORE_FIRST_FRAME);
        let (last_tail, last_state) = (self.last.tail, self.last.hard_state);
        let has_marker = marker.is_some();

        // A marker whose numbers are all 0 raises none of the bounds below, so it stands in for a missing one.
        let marker = marker.unwrap_or_default();

        // The state store has only committed entries. If the last run reaches back to the applied index but lacks that
        // entry, later frames must have replaced or extended it, and they are lost.
        let is_last_superseded =
            self.last.base.index <= applied.index && !self.last.continues(applied);

        let kept = if self.last.base.index <= applied.index {
            self.last
        } else {
            self.earlier
        };
        let entries = if kept.continues(applied) {
            let entries = kept.entries.into_iter();
            entries
                .filter(|entry| entry.index > applied.index)
                .collect()
        } else {
            Vec::new()
        };
        let kept_index = entries.last().map_or(applied.index, |entry| entry.index);

        // The highest term wins, and within a term a recorded vote wins over an unknown one. If only the state store
        // knows that term, this member may have voted in it. The vote then goes to an ID that stands for no member, so
        // that it cannot be cast again.
        let votes = [
            (applied.term, false, u64::MAX),
            (last_state.term, true, last_state.vote),
            (marker.term, true, marker.vote),
        ];
        let (term, _, vote) = votes.into_iter().max().expect("the array is not empty");
        let hard_state = HardState {
            term,
            vote,
            commit: kept.hard_state.commit.clamp(applied.index, kept_index),
        };

        // If the last intact frame is known to be the last one written, its last entry bounds the loss exactly.
        // Otherwise the member may have acknowledged any entry up to the end of its current term.
        let has_end = !self.has_damaged_end
            && !is_last_superseded
            && last_sequence >= marker.sequence.max(1)
            && last_tail.index >= applied.index;
        let loss = if has_end {
            (last_tail.index > kept_index).then_some(LogLoss {
                up_to: LogPosition {
                    term: last_tail.term,
                    index: last_tail.index,
                },
                synced_index: last_tail.index,
            })
        } else {
            // A marker beyond the last intact frame names the last index that is known to have been synced. Without any
            // marker, nothing shows that the log ended where it does now, so one more entry counts as synced.
            let synced_index = match has_marker {
                true if marker.sequence > last_sequence => marker.last_index,
                true => last_tail.index,
                false => last_tail.index.max(kept_index) + 1,
            };
            Some(LogLoss {
                up_to: LogPosition::end_of(term),
                synced_index: if synced_index > kept_index {
                    synced_index
                } else {
                    0
                },
            })
        };

        LogRepair {
            applied,
            entries,
            hard_state,
            last_sequence: last_sequence.max(marker.sequence),
            marker: SyncMarker {
                term,
                vote,
                loss: LogLoss::merge(marker.loss, loss),
                ..marker
            },
        }
    }
}

/// Content of the repaired log.
#[derive(Debug)]
struct LogRepair {
    applied: LastEntry,
    entries: Vec<Entry>,
    hard_state: HardState,
    /// Highest sequence number of the old frames.
    last_sequence: u64,
    marker: SyncMarker,
}

impl LogRepair {
    /// Writes the loss, then the content as one frame in a new segment, and then retires the old segments. After a
    /// crash in between, the new frame is either missing or the last run, so the next repair has the same result.
    fn write(
        self,
        disk: &Arc<dyn Disk>,
        listing: SegmentListing,
        options: RaftLogOptions,
    ) -> Result<(), StorageError> {
        let recycler = SegmentRecycler::new(
            disk.clone(),
            options.aligned_segment_bytes(),
            options.seed,
            listing.next_id,
            VecDeque::new(),
            None,
        );
        let replay = LogReplay {
            // After a crash, the next repair sees the old segments and the new frame together. A corrupt frame may have
            // the number after `last_sequence`, so the new frame leaves a gap, and always starts a run of its own.
            last_frame: Some((self.last_sequence + 2, 0)),
            hard_state: self.hard_state,
            tail: self.applied,
            ..LogReplay::default()
        };
        let mut log = RaftLog::resume(disk.clone(), recycler, replay, self.marker)?;

        let batch = LogBatch {
            entries: self.entries,
            ..LogBatch::default()
        };
        let bytes = OVERHEAD + batch_len(&batch);
        log.write_frame(
            &[batch],
            ExtraRecord::None,
            bytes,
            &mut AppendStats::default(),
        )?;
        log.write_sync_marker()?;

        // If synced entries are lost, the old segments may hold the only copy of those after the gap, so they are kept
        // for an administrator. The files of earlier repairs are then removed to bound the disk usage.
        let is_kept = self.marker.loss.is_some_and(|loss| loss.is_certain());
        let io_error = |op, file: &str, e| StorageError::io(disk.path(file), op, e);
        for file in listing
            .corrupt
            .into_iter()
            .filter(|_| is_kept)
            .map(corrupt_name)
        {
            disk.remove(&file)
                .map_err(|e| io_error("remove", &file, e))?;
        }
        for file_id in listing.segments {
            let file = name(file_id);
            let retired = if is_kept {
                disk.rename(&file, &corrupt_name(file_id))
            } else {
                disk.remove(&file)
            };
            retired.map_err(|e| io_error("remove", &file, e))?;
        }

        disk.sync_dir().map_err(|e| io_error("sync", "", e))
    }
}
