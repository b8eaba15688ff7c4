//! What backups may take of the file system that has the data directory.

use kvorum_core::compactor::HISTORY_BUDGET;
use kvorum_storage::DataDir;

use super::free_space::{DiskSpace, stored_bytes};
use crate::handle::MemberHandle;

/// Backups leave the store this multiple of its data: it may grow, and has to receive a snapshot beside its own file.
const STORE_FACTOR: u64 = 4;
/// Spare space below which a pause is near, in bytes, unless the store is large or the disk is small.
const LOW_BYTES: u64 = 256 << 20;
/// Bounds of the number of inodes that backups leave to the store and to other programs.
const RESERVED_INODES_MIN: u64 = 64;
const RESERVED_INODES_MAX: u64 = 4096;
/// Number of spare inodes below which a pause is near, unless the disk has few. Backups take a week to use them.
const LOW_INODES: u64 = 60_000;

/// What backups may still use of one resource.
#[derive(Clone, Copy, Debug)]
pub struct Spare {
    left: u64,
    low_below: u64,
}

impl Spare {
    const UNLIMITED: Self = Self {
        left: u64::MAX,
        low_below: 0,
    };

    /// Returns `true` if backups have paused, or soon will. `was_low` raises the threshold, so that the daily deletion of
    /// expired backups does not end a warning.
    #[must_use]
    pub const fn is_low(self, was_low: bool) -> bool {
        let margin = if was_low { self.low_below / 4 } else { 0 };
        self.left < self.low_below + margin
    }

    fn of_inodes((free, total): (u64, u64)) -> Self {
        let reserved = (total / 20).clamp(RESERVED_INODES_MIN, RESERVED_INODES_MAX);
        Self {
            left: free.saturating_sub(reserved),
            low_below: LOW_INODES.min(total / 5),
        }
    }
}

/// The part of the data disk that the store does not need.
#[derive(Clone, Copy, Debug)]
pub struct BackupSpace {
    /// Disk space.
    pub bytes: Spare,
    /// Inodes. Each change file takes one, however small it is.
    pub inodes: Spare,
}

impl BackupSpace {
    /// Returns `true` if backups may add a file of this size.
    #[must_use]
    pub const fn fits(self, bytes: usize) -> bool {
        bytes as u64 <= self.bytes.left && self.inodes.left > 0
    }
}

impl MemberHandle {
    /// Returns what backups may add to the file system of the data directory. Blocks on the disk.
    #[must_use]
    pub fn backup_space(&self) -> BackupSpace {
        let shared = &self.shared;
        let dir = &shared.options.data_dir;
        let disk_bytes = DataDir::file_system_bytes(dir).unwrap_or(u64::MAX);

        // The budget of `auto` counts with a fixed size, in the file and in a snapshot. Its actual size changes by the minute, and
        // would make backups pause for a moment, and leave a gap.
        let store_bytes = shared.lasting_usage().data_bytes;
        let quota_bytes = shared.settings.quota_bytes().unsigned_abs();
        let history_bytes = HISTORY_BUDGET.data_bytes.min(quota_bytes);
        let needed = STORE_FACTOR * store_bytes + 2 * history_bytes;
        let reserved = needed
            .saturating_sub(stored_bytes(shared))
            .max(history_bytes / 2);

        let bytes = Spare {
            left: DiskSpace::measure(shared)
                .for_puts()
                .saturating_sub(reserved),
            // The next snapshot must not be able to skip the warning.
            low_below: LOW_BYTES.min(disk_bytes / 10).max(2 * store_bytes),
        };

        BackupSpace {
            bytes,
            inodes: DataDir::inodes(dir).map_or(Spare::UNLIMITED, Spare::of_inodes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backups_warn_and_then_pause_before_the_last_inodes() {
        for total in [1000, 131_072, 2_000_000] {
            let space = |free| BackupSpace {
                bytes: Spare::UNLIMITED,
                inodes: Spare::of_inodes((free, total)),
            };
            let mut counts = (0..=total).rev();
            let warned = counts.find(|free| space(*free).inodes.is_low(false));
            let paused = counts.find(|free| !space(*free).fits(1));

            let (warned, paused) = warned.zip(paused).expect("both happen");
            assert!(warned < total / 3, "{warned} of {total}");
            assert!(warned > 4 * paused && paused >= 64, "{paused} of {total}");
        }
    }
}
