//! Frames: the unit of a write to the log.
//!
//! A frame starts on a block boundary and contains all log batches of one group commit:
//!
//! | bytes | field |
//! |---|---|
//! | 0..4 | magic `KVFR` |
//! | 4..8 | CRC-32C of the segment's file ID and salt, then bytes 8..48 |
//! | 8..16 | sequence number, incremented with each frame of the log |
//! | 16..20 | length of the body |
//! | 20..24 | CRC-32C of the segment's file ID and salt, then the body |
//! | 24..28 | bytes 4..8 of the previous frame |
//! | 28..32 | number of entries in the body |
//! | 32..48 | index and term of the last entry before this frame |
//!
//! The file ID in the checksums invalidates the old content of a recycled file. The salt prevents a client from
//! storing a value that looks like a frame. The body is a list of records, each with a kind byte and its fields.
//!
//! A body can instead be the byte [`COMPRESSED`], followed by such a list in compressed form. Its length and checksum in
//! the header are those of the stored bytes.

use bytes::{Buf, Bytes};
use kvorum_core::raft_log::{Entry, EntryKind, HardState, LogBatch};

use super::segment::{SegmentId, round_up_to_block};
use crate::aligned_buffer::{AlignedBuffer, BLOCK};
use crate::byte_array::{array4, array8};
use crate::compression::{self, Compressor};

const MAGIC: &[u8; 4] = b"KVFR";
pub(crate) const HEADER_LEN: usize = 48;

const HARD_STATE: u8 = 1;
const RESET: u8 = 2;
const NORMAL: u8 = 3;
const CONF_CHANGE: u8 = 4;
const CONF_CHANGE_V2: u8 = 5;
const COMPRESSED: u8 = 6;

/// Largest body that is compressed, in bytes. Larger ones come from heavy load or from large values, where the time would
/// delay other writes. A frame takes at least one block, so this also bounds how much data a segment can hold.
const COMPRESSED_BYTES_MAX: usize = 8 * BLOCK;

const HARD_STATE_LEN: usize = 1 + 3 * 8;
const RESET_LEN: usize = 1 + 2 * 8;
const ENTRY_HEADER_LEN: usize = 1 + 2 * 8 + 4;

/// Defect in a frame whose checksums are valid. Indicates a bug in the writer, or segments from different logs.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("truncated record")]
    TruncatedRecord,
    #[error("the frame cannot be decompressed")]
    InvalidCompression,
    #[error("unknown record kind {0}")]
    UnknownRecordKind(u8),
    #[error("entry {index} has a length of {len} bytes, but only {remaining} remain")]
    TruncatedEntry {
        index: u64,
        len: usize,
        remaining: usize,
    },
    #[error("frame {found} follows frame {previous}")]
    SequenceGap { found: u64, previous: u64 },
    #[error("frame {0} does not match the checksum of the previous frame")]
    BrokenChain(u64),
    #[error(
        "frame {sequence} continues after index {} term {}, but the log ends at index {} term {}",
        found.index, found.term, expected.index, expected.term
    )]
    TailMismatch {
        sequence: u64,
        found: LastEntry,
        expected: LastEntry,
    },
    #[error("the index or sequence number {0} is impossibly large")]
    CounterTooLarge(u64),
    #[error("entry {index} follows entry {previous}")]
    IndexGap { index: u64, previous: u64 },
    #[error("entry {index} has term {term}, but the previous entry has term {previous}")]
    TermRegression {
        index: u64,
        term: u64,
        previous: u64,
    },
}

/// Last entry of the log. The next entry has the following index and at least the same term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LastEntry {
    pub(crate) index: u64,
    pub(crate) term: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FrameHeader {
    pub(crate) crc: u32,
    pub(crate) sequence: u64,
    pub(crate) body_len: u32,
    pub(crate) body_crc: u32,
    pub(crate) previous_crc: u32,
    pub(crate) entries: u32,
    pub(crate) tail: LastEntry,
}

