//! Raft log: segment files, group commit and recovery.
//!
//! `RaftLog::append` encodes all pending log batches as one frame and writes it with one durable write. Three rules
//! make this safe:
//!
//! 1. **A frame starts on a fresh block.** A torn write can only affect unused blocks, never an acknowledged
//!    record. Rewriting the last partial block would save no write (the device writes whole blocks either way) and
//!    would put acknowledged records at risk with each append.
//! 2. **One frame at a time.** A frame is written after the previous one is durable. A valid frame therefore proves
//!    that all earlier frames were durable, and recovery can distinguish corruption from a torn tail.
//! 3. **A failed write or sync is final.** The kernel may have dropped the data, and reports fsync errors only once,
//!    so the log rejects further writes until it is opened again.
//!
//! The first frame of each segment repeats the hard state, so that old segments can be removed without losing it.
//!
//! `frame` and `segment` define the file format, `recovery` reads it back at startup, `reset` reconciles the log with
//! the state store, and `recycler` manages segment files. `sync_marker` records how far the log was durable, and
//! `repair` salvages a corrupt log.

pub(crate) mod copy_on_write;
mod frame;
mod last_index;
mod reader;
mod recovery;
mod recycler;
mod repair;
mod reset;
mod scrubber;
mod segment;
mod sync_marker;

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_core::raft_log::{Entry, HardState, LogBatch, LogLoss};

pub(crate) use last_index::last_known_index;
pub use reader::LogReader;
pub use recovery::TornTail;
pub(crate) use recovery::{LogReplay, SegmentListing, SegmentReader};
pub use recycler::SegmentRecycler;
pub use repair::MayLose;
pub(crate) use scrubber::SegmentScrubber;

use crate::aligned_buffer::{AlignedBuffer, BLOCK};
use crate::disk::{Disk, DiskFile, SyncMethod};
use crate::error::StorageError;
use crate::state_store::RecordFormat;

use frame::{FrameWriter, LastEntry, OVERHEAD, batch_len};
use recovery::BEFORE_FIRST_FRAME;
use segment::{SegmentId, round_up_to_block};
use sync_marker::{SyncMarker, SyncMarkerFile};

/// Maximum size of a frame with several log batches in bytes. A larger single batch gets a frame of its own.
const MAX_FRAME: usize = 16 << 20;

/// Options of [`RaftLog::open`].
#[derive(Clone, Copy, Debug)]
pub struct RaftLogOptions {
    /// Size that segment files grow to under load, in bytes. A multiple of 4096, at least 8192.
    pub segment_bytes: u64,
    /// Random seed for the segment salts. Must differ at each start; otherwise a client could store a value that looks
    /// like a valid frame.
    pub seed: u64,
    /// Applied index of the state store, if there is one. A log that ends before it, or starts after the following
    /// entry, has lost entries and is rejected.
    pub applied: Option<u64>,
    /// Index and term of a state that was installed from a snapshot, from `StateStore::base`. A log that ends before
    /// it or has a different entry there is reset to it and keeps only the hard state.
    pub base: Option<(u64, u64)>,
}

impl Default for RaftLogOptions {
    fn default() -> Self {
        Self {
            segment_bytes: 32 << 20,
            seed: 0,
            applied: None,
            base: None,
        }
    }
}

impl RaftLogOptions {
    fn aligned_segment_bytes(&self) -> u64 {
        let bytes = round_up_to_block(usize::try_from(self.segment_bytes).unwrap_or(BLOCK));
        bytes.max(2 * BLOCK) as u64
    }
}

