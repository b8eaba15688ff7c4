//! Log recovery: replays all frames, discards a torn tail and rejects any other corruption.
//!
//! A torn write and bit rot both leave an invalid frame, but need opposite treatment. A torn write was never
//! acknowledged and can be dropped. Dropping an acknowledged frame would lose entries or a vote that peers rely on.
//!
//! Recovery tells them apart by what follows. A frame is written only after the previous one was synced, so an invalid
//! frame with a valid successor, in the same or a later segment, was once durable: the log is corrupt. An invalid frame
//! without a successor is treated as a torn write.
//!
//! That leaves the end of the log. `LogReplay::check_bounds` requires it to reach the sync marker, its own commit index
//! and the applied index of the state store. Beyond those, the bytes of an invalid frame do not show whether it was
//! acknowledged. It counts as torn, because a member that waited for its peers after an ordinary power failure would keep
//! a cluster with one dead member down.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::raft_log::{Entry, HardState};

use super::frame::{
    FrameError, FrameHeader, HEADER_LEN, LastEntry, LogRecord, next_record, records_of,
};
use super::segment::{FileName, SegmentId, name};
use crate::aligned_buffer::BLOCK;
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::error::StorageError;

/// Size of the read-ahead window in bytes.
const WINDOW: usize = 1 << 20;
/// Bytes of entries to replay before dropping those that are already applied. A leader may have retained far more of
/// the log for its peers than fits in memory.
const REPLAYED_BYTES_MAX: usize = 64 << 20;
/// Sequence number and checksum that the first frame of a new log continues.
pub(super) const BEFORE_FIRST_FRAME: (u64, u32) = (0, 0);

/// Segment file, open for reading.
#[derive(Debug)]
pub(crate) struct SegmentReader {
    pub(crate) id: SegmentId,
    pub(crate) path: PathBuf,
    pub(crate) len: u64,
    file: Arc<dyn DiskFile>,
    window: Vec<u8>,
    window_at: u64,
}

impl SegmentReader {
    pub(crate) fn open(disk: &dyn Disk, file_id: u64) -> Result<Self, StorageError> {
        Self::open_with(disk, file_id, SegmentId::parse)
    }

    /// Opens a segment whose header or length may be wrong. Returns `None` if it is too short to contain a frame.
    pub(super) fn open_damaged(
        disk: &dyn Disk,
        file_id: u64,
    ) -> Result<Option<Self>, StorageError> {
        let unchecked = |header: &[u8], id, _, _: &Path| Ok(SegmentId::unchecked(header, id));
        match Self::open_with(disk, file_id, unchecked) {
            Err(error) if error.is_corruption() => Ok(None),
            opened => opened.map(Some),
        }
    }

    fn open_with(
        disk: &dyn Disk,
        file_id: u64,
        parse: impl FnOnce(&[u8], u64, u64, &Path) -> Result<SegmentId, StorageError>,
    ) -> Result<Self, StorageError> {
        let name = name(file_id);
        let path = disk.path(&name);
        let io_error = |op, e| StorageError::io(&path, op, e);
        let file = disk
            .open(&name, OpenMode::Existing)
            .map_err(|e| io_error("open", e))?;
        let len = file.len().map_err(|e| io_error("read the length of", e))?;
        if len < 2 * BLOCK as u64 {
            let reason = format!("the file is truncated to {len} bytes");
            return Err(StorageError::corrupt(&path, len, reason));
        }

        let mut header = vec![0; BLOCK];
        file.read_at(0, &mut header)
            .map_err(|e| io_error("read", e))?;
        let id = parse(&header, file_id, len, &path)?;
        let len = len - len % BLOCK as u64;

        Ok(Self {
            id,
            path,
            len,
            file,
            window: Vec::new(),
            window_at: 0,
        })
    }

    /// Syncs the file. After a process crash, recovery may have read frames that are only in the page cache, and a
    /// later power failure must not lose them.
    pub(crate) fn sync(&self) -> Result<(), StorageError> {
        self.file
            .sync()
            .map_err(|e| StorageError::io(&self.path, "sync", e))
    }

    fn block(&mut self, offset: u64) -> Result<&[u8], StorageError> {
        let buffered = self.window_at..self.window_at + self.window.len() as u64;
        if !buffered.contains(&offset) {
            let remaining = usize::try_from(self.len - offset).unwrap_or(WINDOW);
            self.window.resize(remaining.min(WINDOW), 0);
            self.window_at = offset;
            let read = self.file.read_at(offset, &mut self.window);
            read.map_err(|e| StorageError::io(&self.path, "read", e))?;
        }

        let at = usize::try_from(offset - self.window_at).expect("the offset is inside the window");
        Ok(&self.window[at..at + BLOCK])
    }