impl FrameHeader {
    /// Decodes a frame header, or `None` if the bytes are not the header of a frame of this segment.
    pub(crate) fn parse(block: &[u8], id: SegmentId) -> Option<Self> {
        if block.len() < HEADER_LEN || &block[0..4] != MAGIC {
            return None;
        }

        let crc = u32::from_le_bytes(array4(&block[4..]));
        if crc != crc_from(id, &block[8..HEADER_LEN]) {
            return None;
        }

        Some(Self {
            crc,
            sequence: u64::from_le_bytes(array8(&block[8..])),
            body_len: u32::from_le_bytes(array4(&block[16..])),
            body_crc: u32::from_le_bytes(array4(&block[20..])),
            previous_crc: u32::from_le_bytes(array4(&block[24..])),
            entries: u32::from_le_bytes(array4(&block[28..])),
            tail: LastEntry {
                index: u64::from_le_bytes(array8(&block[32..])),
                term: u64::from_le_bytes(array8(&block[40..])),
            },
        })
    }

    /// Returns `true` if `block` is the damaged header of the frame that follows `previous`, given by its sequence
    /// number and checksum. The old frames of a recycled file match only in the magic number.
    pub(crate) fn resembles_next(block: &[u8], previous: (u64, u32)) -> bool {
        let matches = [
            &block[0..4] == MAGIC,
            u64::from_le_bytes(array8(&block[8..])) == previous.0 + 1,
            u32::from_le_bytes(array4(&block[24..])) == previous.1 && previous.0 > 0,
        ];
        matches.into_iter().filter(|is_match| *is_match).count() >= 2
    }

    /// Returns the size of the frame on disk in bytes.
    pub(crate) fn disk_len(&self) -> u64 {
        round_up_to_block(HEADER_LEN + self.body_len as usize) as u64
    }

    pub(crate) fn body_matches(&self, id: SegmentId, body: &[u8]) -> bool {
        body.len() == self.body_len as usize && crc_from(id, body) == self.body_crc
    }
}

/// Record in the body of a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LogRecord {
    HardState(HardState),
    /// The log continues after this entry; all earlier entries are covered by a snapshot.
    Reset(LastEntry),
    Entry(Entry),
}

/// Encodes records into a buffer and seals them as a frame.
pub(crate) struct FrameWriter<'a> {
    buffer: &'a mut AlignedBuffer,
    entries: u32,
}

impl<'a> FrameWriter<'a> {
    pub(crate) fn new(buffer: &'a mut AlignedBuffer) -> Self {
        buffer.clear();
        buffer.resize(HEADER_LEN);
        Self { buffer, entries: 0 }
    }

    pub(crate) fn hard_state(&mut self, state: &HardState) {
        let mut record = [HARD_STATE; HARD_STATE_LEN];
        record[1..9].copy_from_slice(&state.term.to_le_bytes());
        record[9..17].copy_from_slice(&state.vote.to_le_bytes());
        record[17..25].copy_from_slice(&state.commit.to_le_bytes());
        self.buffer.push(&record);
    }

    pub(crate) fn reset(&mut self, tail: LastEntry) {
        let mut record = [RESET; RESET_LEN];
        record[1..9].copy_from_slice(&tail.index.to_le_bytes());
        record[9..17].copy_from_slice(&tail.term.to_le_bytes());
        self.buffer.push(&record);
    }

    pub(crate) fn batch(&mut self, batch: &LogBatch) {
        for entry in &batch.entries {
            self.entry(entry);
        }
        if let Some(state) = &batch.hard_state {
            self.hard_state(state);
        }
    }

    fn entry(&mut self, entry: &Entry) {
        let mut header = [0; ENTRY_HEADER_LEN];
        header[0] = match entry.kind {
            EntryKind::Normal => NORMAL,
            EntryKind::ConfChange => CONF_CHANGE,
            EntryKind::ConfChangeV2 => CONF_CHANGE_V2,
        };
        header[1..9].copy_from_slice(&entry.index.to_le_bytes());
        header[9..17].copy_from_slice(&entry.term.to_le_bytes());

        let len =
            u32::try_from(entry.data.len()).expect("`check_order` limits the size of a batch");
        header[17..21].copy_from_slice(&len.to_le_bytes());
        self.buffer.push(&header);
        self.buffer.push(&entry.data);
        self.entries += 1;
    }

    /// Compresses the body if the frame then takes fewer blocks.
    pub(crate) fn compress(&mut self) {
        let body = &self.buffer.as_slice()[HEADER_LEN..];
        if self.buffer.len() <= BLOCK || body.len() > COMPRESSED_BYTES_MAX {
            return;
        }

        let mut compressor = Compressor::default();
        let compressed = compressor.compress(body);
        let frame_len = HEADER_LEN + size_of_val(&COMPRESSED) + compressed.len();
        if round_up_to_block(frame_len) < round_up_to_block(self.buffer.len()) {
            self.buffer.resize(HEADER_LEN);
            self.buffer.push(&[COMPRESSED]);
            self.buffer.push(compressed);
        }
    }

