//! Fixed-size file of equal slots, for data that may be lost: writes are rarely synced, and a corrupt slot reads as empty.
//!
//! | bytes | content |
//! |---|---|
//! | 0..8 | magic number of the format |
//! | 8..16 | number of slots, little-endian |
//! | 4096.. | slots: 4 bytes of CRC-32C over the slot's number and its data, then the data |
//!
//! A slot of zeros was never written.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use crate::disk::{Disk, DiskFile, OpenMode};
use crate::error::StorageError;

/// Size of a slot's data in bytes.
pub const SLOT_DATA_BYTES: usize = 144;
const CHECKSUM_BYTES: usize = 4;
/// Size of a slot in the file in bytes.
const SLOT_BYTES: usize = CHECKSUM_BYTES + SLOT_DATA_BYTES;
const HEADER_BYTES: usize = 4096;

/// Data of one slot; zeros if it is empty.
pub type SlotData = [u8; SLOT_DATA_BYTES];

/// Converts the slots of a format into those of its successor.
pub type SlotConversion = fn(&[SlotData]) -> Vec<SlotData>;

/// Layout of a slot file.
#[derive(Debug)]
pub struct SlotFormat {
    pub magic: [u8; 8],
    /// Number of slots.
    pub slots: usize,
    /// Size of a slot's data in the file. Slots are read with zeros after it. Only [`SLOT_DATA_BYTES`] can be written.
    pub data_bytes: usize,
    /// The format before this one, and the conversion from it.
    pub previous: Option<(&'static SlotFormat, SlotConversion)>,
}

/// What [`SlotFormat::read`] has found.
#[derive(Debug, PartialEq, Eq)]
pub enum StoredSlots {
    /// There is no file, or its creation was interrupted.
    Missing,
    /// The file has an unknown magic number, so another release may have written it.
    UnknownFormat,
    /// The file has a known format, but the wrong length or number of slots.
    Corrupt,
    Found {
        slots: Vec<SlotData>,
        /// Number of corrupt slots, which are returned as empty.
        corrupt: usize,
        /// True if the file has an earlier format, and must be replaced before a slot is written.
        is_converted: bool,
    },
}

impl SlotFormat {
    /// Reads a file of this format or an earlier one, without changing it.
    ///
    /// # Errors
    /// Returns an I/O error if the file exists, but cannot be read.
    pub fn read(&self, disk: &dyn Disk, name: &str) -> Result<StoredSlots, StorageError> {
        let stored = match disk.open(name, OpenMode::Existing) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(StoredSlots::Missing),
            opened => opened.and_then(|file| self.read_file(&*file)),
        };
        stored.map_err(|error| StorageError::io(disk.path(name), "read", error))
    }

    fn read_file(&self, file: &dyn DiskFile) -> io::Result<StoredSlots> {
        let mut magic = [0; 8];
        if file.len()? >= magic.len() as u64 {
            file.read_at(0, &mut magic)?;
        }

        if magic == [0; 8] {
            return Ok(StoredSlots::Missing);
        }
        if magic == self.magic {
            return self.read_slots(file);
        }

        let Some((previous, convert)) = self.previous else {
            return Ok(StoredSlots::UnknownFormat);
        };
        Ok(match previous.read_file(file)? {
            StoredSlots::Found { slots, corrupt, .. } => StoredSlots::Found {
                slots: convert(&slots),
                corrupt,
                is_converted: true,
            },
            other => other,
        })
    }

    fn read_slots(&self, file: &dyn DiskFile) -> io::Result<StoredSlots> {
        if file.len()? != self.file_bytes() as u64 {
            return Ok(StoredSlots::Corrupt);
        }

        let mut bytes = vec![0; self.file_bytes()];
        file.read_at(0, &mut bytes)?;
        let (header, rest) = bytes.split_at(HEADER_BYTES);
        if !header.starts_with(&self.header()) {
            return Ok(StoredSlots::Corrupt);
        }

        let mut corrupt = 0;
        let mut slots = vec![[0; SLOT_DATA_BYTES]; self.slots];
        let stored_slots = rest.chunks_exact(CHECKSUM_BYTES + self.data_bytes);
        for (number, stored) in stored_slots.enumerate() {
            let (crc, data) = stored.split_at(CHECKSUM_BYTES);
            if checksum(number, data).to_le_bytes() == crc {
                slots[number][..self.data_bytes].copy_from_slice(data);
            } else if stored.iter().any(|byte| *byte != 0) {
                corrupt += 1;
            }
        }

        Ok(StoredSlots::Found {
            slots,
            corrupt,
            is_converted: false,
        })
    }

    fn header(&self) -> Vec<u8> {
        [self.magic, (self.slots as u64).to_le_bytes()].concat()
    }

