//! Fixed-size file of equal slots, for data that may be lost: writes are rarely synced, and a corrupt slot reads as empty.
//!
//! | bytes | content |
//! |---|---|
//! | 0..8 | magic number of the owner |
//! | 8..16 | number of slots, little-endian |
//! | 4096.. | slots: 4 bytes of CRC-32C over the slot's number and its data, then the data |
//!
//! A slot of zeros was never written.

use std::sync::Arc;

use crate::disk::{Disk, DiskFile, OpenMode};
use crate::error::StorageError;

/// Size of a slot's data in bytes.
pub const SLOT_DATA_BYTES: usize = 144;
const CHECKSUM_BYTES: usize = 4;
/// Size of a slot in the file in bytes.
const SLOT_BYTES: usize = CHECKSUM_BYTES + SLOT_DATA_BYTES;
const HEADER_BYTES: u64 = 4096;

/// Data of one slot; zeros if it is empty.
pub type SlotData = [u8; SLOT_DATA_BYTES];

/// File with a fixed number of equally sized slots, each with its own checksum.
#[derive(Debug)]
pub struct SlotFile {
    file: Arc<dyn DiskFile>,
}

/// Result of [`SlotFile::open`].
#[derive(Debug)]
pub struct OpenedSlots {
    pub file: SlotFile,
    pub slots: Vec<SlotData>,
    /// Number of corrupt slots, which are returned as empty.
    pub corrupt: usize,
    /// True if the file was unreadable and has been recreated.
    pub is_reset: bool,
}

fn header(magic: [u8; 8], slots: usize) -> Vec<u8> {
    [magic, (slots as u64).to_le_bytes()].concat()
}

fn checksum(number: usize, data: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&(number as u64).to_le_bytes()), data)
}

impl SlotFile {
    /// Opens or creates a file with `slots` slots. A file with a different header or length is replaced.
    ///
    /// # Errors
    /// Returns an I/O error if the file cannot be opened, removed or created. Corrupt content is not an error; it is
    /// reported in [`OpenedSlots`].
    pub fn open(
        disk: &dyn Disk,
        name: &str,
        magic: [u8; 8],
        slots: usize,
    ) -> Result<OpenedSlots, StorageError> {
        let io_error = |action| move |error| StorageError::io(disk.path(name), action, error);
        let exists = disk.exists(name).map_err(io_error("stat"))?;
        if exists {
            let file = disk
                .open(name, OpenMode::Existing)
                .map_err(io_error("open"))?;
            if let Some(opened) = read(file, magic, slots) {
                return Ok(opened);
            }
            disk.remove(name).map_err(io_error("remove"))?;
        }

        let file = disk.open(name, OpenMode::New).map_err(io_error("create"))?;
        let len = HEADER_BYTES + (slots * SLOT_BYTES) as u64;
        file.set_len(len).map_err(io_error("extend"))?;
        file.write_at(0, &header(magic, slots))
            .map_err(io_error("write"))?;

        Ok(OpenedSlots {
            file: Self { file },
            slots: vec![[0; SLOT_DATA_BYTES]; slots],
            corrupt: 0,
            is_reset: exists,
        })
    }

    /// Makes the written slots durable.
    ///
    /// # Errors
    /// Returns the disk's error. It is then unknown which of the slots written since the last sync are durable.
    pub fn sync(&self) -> std::io::Result<()> {
        self.file.sync()
    }

    /// Writes consecutive slots, starting at number `first`.
    ///
    /// # Errors
    /// Returns the disk's error, as when it is full. Some of the slots may have been written.
    pub fn write(&self, first: usize, slots: &[SlotData]) -> std::io::Result<()> {
        let mut bytes = Vec::with_capacity(slots.len() * SLOT_BYTES);
        for (number, data) in (first..).zip(slots) {
            bytes.extend(checksum(number, data).to_le_bytes());
            bytes.extend(data);
        }
        let offset = HEADER_BYTES + (first * SLOT_BYTES) as u64;
        self.file.write_at(offset, &bytes)
    }
}

/// Reads all slots. Returns `None` if the file is unreadable or has the wrong header or length.
fn read(file: Arc<dyn DiskFile>, magic: [u8; 8], slots: usize) -> Option<OpenedSlots> {
    let len = HEADER_BYTES as usize + slots * SLOT_BYTES;
    if file.len().ok()? != len as u64 {
        return None;
    }

    let mut bytes = vec![0; len];
    file.read_at(0, &mut bytes).ok()?;
    let (found, rest) = bytes.split_at(HEADER_BYTES as usize);
    if !found.starts_with(&header(magic, slots)) {
        return None;
    }

    let mut corrupt = 0;
    let mut slots = vec![[0; SLOT_DATA_BYTES]; slots];
    for (number, stored) in rest.chunks_exact(SLOT_BYTES).enumerate() {
        let (crc, data) = stored.split_at(CHECKSUM_BYTES);
        if checksum(number, data).to_le_bytes() == crc {
            slots[number].copy_from_slice(data);
        } else if stored.iter().any(|byte| *byte != 0) {
            corrupt += 1;
        }
    }

    Some(OpenedSlots {
        slots,
        file: SlotFile { file },
        corrupt,
        is_reset: false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::MemDisk;

    const MAGIC: [u8; 8] = *b"kvtest\0\x01";

    #[test]
    fn detects_any_flipped_bit() {
        let disk = MemDisk::new();
        let open = || SlotFile::open(&disk, "slots", MAGIC, 8).expect("open");
        let opened = open();
        assert!(!opened.is_reset);

        let data: Vec<SlotData> = (1..=8).map(|n| [n; SLOT_DATA_BYTES]).collect();
        opened.file.write(0, &data).expect("write");
        assert_eq!(open().slots, data);

        let file = disk.open("slots", OpenMode::Existing).expect("open");
        for offset in (0..16).chain((0..8 * SLOT_BYTES as u64).map(|n| HEADER_BYTES + n)) {
            let mut byte = [0];
            file.read_at(offset, &mut byte).expect("read");
            file.write_at(offset, &[byte[0] ^ 4]).expect("write");
            if offset < HEADER_BYTES {
                assert!(read(file.clone(), MAGIC, 8).is_none(), "{offset}");
            } else {
                let opened = open();
                let number = (offset - HEADER_BYTES) as usize / SLOT_BYTES;
                assert_eq!((opened.corrupt, opened.is_reset), (1, false), "{offset}");
                assert_eq!(opened.slots[number], [0; SLOT_DATA_BYTES]);

                assert_eq!(
                    opened
                        .slots
                        .iter()
                        .filter(|slot| data.contains(slot))
                        .count(),
                    7
                );
            }

            file.write_at(offset, &byte).expect("write");
        }

        file.set_len(5000).expect("truncate");
        let opened = open();
        assert!(opened.is_reset);
        assert_eq!(opened.slots, [[0; SLOT_DATA_BYTES]; 8]);
    }
}