    /// Writes the header and pads to whole blocks. Returns the checksum of the header, which the next frame contains.
    pub(crate) fn seal(
        self,
        id: SegmentId,
        sequence: u64,
        previous_crc: u32,
        tail: LastEntry,
    ) -> u32 {
        let body_len = self.buffer.len() - HEADER_LEN;
        let body_crc = crc_from(id, &self.buffer.as_slice()[HEADER_LEN..]);
        self.buffer.resize(round_up_to_block(HEADER_LEN + body_len));
        let header = &mut self.buffer.as_mut_slice()[..HEADER_LEN];
        header[0..4].copy_from_slice(MAGIC);
        header[8..16].copy_from_slice(&sequence.to_le_bytes());

        let body_len = u32::try_from(body_len).expect("`count_fitting` limits the size of a frame");
        header[16..20].copy_from_slice(&body_len.to_le_bytes());
        header[20..24].copy_from_slice(&body_crc.to_le_bytes());
        header[24..28].copy_from_slice(&previous_crc.to_le_bytes());
        header[28..32].copy_from_slice(&self.entries.to_le_bytes());
        header[32..40].copy_from_slice(&tail.index.to_le_bytes());
        header[40..48].copy_from_slice(&tail.term.to_le_bytes());

        let crc = crc_from(id, &header[8..HEADER_LEN]);
        header[4..8].copy_from_slice(&crc.to_le_bytes());
        crc
    }
}

/// Returns the size of a log batch in the body in bytes.
pub(crate) fn batch_len(batch: &LogBatch) -> usize {
    let entries: usize = batch
        .entries
        .iter()
        .map(|e| ENTRY_HEADER_LEN + e.data.len())
        .sum();
    entries + batch.hard_state.map_or(0, |_| HARD_STATE_LEN)
}

/// Maximum size of a frame without its log batches in bytes: the header, and the hard state that opens a segment.
pub(crate) const OVERHEAD: usize = HEADER_LEN + HARD_STATE_LEN;

/// Returns the list of records in a body whose checksum was verified.
pub(crate) fn records_of(body: Bytes) -> Result<Bytes, FrameError> {
    let Some((&COMPRESSED, compressed)) = body.split_first() else {
        return Ok(body);
    };

    let records = compression::decompress(compressed, COMPRESSED_BYTES_MAX);
    Ok(records.ok_or(FrameError::InvalidCompression)?.into())
}

/// Decodes and consumes the next record of a list from [`records_of`].
pub(crate) fn next_record(body: &mut Bytes) -> Result<LogRecord, FrameError> {
    let truncated = |_| FrameError::TruncatedRecord;
    let kind = body.try_get_u8().map_err(truncated)?;
    let first = body.try_get_u64_le().map_err(truncated)?;
    let second = body.try_get_u64_le().map_err(truncated)?;
    let kind = match kind {
        HARD_STATE => {
            let commit = body.try_get_u64_le().map_err(truncated)?;
            return Ok(LogRecord::HardState(HardState {
                term: first,
                vote: second,
                commit,
            }));
        }
        RESET => {
            return Ok(LogRecord::Reset(LastEntry {
                index: first,
                term: second,
            }));
        }
        NORMAL => EntryKind::Normal,
        CONF_CHANGE => EntryKind::ConfChange,
        CONF_CHANGE_V2 => EntryKind::ConfChangeV2,
        other => return Err(FrameError::UnknownRecordKind(other)),
    };

    let len = body.try_get_u32_le().map_err(truncated)? as usize;
    if len > body.len() {
        return Err(FrameError::TruncatedEntry {
            index: first,
            len,
            remaining: body.len(),
        });
    }

    Ok(LogRecord::Entry(Entry {
        index: first,
        term: second,
        kind,
        data: body.split_to(len),
    }))
}

fn crc_from(id: SegmentId, bytes: &[u8]) -> u32 {
    let mut prefix = [0; 16];
    prefix[..8].copy_from_slice(&id.file_id.to_le_bytes());
    prefix[8..].copy_from_slice(&id.salt.to_le_bytes());
    crc32c::crc32c_append(crc32c::crc32c(&prefix), bytes)
}
