//! Reads entries back from the log while it is being written, for peers that are far behind.

use std::sync::Arc;

use kvorum_core::raft_log::{Entry, LogRead};

use super::RaftLog;
use super::frame::{LogRecord, next_record, records_of};
use super::recovery::SegmentReader;
use crate::aligned_buffer::BLOCK;
use crate::disk::Disk;
use crate::error::StorageError;

/// A single read of the log. Independent of the [`RaftLog`], so that it does not block appends.
#[derive(Debug)]
pub struct LogReader {
    disk: Arc<dyn Disk>,
    /// File IDs of the segments that may contain the entries, oldest first.
    segments: Vec<u64>,
    read: LogRead,
}

impl RaftLog {
    /// Prepares a read of durable entries.
    #[must_use]
    pub fn reader(&self, read: LogRead) -> LogReader {
        let older = self
            .older
            .iter()
            .filter(|segment| segment.highest >= read.first);
        let segments = older
            .map(|segment| segment.file_id)
            .chain([self.active.id.file_id]);

        LogReader {
            disk: self.disk.clone(),
            segments: segments.collect(),
            read,
        }
    }
}

impl LogReader {
    /// Returns a prefix of the range of about `bytes_max` bytes, which is empty if the first entry was released.
    ///
    /// # Errors
    /// Returns an error if a segment cannot be read, or was recycled meanwhile.
    pub fn read(self, bytes_max: usize) -> Result<Vec<Entry>, StorageError> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut next = self.read.first;
        for file_id in self.segments {
            let mut segment = SegmentReader::open(&*self.disk, file_id)?;
            let mut offset = BLOCK as u64;
            while let Some(header) = segment.header(offset)? {
                let frame_at = offset;
                offset += header.disk_len();

                // A header records the last entry before its frame, so the next header shows whether this frame can be
                // skipped without reading its body.
                if segment
                    .header(offset)?
                    .is_some_and(|following| following.tail.index < next)
                {
                    continue;
                }

                let body = segment.body(frame_at, &header)?;
                let corrupt =
                    |reason: String| StorageError::corrupt(&segment.path, frame_at, reason);
                let body = body.ok_or_else(|| corrupt("frame checksum mismatch".to_owned()))?;
                let mut body = records_of(body).map_err(|e| corrupt(e.to_string()))?;
                while !body.is_empty() {
                    let record = next_record(&mut body).map_err(|e| corrupt(e.to_string()))?;
                    // Index and term identify an entry, even if its index was written more than once.
                    if let LogRecord::Entry(entry) = record
                        && (entry.index, entry.term) == (next, self.read.term)
                        && next <= self.read.last
                    {
                        bytes += size_of::<Entry>() + entry.data.len();
                        next += 1;
                        entries.push(entry);
                    }
                }

                if bytes >= bytes_max || next > self.read.last {
                    return Ok(entries);
                }
            }
        }

        Ok(entries)
    }
}
