//! Reads some keys and revisions of the backups into a store of their own, on which the reports of a member run unchanged.
//!
//! An [`Excerpt`] has the key index of the core in memory, and its records in an unlinked file of the data directory. Nothing
//! stays on disk after it is dropped or the process dies. `selection` says what it has, `build` creates one from the
//! files of a plan, `files` decodes those, and `locate` finds the revision of a time.

mod build;
mod files;
mod locate;
mod record_file;
mod selection;

use std::io;
use std::sync::Arc;

use kvorum_core::backend::RecordReader;
use kvorum_core::mvcc::MvccStore;
use kvorum_core::mvcc::time_search::UnknownState;
use kvorum_storage::StorageError;
use kvorum_types::Timestamp;

use crate::format::{ChangeLogError, EncryptionError, TimelineId};
use record_file::RecordFile;

pub use files::FileSource;
pub use selection::{BaseState, ExcerptPlan, KeySelection, Selection, Window};

/// Error reading the backups.
#[derive(Debug, thiserror::Error)]
pub enum ExcerptError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Member(#[from] kvorum_core::Error),
    #[error(transparent)]
    Snapshot(#[from] StorageError),
    #[error(transparent)]
    UnknownState(#[from] UnknownState),
    #[error("{0}: the file is corrupt, or was altered")]
    Altered(String),
    #[error("{file}: {cause}")]
    Encryption {
        file: String,
        cause: EncryptionError,
    },
    #[error("{file}: {cause}")]
    Changes { file: String, cause: ChangeLogError },
}

/// The changes of some keys after the revision `base`, and the versions that they had then.
#[derive(Debug)]
pub struct Excerpt {
    index: MvccStore,
    records: Arc<RecordFile>,
    pub timeline: TimelineId,
    pub selection: Selection,
    /// It has every change of its keys after this revision, which is the compact revision of its index.
    pub base: i64,
    /// Approximate time of `base`, if that precedes `last`.
    pub base_time: Option<Timestamp>,
    /// Number of change logs in its window, if that begins at a snapshot.
    pub files_since_snapshot: Option<usize>,
    /// Its last revision. That of its index is earlier if other keys were written last.
    pub last: i64,
    /// Time at which `last` was written, if the files have it.
    pub last_time: Option<Timestamp>,
}

impl Excerpt {
    /// Returns the index of the selected keys.
    #[must_use]
    pub const fn index(&self) -> &MvccStore {
        &self.index
    }

    /// Returns the records, which block on the disk. A transaction after `base` is complete, but lacks the values of the
    /// keys that are not selected.
    #[must_use]
    pub fn records(&self) -> &dyn RecordReader {
        &*self.records
    }

    /// Estimates its memory, in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.index.index_bytes() + self.records.memory_bytes()
    }

    /// Returns `true` if it knows which versions these keys had at a revision.
    #[must_use]
    pub fn has_state(&self, keys: &KeySelection, revision: i64) -> bool {
        let has_all = matches!(self.selection.base, BaseState::All | BaseState::WithDeleted);
        let has_key = || !keys.is_prefix && self.index.last_change(&keys.key, revision).is_some();

        (self.base..=self.last).contains(&revision)
            && self.selection.keys.covers(keys)
            && (has_all || has_key())
    }
}