/// Content of the log after recovery.
#[derive(Clone, Debug)]
pub struct RecoveredLog {
    /// Entries in the log, without gaps. Entries up to the applied index may be missing.
    pub entries: Vec<Entry>,
    pub hard_state: HardState,
    /// Index and term of the entry before `entries[0]`; the term is 0 if unknown.
    pub base: (u64, u64),
    /// True if the log was reset to `RaftLogOptions::base`.
    pub was_reset: bool,
    /// Interrupted write that was discarded, if any.
    pub torn: Option<TornTail>,
    /// Entries that may be missing, also from earlier starts until [`RaftLog::clear_loss`] is called.
    pub loss: Option<LogLoss>,
    /// Corruption that was repaired, if any.
    pub repaired: Option<StorageError>,
    /// How appends become durable on this file system.
    pub sync_method: SyncMethod,
}

/// Statistics of one append.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AppendStats {
    /// Bytes written, padding included.
    pub bytes: u64,
    /// Frames written, with one sync each. More than one only for very large appends.
    pub frames: u32,
    /// Number of new segments started.
    pub rolled: u32,
    /// Time spent encoding.
    pub encoding: Duration,
    /// Time spent writing and syncing.
    pub syncing: Duration,
}

/// Raft log of one member. Owned by one thread.
#[derive(Debug)]
pub struct RaftLog {
    disk: Arc<dyn Disk>,
    recycler: SegmentRecycler,
    buffer: AlignedBuffer,
    active: ActiveSegment,
    /// Earlier segments, oldest first.
    older: VecDeque<FullSegment>,
    released: u64,
    hard_state: HardState,
    tail: LastEntry,
    sequence: u64,
    previous_crc: u32,
    marker: SyncMarkerFile,
    /// See [`follow_format`](Self::follow_format).
    compresses: bool,
    /// Set by a failed write or sync. All further writes are rejected.
    poisoned: bool,
}

#[derive(Debug)]
struct FullSegment {
    file_id: u64,
    /// Highest entry index written to this segment.
    highest: u64,
    len: u64,
}

#[derive(Debug)]
struct ActiveSegment {
    id: SegmentId,
    file: Arc<dyn DiskFile>,
    method: SyncMethod,
    path: PathBuf,
    len: u64,
    /// Offset of the next frame.
    end: u64,
    /// Highest entry index written to this segment.
    highest: u64,
}

impl ActiveSegment {
    fn open(disk: &dyn Disk, id: SegmentId) -> Result<Self, StorageError> {
        let name = id.name();
        let path = disk.path(&name);
        let (file, method) = disk
            .open_log(&name)
            .map_err(|e| StorageError::io(&path, "open", e))?;
        let len = file
            .len()
            .map_err(|e| StorageError::io(&path, "read the length of", e))?;
        let len = len - len % BLOCK as u64;

        Ok(Self {
            id,
            file,
            method,
            path,
            len,
            end: BLOCK as u64,
            highest: 0,
        })
    }

    fn free_bytes(&self) -> u64 {
        self.len.saturating_sub(self.end)
    }

    /// Writes the last frame again. If the previous process died after a failed sync, the page cache may contain bytes
    /// that the disk does not, and a new sync would report success. A torn write is harmless here, as old and new
    /// bytes are equal.
    fn rewrite_frame(&self, from: u64) -> Result<(), StorageError> {
        let io_error = |op, e| StorageError::io(&self.path, op, e);
        let mut frame = AlignedBuffer::new();
        frame.resize(usize::try_from(self.end - from).expect("a frame is below 4 GiB"));
        self.file
            .read_at(from, frame.as_mut_slice())
            .map_err(|e| io_error("read", e))?;
        self.write_at(from, frame.as_slice())
    }

    fn write(&mut self, frame: &[u8]) -> Result<(), StorageError> {
        assert!(
            frame.len() as u64 <= self.free_bytes(),
            "a frame fits into its segment"
        );
        assert!(
            self.end.is_multiple_of(BLOCK as u64),
            "a frame never shares a block with an acknowledged one"
        );

        self.write_at(self.end, frame)?;
        self.end += frame.len() as u64;
        Ok(())
    }