    pub(crate) fn header(&mut self, offset: u64) -> Result<Option<FrameHeader>, StorageError> {
        if offset >= self.len {
            return Ok(None);
        }
        let id = self.id;
        Ok(FrameHeader::parse(self.block(offset)?, id))
    }

    /// Returns `true` if the block at `offset` looks like the header of the frame after `previous`.
    pub(super) fn resembles_frame_after(
        &mut self,
        offset: u64,
        previous: Option<(u64, u32)>,
    ) -> Result<bool, StorageError> {
        let previous = previous.unwrap_or(BEFORE_FIRST_FRAME);
        Ok(offset < self.len && FrameHeader::resembles_next(self.block(offset)?, previous))
    }

    /// Returns the first block in `offset..end` that holds a valid frame header. The body is not verified.
    pub(crate) fn find_header(
        &mut self,
        offset: u64,
        end: u64,
    ) -> Result<Option<(u64, FrameHeader)>, StorageError> {
        let mut at = offset;
        while at < self.len.min(end) {
            if let Some(header) = self.header(at)? {
                return Ok(Some((at, header)));
            }
            at += BLOCK as u64;
        }
        Ok(None)
    }

    /// Returns the body, or `None` if it exceeds the file or fails its checksum.
    pub(crate) fn body(
        &mut self,
        offset: u64,
        header: &FrameHeader,
    ) -> Result<Option<Bytes>, StorageError> {
        if header.disk_len() > self.len - offset {
            return Ok(None);
        }

        let len = header.body_len as usize;
        let mut body = vec![0; len];
        if HEADER_LEN + len <= BLOCK {
            body.copy_from_slice(&self.block(offset)?[HEADER_LEN..HEADER_LEN + len]);
        } else {
            let read = self.file.read_at(offset + HEADER_LEN as u64, &mut body);
            read.map_err(|e| StorageError::io(&self.path, "read", e))?;
        }

        Ok(header.body_matches(self.id, &body).then(|| body.into()))
    }
}

/// Files in the log directory, by type.
#[derive(Debug, Default)]
pub(crate) struct SegmentListing {
    pub(crate) segments: Vec<u64>,
    pub(crate) spares: VecDeque<u64>,
    pub(crate) unfinished: Vec<u64>,
    pub(crate) corrupt: Vec<u64>,
    pub(crate) next_id: u64,
}

impl SegmentListing {
    pub(crate) fn read(disk: &dyn Disk) -> Result<Self, StorageError> {
        let names = disk
            .list()
            .map_err(|e| StorageError::io(disk.path(""), "list", e))?;
        let mut found: Vec<FileName> = names.iter().filter_map(|n| FileName::parse(n)).collect();
        found.sort_unstable();

        let mut listing = Self {
            next_id: 1,
            ..Self::default()
        };
        for file in found {
            listing.next_id = listing.next_id.max(file.file_id().saturating_add(1));
            match file {
                FileName::Segment(id) => listing.segments.push(id),
                FileName::New(id) => listing.unfinished.push(id),
                FileName::Spare(id) => listing.spares.push_back(id),
                FileName::Corrupt(id) => listing.corrupt.push(id),
            }
        }

        Ok(listing)
    }
}

/// Invalid last frame: a write that was interrupted by a crash, or one that was corrupted before it got a sync marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTail {
    pub file: PathBuf,
    /// Offset of the interrupted write.
    pub offset: u64,
    /// Number of entries in the frame, if its header is intact. Only for the log message.
    pub entries: Option<u32>,
}

/// Log state reconstructed from all frames.
#[derive(Debug, Default)]
pub(crate) struct LogReplay {
    pub(crate) entries: VecDeque<Entry>,
    pub(crate) hard_state: HardState,
    /// Last entry before `entries[0]`.
    pub(crate) base: LastEntry,
    pub(crate) tail: LastEntry,
    /// Sequence number and checksum of the last frame; `None` before the first one.
    pub(crate) last_frame: Option<(u64, u32)>,
    /// File ID and highest index of each segment.
    pub(crate) highest: Vec<(u64, u64)>,
    /// Offset of the last frame in the active segment. Equal to `end` if the segment has no frames.
    pub(crate) last_frame_at: u64,
    /// Offset after the last valid frame in the active segment.
    pub(crate) end: u64,
    pub(crate) torn: Option<TornTail>,
    /// Applied index of the state store. Earlier entries need not be kept in memory.
    pub(crate) applied: u64,
    /// Bytes of entries replayed since the last `drop_applied`.
    pub(super) replayed_bytes: usize,
}

