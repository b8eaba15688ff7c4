//! Recovery of the log: reads all synced frames, cuts off a torn tail and rejects any other damage.
//!
//! A frame is written only after the previous one was synced. A damaged frame followed by a valid one, in the same or
//! a later segment, was therefore complete once: the log is damaged and is rejected. A damaged frame without a valid
//! successor may be a write that was interrupted by a crash and never acknowledged: it is cut off. The bytes of the
//! very last frame do not show if it was acknowledged. The commit index of the hard state,
//! `RaftLogOptions::must_reach` and the frames of `RaftLog::write_sync_marker` cover that case.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::raft_log::{Entry, HardState};

use super::frame::{FrameHeader, HEADER_LEN, LastEntry, LogRecord, next_record};
use super::segment::{FileName, SegmentId, name};
use crate::aligned_buffer::BLOCK;
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::error::StorageError;

/// Size of the read-ahead window, bytes.
const WINDOW: usize = 1 << 20;
/// Size of the replayed entries from which those that are applied are dropped, bytes. A leader may have kept far more of
/// the log for its peers than fits into memory.
const REPLAYED_BYTES_MAX: usize = 64 << 20;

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
        let name = name(file_id);
        let path = disk.path(&name);
        let failed = |op, e| StorageError::io(&path, op, e);
        let file = disk
            .open(&name, OpenMode::Existing)
            .map_err(|e| failed("open", e))?;
        let len = file.len().map_err(|e| failed("read the length of", e))?;
        if len < 2 * BLOCK as u64 {
            let what = format!("the file ends after {len} bytes, before its first frame");
            return Err(StorageError::corrupt(&path, len, what));
        }

        let mut header = vec![0; BLOCK];
        file.read_at(0, &mut header)
            .map_err(|e| failed("read", e))?;
        let id = SegmentId::parse(&header, file_id, len, &path)?;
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

    /// Syncs the file, so that a power failure cannot take back bytes that recovery has read.
    pub(crate) fn sync(&self) -> Result<(), StorageError> {
        self.file
            .sync()
            .map_err(|e| StorageError::io(&self.path, "sync", e))
    }

    fn block(&mut self, offset: u64) -> Result<&[u8], StorageError> {
        let held = self.window_at..self.window_at + self.window.len() as u64;
        if !held.contains(&offset) {
            let left = usize::try_from(self.len - offset).unwrap_or(WINDOW);
            self.window.resize(left.min(WINDOW), 0);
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

    /// Returns the first block in `offset..end` that is a valid frame header. The body may be damaged.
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

    /// Returns the body, or `None` if it is damaged.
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
            }
        }

        Ok(listing)
    }
}

/// Write that was interrupted by a crash and never acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTail {
    /// Segment file.
    pub file: PathBuf,
    /// Offset of the interrupted write.
    pub offset: u64,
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
    /// File id and highest index of each segment.
    pub(crate) highest: Vec<(u64, u64)>,
    /// Offset of the last frame in the active segment. Equal to `end` if the segment has no frames.
    pub(crate) last_frame_at: u64,
    pub(crate) end: u64,
    pub(crate) torn: Option<TornTail>,
    /// Applied index of the state store. The entries before it need not be kept.
    pub(crate) applied: u64,
    /// Size of the entries replayed since the last were dropped, bytes.
    replayed_bytes: usize,
}

impl LogReplay {
    /// Reads all segments, oldest first. Returns the empty segments after the last frame.
    pub(crate) fn run(
        &mut self,
        mut segments: Vec<SegmentReader>,
    ) -> Result<Vec<SegmentReader>, StorageError> {
        let mut at = 0;
        while at < segments.len() {
            let reader = &mut segments[at];
            let later = at + 1;
            let end = self.replay_segment(reader)?;
            let damage = (reader.path.clone(), end);
            self.end = end;
            reader.sync()?;
            self.reject_later_frames(reader, &damage)?;

            match self.next_segment_with_frames(&mut segments, later, &damage)? {
                Some(next) => {
                    self.torn = None;
                    // Empty segments in between are released together with the earlier ones.
                    self.highest
                        .extend(segments[later..next].iter().map(|s| (s.id.file_id, 0)));
                    at = next;
                }
                None => return Ok(segments.split_off(later)),
            }
        }

        Ok(Vec::new())
    }