    fn write_at(&self, offset: u64, frame: &[u8]) -> Result<(), StorageError> {
        if frame.is_empty() {
            return Ok(());
        }

        let io_error = |op, e| StorageError::io(&self.path, op, e);
        self.file
            .write_at(offset, frame)
            .map_err(|e| io_error("write", e))?;
        if !self.method.durable_on_return() {
            self.file.sync().map_err(|e| io_error("sync", e))?;
        }

        Ok(())
    }
}

/// Record that a frame contains in addition to its log batches.
#[derive(Clone, Copy)]
enum ExtraRecord {
    None,
    Reset(LastEntry),
}

impl RaftLog {
    /// Opens the log in `disk`, or creates an empty one.
    ///
    /// # Errors
    /// Returns an error if the disk fails, or a file is corrupt, missing or written by a newer version.
    pub fn open(
        disk: Arc<dyn Disk>,
        options: RaftLogOptions,
    ) -> Result<(Self, RecoveredLog), StorageError> {
        let segment_bytes = options.aligned_segment_bytes();
        let mut listing = SegmentListing::read(&*disk)?;
        discard_unfinished(&*disk, &mut listing)?;

        // The previous process may have died between a rename and its sync. Make the listed names durable, or a power
        // failure could remove a segment that this process has appended to.
        disk.sync_dir()
            .map_err(|e| StorageError::io(disk.path(""), "sync", e))?;

        let mut replay = LogReplay::default();
        let (empty_segments, reset) = replay
            .open(&*disk, &listing.segments, &options)
            .map_err(|e| e.missing_from(replay.tail.index + 1))?;

        // An empty segment after the last frame was preallocated by the previous process and can be used next.
        let ready = empty_segments
            .first()
            .map(|segment| (segment.id, segment.len));
        let seed = options.seed;
        let next_id = listing.next_id;
        let spares = listing.spares;
        let recycler =
            SegmentRecycler::new(disk.clone(), segment_bytes, seed, next_id, spares, ready);

        // The next frame overwrites a torn one, which is the only evidence that this member may have acknowledged more
        // than it has. The loss therefore goes into the marker, which `resume` makes durable before any frame is
        // written. A log without a marker has no earlier loss on record.
        let previous = SyncMarker::read(&*disk)?.unwrap_or_default();
        let torn_write = replay.torn.as_ref().map(|_| LogLoss::TORN_WRITE);
        let loss = LogLoss::merge(previous.loss, torn_write);
        let marker = SyncMarker { loss, ..previous };

        let torn = replay.torn.take();
        let entries = std::mem::take(&mut replay.entries);
        let base = (replay.base.index, replay.base.term);
        let mut log = Self::resume(disk, recycler, replay, marker)?;
        debug_assert!(
            torn.is_none() || log.marker.written.loss.is_some(),
            "a torn write is on record before a frame overwrites it"
        );

        let mut recovered = RecoveredLog {
            entries: entries.into(),
            hard_state: log.hard_state,
            base,
            was_reset: false,
            torn,
            loss,
            repaired: None,
            sync_method: log.active.method,
        };

        // A snapshot is installed in the state store first, and the log is reset afterward. If a crash came between the
        // two, the log does not continue the state, so the reset is completed now.
        if let Some((base, hard_state)) = reset {
            log.reset(base.0, base.1, hard_state)?;
            recovered.reset_to(base, hard_state);
        }

        // From here on, Raft treats the last recovered frame as durable, so it must never be discarded as a torn write.
        log.write_sync_marker()?;
        debug_assert_eq!(
            log.unmarked_frames(),
            0,
            "damage to a recovered frame counts as corruption"
        );
        Ok((log, recovered))
    }