impl LogReplay {
    /// Starts a replay with the frame after a gap. `previous` is the replay up to the gap.
    pub(super) fn starting_at(header: &FrameHeader, previous: &Self) -> Self {
        Self {
            hard_state: previous.hard_state,
            base: header.tail,
            tail: header.tail,
            last_frame: Some((header.sequence, header.crc)),
            applied: previous.applied,
            ..Self::default()
        }
    }

    /// Replays all segments, oldest first. Returns the empty segments after the last frame.
    pub(crate) fn run(
        &mut self,
        mut segments: Vec<SegmentReader>,
    ) -> Result<Vec<SegmentReader>, StorageError> {
        let mut current = 0;
        while current < segments.len() {
            let reader = &mut segments[current];
            let later = current + 1;
            self.end = self.replay_segment(reader)?;
            reader.sync()?;

            // Replay stops at the first invalid block. That is either unused space, a torn write or corruption, and
            // only the rest of the log can tell which.
            self.reject_later_frames(reader)?;

            let path = reader.path.clone();
            match self.next_segment_with_frames(&mut segments, later, &path)? {
                Some(next) => {
                    // The sequence continues without a gap, so a torn frame here was discarded by an earlier recovery,
                    // and its replacement did not fit into this segment.
                    self.torn = None;

                    // Empty segments in between are released together with the earlier ones.
                    self.highest
                        .extend(segments[later..next].iter().map(|s| (s.id.file_id, 0)));
                    current = next;
                }
                None => {
                    self.find_damaged_header(&mut segments[current..])?;
                    return Ok(segments.split_off(later));
                }
            }
        }

        Ok(Vec::new())
    }

    /// Looks for a last frame with a damaged header: at the end of the first of `segments`, or at the start of another.
    fn find_damaged_header(&mut self, segments: &mut [SegmentReader]) -> Result<(), StorageError> {
        for (position, reader) in segments.iter_mut().enumerate() {
            let offset = if position == 0 {
                self.end
            } else {
                BLOCK as u64
            };

            // Replay cannot tell a corrupt header from unused space, and just stops there. The frame may have been
            // acknowledged, so it is reported as torn, which makes the leader check this member's position again.
            if reader.header(offset)?.is_none()
                && reader.resembles_frame_after(offset, self.last_frame)?
            {
                self.torn = Some(TornTail {
                    file: reader.path.clone(),
                    offset,
                    entries: None,
                });
            }
        }
        Ok(())
    }

    /// Replays the frames of one segment up to the first invalid or missing one, and returns its offset.
    fn replay_segment(&mut self, reader: &mut SegmentReader) -> Result<u64, StorageError> {
        self.highest.push((reader.id.file_id, 0));
        let mut offset = BLOCK as u64;
        self.last_frame_at = offset;
        while let Some(header) = reader.header(offset)? {
            // A valid header with an invalid body is tentatively a torn write. The caller rejects the log if a later
            // frame exists.
            let Some(body) = reader.body(offset, &header)? else {
                self.torn = Some(TornTail {
                    file: reader.path.clone(),
                    offset,
                    entries: Some(header.entries),
                });
                break;
            };

            // A torn write leaves a wrong checksum. Both checksums of this frame are valid, so a defect from here on is
            // corruption, even in the last frame.
            self.check_chain(&header)
                .and_then(|()| self.replay_frame(body))
                .map_err(|e| StorageError::corrupt(&reader.path, offset, e.to_string()))?;
            self.last_frame_at = offset;
            offset += header.disk_len();
        }

        Ok(offset)
    }

    /// Fails if the segment contains a valid frame header after the offset at which replay stopped.
    ///
    /// The length of an invalid frame cannot be trusted, so every remaining block is probed. A header alone is proof,
    /// because its write started only after the previous frame was durable. Leftovers do not match by accident: the
    /// header checksum covers the file ID, which changes when a file is recycled, and the salt, which clients cannot
    /// know.
    fn reject_later_frames(&self, reader: &mut SegmentReader) -> Result<(), StorageError> {
        match reader.find_header(self.end + BLOCK as u64, u64::MAX)? {
            None => Ok(()),
            Some((offset, _)) => {
                let reason = format!("corrupt frame is followed by a later frame at byte {offset}");
                Err(StorageError::corrupt(&reader.path, self.end, reason))
            }
        }
    }

