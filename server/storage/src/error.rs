//! Errors of the storage layer. Messages name the file, the position and the recommended action.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_core::backend::BackendError;

/// I/O error or damaged content. Must not be retried unless `is_out_of_space` returns `true`.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StorageError {
    /// I/O error of the operating system.
    #[error("{op} {}: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// Failed operation.
        op: &'static str,
        /// Error of the operating system.
        source: Arc<io::Error>,
    },
    /// The file is damaged.
    #[error("{}{}: {what}{}; {action}", file.display(), at(*.offset), missing(*.first_missing))]
    Corrupt {
        /// The damaged file.
        file: PathBuf,
        /// Offset of the damage, if known.
        offset: Option<u64>,
        /// Description of the damage.
        what: String,
        /// In the Raft log: index of the first unreadable entry. All entries before it are intact.
        first_missing: Option<u64>,
        /// Recommended action.
        action: &'static str,
    },
    /// The file was written by a newer version.
    #[error(
        "{} was made by a newer kvorum (format {found}, this build knows {known}): \
         run that version or newer, or restore a backup into an empty data directory",
        file.display()
    )]
    UnsupportedVersion {
        /// The file.
        file: PathBuf,
        /// Format version of the file.
        found: u32,
        /// Newest version that this build can read.
        known: u32,
    },
    /// The call violates the required order. Nothing was written.
    #[error("refused to write: {0}")]
    OutOfOrder(String),
    /// An earlier write or sync failed. The content of the file is unknown until it is opened again.
    #[error("{} failed earlier and takes no more writes; restart the member", .0.display())]
    Poisoned(PathBuf),
}

/// Recommended action for damage that a member cannot repair by itself.
pub(crate) const RESTORE: &str = "the disk or the file was damaged; restore this member from a backup, or remove it \
                                  and let it join again from a healthy member";

fn at(offset: Option<u64>) -> String {
    offset.map(|o| format!(" at byte {o}")).unwrap_or_default()
}

fn missing(first: Option<u64>) -> String {
    first
        .map(|index| format!(", so entries from {index} on cannot be read"))
        .unwrap_or_default()
}

impl StorageError {
    /// Creates the error for a failed operation on a file.
    pub fn io(path: impl AsRef<Path>, op: &'static str, source: io::Error) -> Self {
        Self::Io {
            path: path.as_ref().to_path_buf(),
            op,
            source: Arc::new(source),
        }
    }

    pub fn corrupt(file: impl AsRef<Path>, offset: u64, what: impl Into<String>) -> Self {
        Self::Corrupt {
            file: file.as_ref().to_path_buf(),
            offset: Some(offset),
            what: what.into(),
            first_missing: None,
            action: RESTORE,
        }
    }

    /// Creates the error for a corrupt file.
    pub fn damaged(file: impl AsRef<Path>, what: impl Into<String>) -> Self {
        Self::Corrupt {
            file: file.as_ref().to_path_buf(),
            offset: None,
            what: what.into(),
            first_missing: None,
            action: RESTORE,
        }
    }

    /// Sets the index of the first unreadable log entry, if it is not set yet.
    pub(crate) fn missing_from(mut self, index: u64) -> Self {
        if let Self::Corrupt { first_missing, .. } = &mut self {
            first_missing.get_or_insert(index);
        }
        self
    }

    /// Returns `true` if the stored data is damaged. Intact members still have it.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Corrupt { .. })
    }

    /// Returns the index of the first unreadable entry of a damaged log. All entries before it are intact.
    #[cfg(test)]
    pub(crate) fn first_missing_index(&self) -> Option<u64> {
        match self {
            Self::Corrupt { first_missing, .. } => *first_missing,
            _ => None,
        }
    }

    /// Returns `true` if the disk was full. The log accepts the same append again once there is space.
    #[must_use]
    pub fn is_out_of_space(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_out_of_space(source))
    }
}

pub(crate) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

impl From<StorageError> for BackendError {
    fn from(error: StorageError) -> Self {
        if error.is_damage() {
            Self::corrupt(error.to_string())
        } else {
            Self::io(error.to_string())
        }
    }
}