    /// Reopens the last segment with frames for appending. A torn tail is not erased: the next frame overwrites it.
    fn resume(
        disk: Arc<dyn Disk>,
        recycler: SegmentRecycler,
        mut replay: LogReplay,
        marker: SyncMarker,
    ) -> Result<Self, StorageError> {
        let active = match replay.highest.pop() {
            Some((file_id, highest)) => {
                let id = SegmentReader::open(&*disk, file_id)?.id;
                let active = ActiveSegment {
                    end: replay.end,
                    highest,
                    ..ActiveSegment::open(&*disk, id)?
                };
                active.rewrite_frame(replay.last_frame_at)?;
                active
            }
            None => ActiveSegment::open(&*disk, recycler.take_first()?)?,
        };

        let older = replay
            .highest
            .iter()
            .map(|&(file_id, highest)| {
                let len = SegmentReader::open(&*disk, file_id)?.len;
                Ok(FullSegment {
                    file_id,
                    highest,
                    len,
                })
            })
            .collect::<Result<_, StorageError>>()?;

        let (sequence, previous_crc) = replay.last_frame.unwrap_or(BEFORE_FIRST_FRAME);
        Ok(Self {
            marker: SyncMarkerFile::create(disk.clone(), marker)?,
            disk,
            recycler,
            buffer: AlignedBuffer::new(),
            active,
            older,
            released: 0,
            hard_state: replay.hard_state,
            tail: replay.tail,
            sequence,
            previous_crc,
            compresses: false,
            poisoned: false,
        })
    }

    /// Compresses later frames if the state store has this format durably, as a completed flush reports it.
    ///
    /// A release without compression would take such a frame for corruption. It opens the state store before the log, so
    /// the store's format keeps it away. The feature level alone does not, because a crash can undo its increase there.
    pub fn follow_format(&mut self, format: RecordFormat) {
        self.compresses = format == RecordFormat::Packed;
    }

    /// Writes all log batches in order and returns when they are durable. Takes one write and one sync, unless they
    /// exceed 16 MiB in total. Each batch is written completely or not at all.
    ///
    /// # Errors
    /// Returns `OutOfOrder` if the batches do not continue the log; nothing was written. If the disk is full when a
    /// new segment is needed (`is_out_of_space`), the call can be retried. After any other error the log rejects all
    /// further writes.
    pub fn append(&mut self, batches: &[LogBatch]) -> Result<AppendStats, StorageError> {
        self.check_usable()?;
        self.check_order(batches)?;
        let mut stats = AppendStats::default();
        let mut rest = batches;
        while !rest.is_empty() {
            let (count, bytes) = count_fitting(rest);
            let (chunk, remaining) = rest.split_at(count);
            rest = remaining;
            if chunk.iter().any(|g| !g.is_empty()) {
                self.write_frame(chunk, ExtraRecord::None, bytes, &mut stats)?;
            }
        }

        debug_assert_eq!(
            (self.marker.written.term, self.marker.written.vote),
            (self.hard_state.term, self.hard_state.vote),
            "the sync marker has the vote before it is sent"
        );
        Ok(stats)
    }

    /// Releases all segments whose entries have an index of at most `index`, except for the active one. The files are
    /// recycled later by `SegmentRecycler::run`, so that appends are not delayed.
    pub fn release(&mut self, index: u64) {
        self.release_beyond(index, 0);
    }

    /// Like `release`, but keeps the latest full segments up to a total size of `kept_bytes`.
    pub fn release_beyond(&mut self, index: u64, kept_bytes: u64) {
        let mut bytes: u64 = self.older.iter().map(|segment| segment.len).sum();
        while bytes > kept_bytes
            && let Some(segment) = self.older.pop_front_if(|segment| segment.highest <= index)
        {
            bytes -= segment.len;
            self.recycler.retire(segment.file_id);
            self.released = self.released.max(segment.highest);
        }
    }

    /// Returns the highest index in the segments that were released since the log was opened.
    #[must_use]
    pub fn released(&self) -> u64 {
        self.released
    }

    /// Records that all frames are durable, so that recovery reports their loss instead of taking it for a torn write.
    /// Call it from time to time, and before a clean shutdown.
    ///
    /// # Errors
    /// Returns an error if the disk fails. The log then rejects all further writes.
    pub fn write_sync_marker(&mut self) -> Result<(), StorageError> {
        self.write_marker(self.marker.written.loss)
    }

