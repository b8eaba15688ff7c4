//! Sync marker: a second record of how far the log was durable, in a file of its own.
//!
//! The log alone cannot show that its end is missing, and a corrupt frame may have held the vote. So the marker repeats
//! term and vote before either is acknowledged, and follows the position of the log lazily.
//!
//! The file has two blocks that are written in turn, so that a torn write leaves the previous marker. A block starts
//! with nine little-endian 64-bit numbers, in the order of [`SyncMarker::encode`], and their CRC-32C.

use std::io;
use std::sync::Arc;

use kvorum_core::raft_log::{LogLoss, LogPosition};

use crate::aligned_buffer::BLOCK;
use crate::byte_array::{array4, array8};
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::error::StorageError;

/// Name of the file in the log directory.
pub(crate) const FILE: &str = "sync-marker";
const NUMBERS_LEN: usize = 9 * 8;

/// What was durable when the marker was written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SyncMarker {
    /// Sequence number of the last frame.
    pub(crate) sequence: u64,
    /// Index of the last entry.
    pub(crate) last_index: u64,
    pub(crate) term: u64,
    pub(crate) vote: u64,
    /// Loss that recovery has found, and that the peers have not settled yet.
    pub(crate) loss: Option<LogLoss>,
}

impl SyncMarker {
    /// Reads the latest marker. Returns `None` if the file is missing or has no intact block.
    pub(crate) fn read(disk: &dyn Disk) -> Result<Option<Self>, StorageError> {
        Ok(read_latest(disk)?.map(|(_, marker)| marker))
    }

    fn encode(self, generation: u64) -> Vec<u8> {
        // A torn write is a loss whose numbers are all 0, so a separate flag tells it from no loss.
        let loss = self.loss.unwrap_or_default();
        let numbers = [
            generation,
            self.sequence,
            self.last_index,
            self.term,
            self.vote,
            u64::from(self.loss.is_some()),
            loss.up_to.term,
            loss.up_to.index,
            loss.synced_index,
        ];

        let mut block: Vec<u8> = numbers.iter().flat_map(|n| n.to_le_bytes()).collect();
        block.extend(crc32c::crc32c(&block).to_le_bytes());
        block.resize(BLOCK, 0);
        block
    }

    fn decode(block: &[u8]) -> Option<(u64, Self)> {
        let (numbers, crc) = block.split_at(NUMBERS_LEN);
        if crc32c::crc32c(numbers) != u32::from_le_bytes(array4(crc)) {
            return None;
        }

        let number = |at: usize| u64::from_le_bytes(array8(&numbers[8 * at..]));
        let loss = LogLoss {
            up_to: LogPosition {
                term: number(6),
                index: number(7),
            },
            synced_index: number(8),
        };
        let marker = Self {
            sequence: number(1),
            last_index: number(2),
            term: number(3),
            vote: number(4),
            loss: (number(5) != 0).then_some(loss),
        };
        Some((number(0), marker))
    }
}

/// Returns the latest intact marker and its generation.
fn read_latest(disk: &dyn Disk) -> Result<Option<(u64, SyncMarker)>, StorageError> {
    let mut blocks = vec![0; 2 * BLOCK];
    let file = disk.open(FILE, OpenMode::Existing);
    match file.and_then(|file| file.read_at(0, &mut blocks)) {
        Ok(()) => {}
        Err(e)
            if matches!(
                e.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof
            ) =>
        {
            return Ok(None);
        }
        Err(e) => return Err(StorageError::io(disk.path(FILE), "read", e)),
    }

    let markers = blocks.chunks(BLOCK).filter_map(SyncMarker::decode);
    Ok(markers.max_by_key(|(generation, _)| *generation))
}

/// The file, open for writing.
#[derive(Debug)]
pub(crate) struct SyncMarkerFile {
    disk: Arc<dyn Disk>,
    file: Arc<dyn DiskFile>,
    generation: u64,
    /// The last marker that this process has written.
    pub(crate) written: SyncMarker,
}

impl SyncMarkerFile {
    /// Opens or creates the file, and makes `marker` its latest one.
    pub(crate) fn create(disk: Arc<dyn Disk>, marker: SyncMarker) -> Result<Self, StorageError> {
        let io_error = |op, e| StorageError::io(disk.path(FILE), op, e);
        let generation = read_latest(&*disk)?.map_or(0, |(generation, _)| generation);
        let exists = disk.exists(FILE).map_err(|e| io_error("stat", e))?;
        let mode = if exists {
            OpenMode::Existing
        } else {
            OpenMode::New
        };
        let file = disk.open(FILE, mode).map_err(|e| io_error("open", e))?;

        let mut opened = Self {
            disk: disk.clone(),
            file,
            generation,
            written: marker,
        };

        // A marker must be writable when the disk is full, so both blocks are allocated now. If a sync failed in the
        // previous process, a block may also be in the page cache but not on the disk; writing it again repairs that.
        opened.write(marker)?;
        opened.write(marker)?;

        // The file may be new, and its name is durable only once the directory is synced.
        disk.sync_dir()
            .map_err(|e| io_error("sync the directory of", e))?;
        Ok(opened)
    }

    /// Writes and syncs a marker.
    pub(crate) fn write(&mut self, marker: SyncMarker) -> Result<(), StorageError> {
        let generation = self.generation + 1;

        // Consecutive generations use different blocks, so a torn write cannot destroy the latest intact marker.
        let offset = generation % 2 * BLOCK as u64;
        let written = self.file.write_at(offset, &marker.encode(generation));
        written
            .and_then(|()| self.file.sync())
            .map_err(|e| StorageError::io(self.disk.path(FILE), "write", e))?;

        self.generation = generation;
        self.written = marker;
        Ok(())
    }
}
