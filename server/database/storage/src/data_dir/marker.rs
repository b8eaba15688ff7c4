//! Marker files: small files whose presence records a fact about a member.
//!
//! **A marker that cannot be read counts as set.** Most of them stop something dangerous, and a read error is no reason
//! to do it.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use kvorum_host::durable;

/// A marker file in a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Marker {
    /// The member starts as an arbiter.
    Arbiter,
    /// Where the WAL ended that a conversion to etcd has written.
    ConvertedAt,
    /// Report of lost writes, which stays until an administrator removes it.
    DataLoss,
    /// Why this member must not run on these files.
    Fenced,
    /// The member was restored into etcd's layout, and has not started since.
    NotStarted,
    /// Why the files are unreliable, and the progress of their replacement.
    Replacement,
    /// ID of the cluster that a restore into etcd's layout has created.
    RestoredAs,
    /// A restore is running, or was interrupted.
    Restoring,
    /// Where the log ended after the takeover of an etcd member.
    TakenOverAt,
}

impl Marker {
    pub(super) const ALL: [Self; 9] = [
        Self::Arbiter,
        Self::ConvertedAt,
        Self::DataLoss,
        Self::Fenced,
        Self::NotStarted,
        Self::Replacement,
        Self::RestoredAs,
        Self::Restoring,
        Self::TakenOverAt,
    ];

    /// Returns the name of the file.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Arbiter => "arbiter",
            Self::ConvertedAt => "converted-at",
            Self::DataLoss => "data-loss",
            Self::Fenced => "fenced",
            Self::NotStarted => "not-started",
            Self::Replacement => "rebuild",
            Self::RestoredAs => "restored-as",
            Self::Restoring => "restoring",
            Self::TakenOverAt => "taken-over-at",
        }
    }

    pub(super) fn temporary_name(self) -> String {
        format!("{}.new", self.name())
    }

    /// Returns `true` unless the marker is known to be absent from `dir`.
    #[must_use]
    pub fn is_set(self, dir: &Path) -> bool {
        may_exist(&dir.join(self.name()))
    }

    /// Returns the text of the marker, or `None` if it is not set.
    ///
    /// # Errors
    /// Fails if the marker is set, but cannot be read.
    pub fn read(self, dir: &Path) -> io::Result<Option<String>> {
        if !self.is_set(dir) {
            return Ok(None);
        }
        let text = fs::read(dir.join(self.name()))?;
        Ok(Some(String::from_utf8_lossy(&text).into_owned()))
    }

    /// Like [`read`](Self::read), for a text that is shown to a person. If it cannot be read, says so instead.
    #[must_use]
    pub fn describe(self, dir: &Path) -> Option<String> {
        self.read(dir).unwrap_or_else(|error| {
            let path = dir.join(self.name());
            Some(format!("failed to read {}: {error}", path.display()))
        })
    }

    /// Sets the marker durably. An earlier text is replaced atomically.
    ///
    /// # Errors
    /// Fails if the file cannot be written. On a full disk, the marker may then be set without its text.
    pub fn set(self, dir: &Path, text: &str) -> io::Result<()> {
        let path = dir.join(self.name());
        if self.is_set(dir) {
            durable::replace(&path, &dir.join(self.temporary_name()), text.as_bytes())
        } else {
            durable::write(&path, text.as_bytes())
        }
    }

    /// Removes the marker durably, if it is set.
    ///
    /// # Errors
    /// Fails if the file cannot be removed.
    pub fn clear(self, dir: &Path) -> io::Result<()> {
        if !self.is_set(dir) {
            return Ok(());
        }
        fs::remove_file(dir.join(self.name()))?;
        durable::sync_dir(dir)
    }
}

/// Returns `true` unless it is certain that nothing has this path.
#[must_use]
pub fn may_exist(path: &Path) -> bool {
    !path
        .symlink_metadata()
        .is_err_and(|error| is_absent(&error))
}

pub(super) fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}
