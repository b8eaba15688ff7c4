//! The file of the history: its layout, and what a start does with the one that it finds.
//!
//! A file of an earlier format is converted. One of an unknown format stays as it is, for the release that wrote it.

mod format_3;
#[cfg(test)]
mod tests;

use kvorum_storage::data_dir::METRICS_HISTORY;
use kvorum_storage::{Disk, SLOT_DATA_BYTES, SlotData, SlotFile, SlotFormat, StoredSlots};
use tracing::{info, warn};

use super::availability::JOURNAL_SLOTS;
use super::point_slot::FORMAT_VERSION;
use super::tiers::TIERS;

/// Election slots follow the point slots and are indexed by term.
pub(super) const FIRST_ELECTION: usize = TIERS[2].end();
pub(super) const ELECTIONS: usize = 256;
/// The availability journal has the last slots.
pub(super) const FIRST_JOURNAL: usize = FIRST_ELECTION + ELECTIONS;

const FORMAT: SlotFormat = SlotFormat {
    magic: magic(FORMAT_VERSION),
    slots: FIRST_JOURNAL + JOURNAL_SLOTS,
    data_bytes: SLOT_DATA_BYTES,
    previous: Some((&format_3::FORMAT, format_3::convert)),
};

const fn magic(version: u8) -> [u8; 8] {
    [b'K', b'V', b'H', b'I', b'S', b'T', 0, version]
}

/// Returns the number of the slot for the election of a term.
pub(super) const fn election_slot_number(term: u64) -> usize {
    FIRST_ELECTION + (term % ELECTIONS as u64) as usize
}

/// Returns the stored slots, and the file to write them to. Without a file, the history is kept in memory only.
pub(super) fn open(disk: &dyn Disk) -> (Vec<SlotData>, Option<SlotFile>) {
    let empty = || vec![[0; SLOT_DATA_BYTES]; FORMAT.slots];

    for name in METRICS_HISTORY {
        let create = |slots: Vec<SlotData>| {
            let file = SlotFile::create(disk, name, &FORMAT, &slots);
            (slots, file)
        };

        let (slots, file) = match FORMAT.read(disk, name) {
            Err(error) => (empty(), Err(error)),
            Ok(StoredSlots::Missing) => create(empty()),
            Ok(StoredSlots::UnknownFormat) => {
                warn!(
                    file = name,
                    "metrics history has an unknown format; leaving it unchanged"
                );
                continue;
            }
            Ok(StoredSlots::Corrupt) => {
                warn!(file = name, "metrics history is corrupt; resetting it");
                create(empty())
            }
            Ok(StoredSlots::Found {
                slots,
                corrupt,
                is_converted,
            }) => {
                if corrupt > 0 {
                    warn!(
                        file = name,
                        corrupt, "skipped corrupt metrics history entries"
                    );
                }

                if is_converted {
                    info!(file = name, "converting metrics history");
                    create(slots)
                } else {
                    (slots, SlotFile::open(disk, name))
                }
            }
        };

        if let Err(error) = &file {
            warn!(%error, "failed to open metrics history; keeping it in memory only");
        }
        return (slots, file.ok());
    }

    (empty(), None)
}
