//! Errors of the storage layer. Messages name the file, the position and the recommended action.

use std::borrow::Cow;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_core::backend::BackendError;

/// I/O error or corruption. The operation must not be retried unless `is_out_of_space` returns `true`.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StorageError {
    #[error("failed to {op} {}: {source}", path.display())]
    Io {
        path: PathBuf,
        /// The failed operation, as a verb.
        op: &'static str,
        source: Arc<io::Error>,
    },
    #[error("{}{}: {reason}{}; {action}", file.display(), format_offset(*.offset), format_missing(*.first_missing))]
    Corrupt {
        file: PathBuf,
        /// Offset of the corruption, if known.
        offset: Option<u64>,
        reason: String,
        /// In the Raft log: index of the first unreadable entry. All entries before it are intact.
        first_missing: Option<u64>,
        /// Recommended action.
        action: Cow<'static, str>,
    },
    /// The file is intact, but has the format of another version.
    #[error(
        "{} has format {found}, and this version of kvorum reads only format {supported}: run the version that \
         wrote it, or restore a backup into an empty data directory",
        file.display()
    )]
    UnsupportedVersion {
        file: PathBuf,
        /// Format version of the file.
        found: u32,
        /// Format version that this build reads.
        supported: u32,
    },
    /// The key index of the state store does not fit into the memory limit. The files are intact.
    #[error(
        "the key index needs about {index_mib} MiB of memory, which exceeds the available memory: raise the \
         memory of the host, and any limit of the container or service, to at least {}MiB; no data is lost",
        index_mib * 4 + 16
    )]
    IndexTooLarge { index_mib: usize },
    /// The call violates the required order. Nothing was written.
    #[error("write rejected: {0}")]
    OutOfOrder(String),
    /// An earlier write or sync failed. The content of the file is unknown until it is opened again.
    #[error("{} no longer accepts writes after an earlier I/O error; restart the member", .0.display())]
    Poisoned(PathBuf),
}

/// Recommended action for corruption that a member cannot repair by itself.
pub(crate) const RESTORE: &str = "the file is corrupt; restore this member from a backup, or if its cluster has \
                                  other members, remove it and add it again";

fn format_offset(offset: Option<u64>) -> String {
    offset.map(|o| format!(" at byte {o}")).unwrap_or_default()
}

fn format_missing(first: Option<u64>) -> String {
    first
        .map(|index| format!(", so entries from index {index} are unreadable"))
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

    /// Creates the error for corruption at a known offset.
    pub fn corrupt(file: impl AsRef<Path>, offset: u64, reason: impl Into<String>) -> Self {
        Self::Corrupt {
            file: file.as_ref().to_path_buf(),
            offset: Some(offset),
            reason: reason.into(),
            first_missing: None,
            action: RESTORE.into(),
        }
    }

    /// Creates the error for corruption at an unknown offset.
    pub fn corrupt_file(file: impl AsRef<Path>, reason: impl Into<String>) -> Self {
        Self::Corrupt {
            file: file.as_ref().to_path_buf(),
            offset: None,
            reason: reason.into(),
            first_missing: None,
            action: RESTORE.into(),
        }
    }

    /// Checks the format version of a file.
    pub(crate) fn check_format(file: &Path, found: u32, supported: u32) -> Result<(), Self> {
        if found == supported {
            return Ok(());
        }
        Err(Self::UnsupportedVersion {
            file: file.to_path_buf(),
            found,
            supported,
        })
    }

    /// Sets the index of the first unreadable log entry, if it is not set yet.
    pub(crate) fn missing_from(mut self, index: u64) -> Self {
        if let Self::Corrupt { first_missing, .. } = &mut self {
            first_missing.get_or_insert(index);
        }
        self
    }

    /// Returns `true` if the stored data is corrupt, as opposed to temporarily inaccessible.
    #[must_use]
    pub fn is_corruption(&self) -> bool {
        matches!(self, Self::Corrupt { .. })
    }

    /// Returns the index of the first unreadable entry of a corrupt log. All entries before it are intact.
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
        if error.is_corruption() {
            Self::corrupt(error.to_string())
        } else {
            Self::io(error.to_string())
        }
    }
}