    /// Returns the position of the next segment with frames. Fails if its first frame does not directly follow the last
    /// replayed frame, in `previous_path`.
    fn next_segment_with_frames(
        &self,
        segments: &mut [SegmentReader],
        from: usize,
        previous_path: &Path,
    ) -> Result<Option<usize>, StorageError> {
        for (position, reader) in segments.iter_mut().enumerate().skip(from) {
            let Some((first_offset, header)) = reader.find_header(BLOCK as u64, u64::MAX)? else {
                continue;
            };

            let follows = self
                .last_frame
                .is_none_or(|(sequence, _)| header.sequence == sequence + 1);
            if first_offset == BLOCK as u64 && follows {
                return Ok(Some(position));
            }

            // Report where the missing frames should be: at the start of this segment, or at the end of the previous.
            let first = BLOCK as u64;
            let (file, offset) = if first_offset > first {
                (reader.path.as_path(), first)
            } else {
                (previous_path, self.end)
            };

            let reason = format!(
                "frames are missing before the frame in {} at byte {first_offset}",
                reader.path.display()
            );
            return Err(StorageError::corrupt(file, offset, reason));
        }
        Ok(None)
    }

    /// Checks that a frame continues the previous one: by sequence number, by checksum and by the last entry.
    pub(super) fn check_chain(&mut self, header: &FrameHeader) -> Result<(), FrameError> {
        if let Some((sequence, crc)) = self.last_frame {
            if header.sequence != sequence + 1 {
                return Err(FrameError::SequenceGap {
                    found: header.sequence,
                    previous: sequence,
                });
            }
            if header.previous_crc != crc {
                return Err(FrameError::BrokenChain(header.sequence));
            }
            if header.tail != self.tail {
                return Err(FrameError::TailMismatch {
                    sequence: header.sequence,
                    found: header.tail,
                    expected: self.tail,
                });
            }
        } else {
            check_counter(header.sequence)?;
            check_counter(header.tail.index)?;

            // Earlier segments may have been released, so the first frame defines where the log starts. `check_bounds`
            // detects a start that is too late for the state store.
            self.base = header.tail;
            self.tail = header.tail;
        }

        self.last_frame = Some((header.sequence, header.crc));
        Ok(())
    }

    pub(super) fn replay_frame(&mut self, body: Bytes) -> Result<(), FrameError> {
        let mut body = records_of(body)?;
        while !body.is_empty() {
            match next_record(&mut body)? {
                LogRecord::HardState(state) => self.hard_state = state,
                LogRecord::Reset(tail) => {
                    check_counter(tail.index)?;
                    self.entries.clear();
                    self.base = tail;
                    self.tail = tail;

                    // The reset invalidates all earlier entries, even those with a higher index, so they must not keep
                    // their segments from being released.
                    for (_, highest) in &mut self.highest {
                        *highest = tail.index.min(*highest);
                    }
                }
                LogRecord::Entry(entry) => self.replay_entry(entry)?,
            }
        }
        Ok(())
    }

    /// Appends an entry. The log is append-only, so Raft's truncation of a conflicting suffix has no record of its own:
    /// an entry at an existing index replaces that entry and all later ones.
    fn replay_entry(&mut self, entry: Entry) -> Result<(), FrameError> {
        let Entry { index, term, .. } = entry;
        if index == 0 || index > self.tail.index.saturating_add(1) {
            return Err(FrameError::IndexGap {
                index,
                previous: self.tail.index,
            });
        }

        if index <= self.base.index {
            // The conflict starts in a segment that was already released, so the term of the new base is unknown.
            self.entries.clear();
            self.base = LastEntry {
                index: index - 1,
                term: 0,
            };
        } else {
            let keep = usize::try_from(index - 1 - self.base.index).unwrap_or(usize::MAX);
            self.entries.truncate(keep);
        }

        let previous = self.entries.back().map_or(self.base.term, |e| e.term);
        if term < previous {
            return Err(FrameError::TermRegression {
                index,
                term,
                previous,
            });
        }

        self.tail = LastEntry { index, term };
        if let Some((_, highest)) = self.highest.last_mut() {
            *highest = (*highest).max(index);
        }

        self.replayed_bytes += size_of::<Entry>() + entry.data.len();
        self.entries.push_back(entry);
        if self.replayed_bytes > REPLAYED_BYTES_MAX {
            self.drop_applied();
        }

        Ok(())
    }

    fn drop_applied(&mut self) {
        self.replayed_bytes = 0;

        // The entry at the applied index itself stays, because `open_or_repair` compares its term with that of the
        // state store.
        while let Some(Entry { index, term, .. }) =
            self.entries.pop_front_if(|e| e.index < self.applied)
        {
            self.base = LastEntry { index, term };
        }
    }
}

/// Checks a number that has no predecessor to compare with. No real log gets near the limit, and below it, counting on
/// cannot overflow.
const fn check_counter(value: u64) -> Result<(), FrameError> {
    if value > u64::MAX / 2 {
        return Err(FrameError::CounterTooLarge(value));
    }
    Ok(())
}
