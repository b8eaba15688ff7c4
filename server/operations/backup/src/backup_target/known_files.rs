//! What a member knows about the content of its site's files, which tells a corrupt file from an intact one in a listing.
//!
//! A file never changes once it has its name. It is corrupt if it is empty, if it is shorter than it once was, or if reading it
//! has not given the digest in its entry. The first two end by themselves, as when someone has finished copying the file back.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::format::{BackupFile, EntryKind};

/// Short form of a file's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum FileId {
    /// Order and link.
    Entry(i64, u64),
    /// Time in Unix milliseconds, and revision.
    Snapshot(i64, i64),
}

impl From<BackupFile> for FileId {
    fn from(file: BackupFile) -> Self {
        match file {
            BackupFile::Entry(entry) => Self::Entry(entry.order, entry.link()),
            BackupFile::Snapshot(file) => Self::Snapshot(file.time.unix_ms(), file.revision),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Fault {
    Truncated,
    /// It has another digest.
    Altered,
    /// It could not be read, which may end by itself.
    Unreadable,
    /// It has grown since it was found altered, so it must be read again.
    Replaced,
}

/// A corrupt file with its largest known size in bytes, as the members replicate it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CorruptFile(FileId, u64, Fault);

#[derive(Debug, Default)]
struct State {
    /// Largest size at which each file was seen, in bytes.
    sizes: BTreeMap<FileId, u64>,
    faults: BTreeMap<FileId, Fault>,
    /// Order of the first entry whose size is kept. A month of a busy site has too many.
    recent_from: i64,
}

/// The sizes of the snapshots and of the recent entries, and the faults of all files.
#[derive(Debug, Default)]
pub(crate) struct KnownFiles(Mutex<State>);

impl KnownFiles {
    pub(crate) fn new(corrupt: &[CorruptFile]) -> Self {
        let mut state = State::default();
        for CorruptFile(id, bytes, fault) in corrupt {
            state.sizes.insert(*id, *bytes);
            state.faults.insert(*id, *fault);
        }
        Self(Mutex::new(state))
    }

    /// Notes the size that the target reports for a file. Returns `false` if the file is corrupt.
    pub(crate) fn accepts(&self, file: BackupFile, bytes: u64) -> bool {
        if matches!(file, BackupFile::Entry(entry) if entry.kind == EntryKind::Snapshot) {
            return true;
        }
        if bytes == 0 {
            return false;
        }

        let id = FileId::from(file);
        let mut state = self.0.lock();
        let largest = state.sizes.get(&id).copied().unwrap_or(0);
        let fault = match state.faults.remove(&id) {
            Some(Fault::Altered | Fault::Unreadable) if bytes > largest => Some(Fault::Replaced),
            Some(fault @ (Fault::Altered | Fault::Unreadable | Fault::Replaced)) => Some(fault),
            Some(Fault::Truncated) | None => (bytes < largest).then_some(Fault::Truncated),
        };

        state.faults.extend(fault.map(|fault| (id, fault)));
        if fault.is_some() || id >= FileId::Entry(state.recent_from, 0) {
            state.sizes.insert(id, largest.max(bytes));
        }
        fault.is_none()
    }

    /// Notes a size that a file has had, unless more is known about it.
    pub(crate) fn expect_size(&self, file: BackupFile, bytes: u64) {
        self.0.lock().sizes.entry(file.into()).or_insert(bytes);
    }

    /// Notes that a file has been read, and has its digest.
    pub(crate) fn set_intact(&self, file: BackupFile, bytes: u64) {
        let mut state = self.0.lock();
        state.sizes.insert(file.into(), bytes);
        state.faults.remove(&file.into());
    }

    pub(crate) fn set_altered(&self, file: BackupFile) {
        self.0.lock().faults.insert(file.into(), Fault::Altered);
    }

    pub(crate) fn set_unreadable(&self, file: BackupFile) {
        self.0.lock().faults.insert(file.into(), Fault::Unreadable);
    }

    pub(crate) fn forget(&self, file: BackupFile) {
        let mut state = self.0.lock();
        state.sizes.remove(&file.into());
        state.faults.remove(&file.into());
    }

    /// Drops the sizes of the intact entries before an order.
    pub(crate) fn set_recent_from(&self, order: i64) {
        let State {
            sizes,
            faults,
            recent_from,
        } = &mut *self.0.lock();

        *recent_from = order;
        sizes.retain(|id, _| *id >= FileId::Entry(order, 0) || faults.contains_key(id));
    }

    /// Returns the size of a file in bytes, or 0 if it is not known.
    pub(crate) fn size(&self, file: BackupFile) -> u64 {
        let state = self.0.lock();
        state.sizes.get(&file.into()).copied().unwrap_or(0)
    }

    pub(crate) fn has_fault(&self, file: BackupFile) -> bool {
        self.0.lock().faults.contains_key(&file.into())
    }

    /// Returns `true` if a corrupt file may have been replaced by an intact one.
    pub(crate) fn is_replaced(&self, file: BackupFile) -> bool {
        self.0.lock().faults.get(&file.into()) == Some(&Fault::Replaced)
    }

    pub(crate) fn is_unreadable(&self, file: BackupFile) -> bool {
        self.0.lock().faults.get(&file.into()) == Some(&Fault::Unreadable)
    }

    /// Returns the corrupt files other than the empty ones: the snapshots and then the entries, each newest first.
    pub(crate) fn corrupt_files(&self) -> Vec<CorruptFile> {
        let state = self.0.lock();
        let size = |id| state.sizes.get(id).copied().unwrap_or(0);
        let faults = state.faults.iter().rev();
        faults
            .map(|(id, fault)| CorruptFile(*id, size(id), *fault))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use kvorum_types::Timestamp;

    use super::*;
    use crate::format::SnapshotFile;

    const FILE: BackupFile = BackupFile::Snapshot(SnapshotFile {
        revision: 1,
        time: Timestamp::EPOCH,
    });

    #[test]
    fn file_that_is_being_copied_back_counts_once_it_is_whole() {
        let known = KnownFiles::default();
        let accepted = [0, 40, 100, 0, 40].map(|bytes| known.accepts(FILE, bytes));
        assert_eq!(accepted, [false, true, true, false, false]);

        let next_leader = KnownFiles::new(&known.corrupt_files());
        let accepted = [40, 99, 100].map(|bytes| next_leader.accepts(FILE, bytes));
        assert_eq!(accepted, [false, false, true]);
        assert_eq!(next_leader.corrupt_files(), []);
    }

    #[test]
    fn altered_file_counts_only_after_it_was_read_again() {
        let known = KnownFiles::default();
        assert!(known.accepts(FILE, 40));
        known.set_altered(FILE);
        assert!(!known.accepts(FILE, 40) && !known.is_replaced(FILE));
        assert!(!known.accepts(FILE, 100) && known.is_replaced(FILE));

        known.set_intact(FILE, 100);
        assert!(known.accepts(FILE, 100));
    }
}