    /// Reads the frames of one segment up to the first damaged or missing one. Returns its offset.
    fn replay_segment(&mut self, reader: &mut SegmentReader) -> Result<u64, StorageError> {
        self.highest.push((reader.id.file_id, 0));
        let mut offset = BLOCK as u64;
        self.last_frame_at = offset;
        while let Some(header) = reader.header(offset)? {
            let Some(body) = reader.body(offset, &header)? else {
                self.torn = Some(TornTail {
                    file: reader.path.clone(),
                    offset,
                });
                break;
            };

            let applied = self
                .check_chain(&header)
                .and_then(|()| self.replay_frame(&header, body));
            applied.map_err(|what| StorageError::corrupt(&reader.path, offset, what))?;
            self.last_frame_at = offset;
            offset += header.disk_len();
        }

        Ok(offset)
    }

    /// Rejects the log if the same segment contains a valid frame header after the end.
    fn reject_later_frames(
        &self,
        reader: &mut SegmentReader,
        (file, offset): &(PathBuf, u64),
    ) -> Result<(), StorageError> {
        match reader.find_header(offset + BLOCK as u64, u64::MAX)? {
            None => Ok(()),
            Some((at, _)) => {
                let what = format!(
                    "a frame is damaged although a later one, at byte {at}, was written after it"
                );
                Err(StorageError::corrupt(file, *offset, what))
            }
        }
    }

    /// Returns the next segment with frames. Fails if its first frame does not follow the last one read.
    fn next_segment_with_frames(
        &self,
        segments: &mut [SegmentReader],
        from: usize,
        (file, offset): &(PathBuf, u64),
    ) -> Result<Option<usize>, StorageError> {
        for (at, reader) in segments.iter_mut().enumerate().skip(from) {
            let Some((first_offset, header)) = reader.find_header(BLOCK as u64, u64::MAX)? else {
                continue;
            };

            let follows = self
                .last_frame
                .is_none_or(|(sequence, _)| header.sequence == sequence + 1);
            if first_offset == BLOCK as u64 && follows {
                return Ok(Some(at));
            }

            let first = BLOCK as u64;
            let (file, offset) = if first_offset > first {
                (&reader.path, first)
            } else {
                (file, *offset)
            };

            let what = format!(
                "frames are missing although later ones exist, in {} at byte {first_offset}",
                reader.path.display()
            );
            return Err(StorageError::corrupt(file, offset, what));
        }
        Ok(None)
    }

    fn check_chain(&mut self, header: &FrameHeader) -> Result<(), String> {
        if let Some((sequence, crc)) = self.last_frame {
            if header.sequence != sequence + 1 {
                return Err(format!(
                    "frame {} follows frame {sequence}",
                    header.sequence
                ));
            }
            if header.previous_crc != crc {
                return Err(format!(
                    "frame {} does not continue the frame before",
                    header.sequence
                ));
            }

            if header.tail != self.tail {
                return Err(format!(
                    "frame {} continues after index {} term {}, the log ends at index {} term {}",
                    header.sequence,
                    header.tail.index,
                    header.tail.term,
                    self.tail.index,
                    self.tail.term
                ));
            }
        } else {
            self.base = header.tail;
            self.tail = header.tail;
        }

        self.last_frame = Some((header.sequence, header.crc));
        Ok(())
    }

    fn replay_frame(&mut self, header: &FrameHeader, mut body: Bytes) -> Result<(), String> {
        while !body.is_empty() {
            let record = next_record(&mut body)
                .map_err(|what| format!("frame {}: {what}", header.sequence))?;
            match record {
                LogRecord::HardState(state) => self.hard_state = state,
                LogRecord::Reset(tail) => {
                    self.entries.clear();
                    self.base = tail;
                    self.tail = tail;
                    // All earlier entries are void, whatever their index.
                    let marks = self.highest.iter_mut();
                    marks.for_each(|(_, highest)| *highest = tail.index.min(*highest));
                }
                LogRecord::Entry(entry) => self.replay_entry(entry)?,
            }
        }
        Ok(())
    }

    fn replay_entry(&mut self, entry: Entry) -> Result<(), String> {
        let Entry { index, term, .. } = entry;
        if index == 0 || index > self.tail.index.saturating_add(1) {
            return Err(format!("entry {index} follows entry {}", self.tail.index));
        }

        if index <= self.base.index {
            // Overwrites entries of segments that were already released. All later entries are void too.
            self.entries.clear();
            self.base = LastEntry {
                index: index - 1,
                term: 0,
            };
        } else {
            let keep = usize::try_from(index - 1 - self.base.index).unwrap_or(usize::MAX);
            self.entries.truncate(keep);
        }

        let before = self.entries.back().map_or(self.base.term, |e| e.term);
        if term < before {
            return Err(format!(
                "entry {index} has term {term}, the entry before it has {before}"
            ));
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
        while let Some(Entry { index, term, .. }) =
            self.entries.pop_front_if(|e| e.index < self.applied)
        {
            self.base = LastEntry { index, term };
        }
    }
}