    const fn file_bytes(&self) -> usize {
        HEADER_BYTES + self.slots * (CHECKSUM_BYTES + self.data_bytes)
    }
}

fn checksum(number: usize, data: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&(number as u64).to_le_bytes()), data)
}

/// File with a fixed number of equally sized slots, each with its own checksum.
#[derive(Debug)]
pub struct SlotFile {
    file: Arc<dyn DiskFile>,
}

impl SlotFile {
    /// Opens a file that [`SlotFormat::read`] has found in the current format.
    ///
    /// # Errors
    /// Returns an I/O error if the file cannot be opened for writing.
    pub fn open(disk: &dyn Disk, name: &str) -> Result<Self, StorageError> {
        let file = disk.open(name, OpenMode::Existing);
        let file = file.map_err(|error| StorageError::io(disk.path(name), "open", error))?;
        Ok(Self { file })
    }

    /// Creates or replaces a file atomically, by way of `NAME.new`.
    ///
    /// # Errors
    /// Returns the disk's error, as when it is full. An existing file then stays as it was, or has been replaced whole.
    pub fn create(
        disk: &dyn Disk,
        name: &str,
        format: &SlotFormat,
        slots: &[SlotData],
    ) -> Result<Self, StorageError> {
        let temporary = format!("{name}.new");
        let replace = || {
            if disk.exists(&temporary)? {
                disk.remove(&temporary)?;
            }

            let created = Self {
                file: disk.open(&temporary, OpenMode::New)?,
            };
            created.fill(format, slots)?;
            disk.rename(&temporary, name)?;
            disk.sync_dir()?;
            Ok(created)
        };

        replace().map_err(|error| {
            // A full disk needs the space. If this fails too, the next call removes the file.
            let _ = disk.remove(&temporary);
            StorageError::io(disk.path(name), "create", error)
        })
    }

    /// Writes and syncs the content of a new file. Empty slots are left out, so that they take no space.
    fn fill(&self, format: &SlotFormat, slots: &[SlotData]) -> io::Result<()> {
        self.file.set_len(format.file_bytes() as u64)?;
        self.file.write_at(0, &format.header())?;

        let mut first = 0;
        for run in slots.split(|slot| *slot == [0; SLOT_DATA_BYTES]) {
            if !run.is_empty() {
                self.write(first, run)?;
            }
            first += run.len() + 1;
        }

        self.sync()
    }

    /// Makes the written slots durable.
    ///
    /// # Errors
    /// Returns the disk's error. It is then unknown which of the slots written since the last sync are durable.
    pub fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }

    /// Writes consecutive slots, starting at number `first`.
    ///
    /// # Errors
    /// Returns the disk's error, as when it is full. Some of the slots may have been written.
    pub fn write(&self, first: usize, slots: &[SlotData]) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(slots.len() * SLOT_BYTES);
        for (number, data) in (first..).zip(slots) {
            bytes.extend(checksum(number, data).to_le_bytes());
            bytes.extend(data);
        }
        let offset = HEADER_BYTES + first * SLOT_BYTES;
        self.file.write_at(offset as u64, &bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::MemDisk;

    const FORMAT: SlotFormat = SlotFormat {
        magic: *b"kvtest\0\x01",
        slots: 8,
        data_bytes: SLOT_DATA_BYTES,
        previous: None,
    };

    #[test]
    fn detects_any_flipped_bit() {
        let disk = MemDisk::new();
        let read = || FORMAT.read(&disk, "slots").expect("read");
        let found = |slots: &[SlotData], corrupt| StoredSlots::Found {
            slots: slots.to_vec(),
            corrupt,
            is_converted: false,
        };
        assert_eq!(read(), StoredSlots::Missing);

        let data: Vec<SlotData> = (0..8).map(|n| [n % 3; SLOT_DATA_BYTES]).collect();
        SlotFile::create(&disk, "slots", &FORMAT, &data).expect("create");
        assert_eq!(read(), found(&data, 0));

        let file = disk.open("slots", OpenMode::Existing).expect("open");
        for offset in (0..16).chain(HEADER_BYTES..FORMAT.file_bytes()) {
            let mut byte = [0];
            file.read_at(offset as u64, &mut byte).expect("read");
            file.write_at(offset as u64, &[byte[0] ^ 4]).expect("write");

            let expected = match offset {
                0..8 => StoredSlots::UnknownFormat,
                8..16 => StoredSlots::Corrupt,
                _ => {
                    let mut intact = data.clone();
                    intact[(offset - HEADER_BYTES) / SLOT_BYTES].fill(0);
                    found(&intact, 1)
                }
            };
            assert_eq!(read(), expected, "{offset}");

            file.write_at(offset as u64, &byte).expect("write");
        }

        file.set_len(5000).expect("truncate");
        assert_eq!(read(), StoredSlots::Corrupt);
    }
}
