//! Incremental verification of one segment, concurrent with appends.

use std::io;

use super::frame::FrameError;
use super::recovery::SegmentReader;
use super::segment::name;
use crate::aligned_buffer::BLOCK;
use crate::disk::Disk;
use crate::error::StorageError;

/// Progress of the verification of one segment.
#[derive(Debug)]
pub(crate) struct SegmentScrubber {
    file_id: u64,
    /// True if the log may still append to this segment, so that its last frame may be incomplete.
    in_use: bool,
    reader: SegmentReader,
    offset: u64,
    /// End of the range after `offset` that was searched for later frames; `None` while frames are intact.
    searched: Option<u64>,
    /// Sequence number and checksum of the previous frame, if known.
    last: Option<(u64, u32)>,
    pub(crate) frames: u64,
    pub(crate) bytes: u64,
    /// True if the segment was released meanwhile.
    released: bool,
}

impl SegmentScrubber {
    /// Opens a segment, or returns `None` if it was released. Its first frame must continue `last`, the last frame of
    /// the previous segment.
    pub(crate) fn open(
        disk: &dyn Disk,
        file_id: u64,
        in_use: bool,
        last: Option<(u64, u32)>,
    ) -> Result<Option<Self>, StorageError> {
        let Some(reader) = open(disk, file_id)? else {
            return Ok(None);
        };
        Ok(Some(Self {
            file_id,
            in_use,
            reader,
            offset: BLOCK as u64,
            searched: None,
            last,
            frames: 0,
            bytes: 0,
            released: false,
        }))
    }

    /// Returns the last frame of a verified segment, which the next segment must continue. `None` if the segment was
    /// released, or if the log may have appended to it since it was read.
    pub(crate) fn end(&self) -> Option<(u64, u32)> {
        self.last.filter(|_| !self.released && !self.in_use)
    }

    /// Verifies about `bytes` bytes. Returns `false` at the end of the segment.
    pub(crate) fn step(&mut self, disk: &dyn Disk, bytes: u64) -> Result<bool, StorageError> {
        if let Some(from) = self.searched {
            return self.search(disk, from, bytes);
        }

        let until = self.offset.saturating_add(bytes);
        while self.offset < until {
            if self.verify_frame()? {
                continue;
            }

            // The read-ahead window may be older than the latest appends.
            if !self.refresh(disk)? {
                return Ok(false);
            }
            if !self.verify_frame()? {
                self.searched = Some(self.offset + BLOCK as u64);
                break;
            }
        }

        Ok(true)
    }

    /// Verifies the next frame. Returns `false` if there is no intact one.
    fn verify_frame(&mut self) -> Result<bool, StorageError> {
        let Some(header) = self.reader.header(self.offset)? else {
            return Ok(false);
        };
        if self.reader.body(self.offset, &header)?.is_none() {
            return Ok(false);
        }

        let follows = self.last.is_none_or(|(sequence, crc)| {
            (header.sequence, header.previous_crc) == (sequence + 1, crc)
        });
        if !follows {
            let reason = FrameError::BrokenChain(header.sequence).to_string();
            return Err(StorageError::corrupt(
                &self.reader.path,
                self.offset,
                reason,
            ));
        }

        self.last = Some((header.sequence, header.crc));
        self.offset += header.disk_len();
        self.frames += 1;
        self.bytes += header.disk_len();
        Ok(true)
    }

    fn refresh(&mut self, disk: &dyn Disk) -> Result<bool, StorageError> {
        match open(disk, self.file_id)? {
            Some(fresh) => self.reader = fresh,
            None => self.released = true,
        }
        Ok(!self.released)
    }

    /// Searches for a later frame after an offset without an intact frame. A later frame proves corruption, unless the
    /// log has written both frames since the offset was read.
    fn search(&mut self, disk: &dyn Disk, from: u64, bytes: u64) -> Result<bool, StorageError> {
        let to = from.saturating_add(bytes.div_ceil(BLOCK as u64) * BLOCK as u64);
        let torn = self.reader.header(self.offset)?.is_some() && !self.in_use;
        if !torn && self.reader.find_header(from, to)?.is_none() {
            self.searched = Some(to);
            return Ok(to < self.reader.len);
        }

        self.searched = None;
        if !self.refresh(disk)? {
            return Ok(false);
        }
        if self.verify_frame()? {
            return Ok(true);
        }

        let reason = "corrupt frame is followed by a later frame";
        Err(StorageError::corrupt(
            &self.reader.path,
            self.offset,
            reason,
        ))
    }
}

fn open(disk: &dyn Disk, file_id: u64) -> Result<Option<SegmentReader>, StorageError> {
    match SegmentReader::open(disk, file_id) {
        Ok(reader) => Ok(Some(reader)),
        Err(StorageError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
            Ok(None)
        }
        // The file was recycled after it was opened, and already contains a new segment.
        Err(error) if error.is_corruption() && is_released(disk, file_id)? => Ok(None),
        Err(error) => Err(error),
    }
}

fn is_released(disk: &dyn Disk, file_id: u64) -> Result<bool, StorageError> {
    let name = name(file_id);
    let exists = disk.exists(&name);
    exists
        .map(|exists| !exists)
        .map_err(|e| StorageError::io(disk.path(&name), "stat", e))
}
