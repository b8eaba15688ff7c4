//! The files with the copies of other members' points, one for each. They are written from feature level 4.

use kvorum_storage::data_dir::PEER_HISTORY;
use kvorum_storage::{
    Disk, SLOT_DATA_BYTES, SlotData, SlotFile, SlotFormat, StorageError, StoredSlots,
};
use tracing::warn;

use super::member_copy::{COPIES_MAX, COPY_SLOTS, MemberCopy};

/// A later format must use other file names, because a file with one of these names is overwritten.
const FORMAT: SlotFormat = SlotFormat {
    magic: *b"KVPEER\0\x01",
    slots: COPY_SLOTS,
    data_bytes: SLOT_DATA_BYTES,
    previous: None,
};

/// What a file lacks of its copy.
#[derive(Debug)]
pub(super) enum CopyUpdate {
    Whole(Vec<SlotData>),
    /// Slots with their numbers.
    Changed(Vec<(usize, SlotData)>),
}

fn name(file: usize) -> String {
    format!("{PEER_HISTORY}{file}")
}

/// Returns the copies in all readable files.
pub(super) fn read(disk: &dyn Disk) -> Vec<MemberCopy> {
    let read_file = |file: usize| match FORMAT.read(disk, &name(file)) {
        Ok(StoredSlots::Found { slots, .. }) => MemberCopy::from_file(file, slots),
        Ok(StoredSlots::Missing) => None,
        Ok(StoredSlots::Corrupt | StoredSlots::UnknownFormat) | Err(_) => {
            warn!(
                file = name(file),
                "failed to read the metrics history of a peer"
            );
            None
        }
    };
    (0..COPIES_MAX).filter_map(read_file).collect()
}

/// Brings a file up to date, and syncs it.
pub(super) fn write(disk: &dyn Disk, file: usize, update: &CopyUpdate) -> Result<(), StorageError> {
    let name = name(file);
    let changed = match update {
        CopyUpdate::Whole(slots) => return SlotFile::create(disk, &name, &FORMAT, slots).map(drop),
        CopyUpdate::Changed(changed) => changed,
    };

    let opened = SlotFile::open(disk, &name)?;
    let mut changed = changed.iter();
    let written = changed.try_for_each(|(number, slot)| opened.write(*number, &[*slot]));
    written
        .and_then(|()| opened.sync())
        .map_err(|error| StorageError::io(disk.path(&name), "write", error))
}