    /// Records that [`RecoveredLog::loss`] is settled.
    ///
    /// # Errors
    /// Returns the same errors as `write_sync_marker`.
    pub fn clear_loss(&mut self) -> Result<(), StorageError> {
        self.write_marker(None)
    }

    /// Returns the number of frames since the last sync marker.
    #[must_use]
    pub fn unmarked_frames(&self) -> u64 {
        self.sequence - self.marker.written.sequence
    }

    fn write_marker(&mut self, loss: Option<LogLoss>) -> Result<(), StorageError> {
        self.check_usable()?;
        let marker = SyncMarker {
            sequence: self.sequence,
            last_index: self.tail.index,
            term: self.hard_state.term,
            vote: self.hard_state.vote,
            loss,
        };
        if marker == self.marker.written {
            return Ok(());
        }

        let written = self.marker.write(marker);
        self.poisoned |= written.is_err();
        written
    }

    /// Returns a handle that creates and recycles segment files, for use on another thread.
    #[must_use]
    pub fn recycler(&self) -> SegmentRecycler {
        self.recycler.clone()
    }

    /// Creates the next segment now, like `recycler().run(true)`.
    ///
    /// # Errors
    /// Returns the same errors as `SegmentRecycler::run`.
    pub fn preallocate_segment(&self) -> Result<bool, StorageError> {
        self.recycler.run(true)
    }

    /// Returns `true` once a quarter of the active segment is written, which is the time for `SegmentRecycler::run`.
    /// An earlier call would only compete with the appends for the disk.
    #[must_use]
    pub fn needs_preallocation(&self) -> bool {
        self.active.end >= self.active.len / 4
    }

    /// Returns the index of the last entry; 0 for an empty log.
    #[must_use]
    pub fn last_index(&self) -> u64 {
        self.tail.index
    }

    /// Returns how appends to the active segment become durable.
    #[must_use]
    pub fn sync_method(&self) -> SyncMethod {
        self.active.method
    }

    /// Returns the number of segments in use.
    #[must_use]
    pub fn segments(&self) -> usize {
        self.older.len() + 1
    }

    fn check_usable(&self) -> Result<(), StorageError> {
        if self.poisoned {
            Err(StorageError::Poisoned(self.active.path.clone()))
        } else {
            Ok(())
        }
    }

    /// Checks that the batches continue the log, by the same rules as recovery.
    fn check_order(&self, batches: &[LogBatch]) -> Result<(), StorageError> {
        let mut tail = self.tail;
        for batch in batches {
            // Terms of overwritten entries are not stored, so the first entry of an overwriting batch may have any
            // term.
            let first = batch.entries.first();
            if first.is_some_and(|e| e.index <= tail.index) {
                tail.term = 0;
                tail.index = first.map_or(0, |e| e.index.saturating_sub(1));
            }

            for entry in &batch.entries {
                if entry.index == 0 || entry.index != tail.index + 1 || entry.term < tail.term {
                    return Err(StorageError::OutOfOrder(format!(
                        "entry {} of term {} cannot follow entry {} of term {}",
                        entry.index, entry.term, tail.index, tail.term
                    )));
                }
                tail = LastEntry {
                    index: entry.index,
                    term: entry.term,
                };
            }

            if batch_len(batch) > u32::MAX as usize - 2 * OVERHEAD {
                return Err(StorageError::OutOfOrder(format!(
                    "batch {} exceeds 4 GiB",
                    batch.number
                )));
            }
        }

        let commit = batches
            .iter()
            .rev()
            .find_map(|g| g.hard_state)
            .map_or(0, |state| state.commit);
        if commit > tail.index {
            let reason = format!(
                "commit index {commit} is beyond the last entry {}",
                tail.index
            );
            return Err(StorageError::OutOfOrder(reason));
        }

        Ok(())
    }

