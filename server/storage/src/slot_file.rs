//! File of fixed size with equal slots, for data that may be lost: writes are not synced, and a damaged slot is empty.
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

/// Size of a slot in the file, bytes.
const SLOT_BYTES: usize = 128;
/// Size of a slot's data, bytes.
pub const SLOT_DATA_BYTES: usize = SLOT_BYTES - 4;
const HEAD_BYTES: u64 = 4096;

/// Data of one slot; zeros if it is empty.
pub type SlotData = [u8; SLOT_DATA_BYTES];

/// Open file.
#[derive(Debug)]
pub struct SlotFile {
    file: Arc<dyn DiskFile>,
}

/// Content of a file that was opened.
#[derive(Debug)]
pub struct OpenedSlots {
    /// The file.
    pub file: SlotFile,
    /// Data of all slots.
    pub slots: Vec<SlotData>,
    /// Number of damaged slots, which are empty now.
    pub damaged: usize,
    /// The file was unreadable and begins anew.
    pub is_reset: bool,
}

fn checksum(number: usize, data: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&(number as u64).to_le_bytes()), data)
}

impl SlotFile {
    /// Opens a file with this number of slots, or creates it. A file with another head or length is replaced.
    ///
    /// # Errors
    /// Returns an error if the disk fails.
    pub fn open(
        disk: &dyn Disk,
        name: &str,
        magic: [u8; 8],
        slots: usize,
    ) -> Result<OpenedSlots, StorageError> {
        let failed = |action| move |error| StorageError::io(disk.path(name), action, error);
        let head: Vec<u8> = [magic, (slots as u64).to_le_bytes()].concat();
        let exists = disk.exists(name).map_err(failed("look for"))?;
        if exists {
            let file = disk
                .open(name, OpenMode::Existing)
                .map_err(failed("open"))?;
            if let Some(opened) = read(file, &head, slots) {
                return Ok(opened);
            }
            disk.remove(name).map_err(failed("remove"))?;
        }

        let file = disk.open(name, OpenMode::New).map_err(failed("create"))?;
        let len = HEAD_BYTES + (slots * SLOT_BYTES) as u64;
        file.set_len(len).map_err(failed("extend"))?;
        file.write_at(0, &head).map_err(failed("write"))?;

        Ok(OpenedSlots {
            file: Self { file },
            slots: vec![[0; SLOT_DATA_BYTES]; slots],
            damaged: 0,
            is_reset: exists,
        })
    }

    /// Writes consecutive slots, beginning with number `first`.
    ///
    /// # Errors
    /// Returns an error if the disk fails.
    pub fn write(&self, first: usize, slots: &[SlotData]) -> std::io::Result<()> {
        let mut bytes = Vec::with_capacity(slots.len() * SLOT_BYTES);
        for (number, data) in (first..).zip(slots) {
            bytes.extend(checksum(number, data).to_le_bytes());
            bytes.extend(data);
        }
        let offset = HEAD_BYTES + (first * SLOT_BYTES) as u64;
        self.file.write_at(offset, &bytes)
    }
}

/// Reads a file; `None` if it is not one of these.
fn read(file: Arc<dyn DiskFile>, head: &[u8], slots: usize) -> Option<OpenedSlots> {
    let mut bytes = vec![0; HEAD_BYTES as usize + slots * SLOT_BYTES];
    if file.len().ok()? != bytes.len() as u64 {
        return None;
    }

    file.read_at(0, &mut bytes).ok()?;
    let (found, rest) = bytes.split_at(HEAD_BYTES as usize);
    if !found.starts_with(head) {
        return None;
    }

    let mut damaged = 0;
    let slots = rest.chunks_exact(SLOT_BYTES).enumerate();
    let slots = slots.map(|(number, slot)| {
        let empty = [0; SLOT_DATA_BYTES];
        let Some((crc, data)) = slot.split_first_chunk::<4>() else {
            return empty;
        };
        if checksum(number, data).to_le_bytes() == *crc {
            return data.try_into().unwrap_or(empty);
        }
        damaged += usize::from(slot.iter().any(|byte| *byte != 0));
        empty
    });
    Some(OpenedSlots {
        slots: slots.collect(),
        file: SlotFile { file },
        damaged,
        is_reset: false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::MemDisk;

    const MAGIC: [u8; 8] = *b"kvtest\0\x01";

    #[test]
    fn every_flipped_bit_costs_one_slot_or_the_whole_file_and_is_noticed() {
        let disk = MemDisk::new();
        let open = || SlotFile::open(&disk, "slots", MAGIC, 8).expect("the disk works");
        let opened = open();
        assert!(!opened.is_reset);

        let data: Vec<SlotData> = (1..=8).map(|n| [n; SLOT_DATA_BYTES]).collect();
        opened.file.write(0, &data).expect("the disk works");
        assert_eq!(open().slots, data);

        let file = disk.open("slots", OpenMode::Existing).expect("it is there");
        for offset in (0..16).chain((0..8 * SLOT_BYTES as u64).map(|n| HEAD_BYTES + n)) {
            let mut byte = [0];
            file.read_at(offset, &mut byte).expect("in the file");
            file.write_at(offset, &[byte[0] ^ 4]).expect("in the file");
            if offset < HEAD_BYTES {
                let magic = MAGIC;
                let head = [magic, 8u64.to_le_bytes()].concat();
                assert!(read(file.clone(), &head, 8).is_none(), "{offset}");
            } else {
                let opened = open();
                let number = (offset - HEAD_BYTES) as usize / SLOT_BYTES;
                assert_eq!((opened.damaged, opened.is_reset), (1, false), "{offset}");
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

            file.write_at(offset, &byte).expect("in the file");
        }

        file.set_len(5000).expect("shorter");
        let opened = open();
        assert!(opened.is_reset);
        assert_eq!(opened.slots, [[0; SLOT_DATA_BYTES]; 8]);
    }
}