    /// Writes one frame. An error before the write leaves the log unchanged; an error of the write itself poisons it.
    fn write_frame(
        &mut self,
        batches: &[LogBatch],
        extra: ExtraRecord,
        bytes: usize,
        stats: &mut AppendStats,
    ) -> Result<(), StorageError> {
        assert!(!self.poisoned, "a failed sync is never retried");

        let disk_len = round_up_to_block(bytes) as u64;
        let rolled = self.active.free_bytes() < disk_len;
        if rolled {
            self.roll(disk_len)?;
            stats.rolled += 1;
        }

        let start = Instant::now();
        let mut frame = FrameWriter::new(&mut self.buffer);

        // The hard state is written only when it changes, and the segment with the last change may be released. Each
        // segment therefore starts with a copy.
        if rolled || self.active.end == BLOCK as u64 {
            frame.hard_state(&self.hard_state);
        }

        if let ExtraRecord::Reset(tail) = extra {
            frame.reset(tail);
        }

        batches.iter().for_each(|batch| frame.batch(batch));
        if self.compresses {
            frame.compress();
        }

        let sequence = self.sequence + 1;
        let crc = frame.seal(self.active.id, sequence, self.previous_crc, self.tail);

        let encoded = Instant::now();
        let written = self.active.write(self.buffer.as_slice());
        stats.encoding += encoded - start;
        stats.syncing += encoded.elapsed();
        stats.bytes += self.buffer.len() as u64;
        stats.frames += 1;
        self.buffer.clear();

        // After a failed write or sync, the frame may or may not be on the disk, and a second sync could report success
        // for data that the kernel has dropped. Only recovery can tell where the log ends.
        if written.is_err() {
            self.poisoned = true;
        }

        written?;
        self.sequence = sequence;
        self.previous_crc = crc;
        self.record_written(batches, extra);

        // If this frame is corrupted later, a repair needs a second record of the vote, or the member could vote twice
        // in one term. The vote is sent only after this call returns, so the marker is written now. It follows the
        // frame, because recovery takes a marker beyond the end of the log for corruption.
        let marked = self.marker.written;
        if (marked.term, marked.vote) != (self.hard_state.term, self.hard_state.vote) {
            self.write_sync_marker()?;
        }
        Ok(())
    }

    fn record_written(&mut self, batches: &[LogBatch], extra: ExtraRecord) {
        if let ExtraRecord::Reset(tail) = extra {
            self.tail = tail;
        }
        for batch in batches {
            if let Some(last) = batch.entries.last() {
                self.tail = LastEntry {
                    index: last.index,
                    term: last.term,
                };
                self.active.highest = self.active.highest.max(last.index);
            }
            if let Some(state) = batch.hard_state {
                self.hard_state = state;
            }
        }
    }

    fn roll(&mut self, frame_bytes: u64) -> Result<(), StorageError> {
        let id = self
            .recycler
            .take(frame_bytes + BLOCK as u64, self.active.len)?;
        let next = ActiveSegment::open(&*self.disk, id)?;
        let old = std::mem::replace(&mut self.active, next);
        self.older.push_back(FullSegment {
            file_id: old.id.file_id,
            highest: old.highest,
            len: old.len,
        });
        Ok(())
    }
}

/// Returns the number of leading batches that fit into one frame, at least one, and the maximum size of that frame in
/// bytes.
fn count_fitting(batches: &[LogBatch]) -> (usize, usize) {
    let mut bytes = OVERHEAD;
    for (count, batch) in batches.iter().enumerate() {
        let len = batch_len(batch);
        if count > 0 && bytes + len > MAX_FRAME {
            return (count, bytes);
        }
        bytes += len;
    }
    (batches.len(), bytes)
}

/// Removes incomplete segment files left by a crash. They never contain data.
fn discard_unfinished(disk: &dyn Disk, listing: &mut SegmentListing) -> Result<(), StorageError> {
    for file_id in listing.unfinished.drain(..) {
        let name = segment::new_name(file_id);
        disk.remove(&name)
            .map_err(|e| StorageError::io(disk.path(&name), "remove", e))?;
    }
    Ok(())
}
