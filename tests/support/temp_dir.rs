//! Temporary directories with the private file modes that kvorum requires.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// An empty directory that only its owner can access, deleted on drop. Its methods panic on an I/O error.
#[derive(Debug)]
pub struct TempDir(tempfile::TempDir);

impl TempDir {
    #[must_use]
    pub fn new() -> Self {
        Self::new_in(&std::env::temp_dir())
    }

    /// Creates the directory in `parent`, for a test that needs a particular file system.
    #[must_use]
    pub fn new_in(parent: &Path) -> Self {
        let dir = tempfile::Builder::new()
            .prefix("kvorum-test-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent);
        Self(dir.expect("failed to create a temporary directory"))
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        self.0.path()
    }

    #[must_use]
    pub fn join(&self, name: impl AsRef<Path>) -> PathBuf {
        self.path().join(name)
    }

    /// Returns the path of an entry as text, as a flag or setting needs it.
    #[must_use]
    pub fn path_of(&self, name: &str) -> String {
        self.join(name).to_string_lossy().into_owned()
    }

    /// Writes a file that only its owner can access, and returns its path as text.
    pub fn write(&self, name: &str, text: &str) -> String {
        fs::write(self.join(name), text).expect("failed to write a file");
        self.set_mode(name, 0o600);
        self.path_of(name)
    }

    /// Returns the permission bits of an entry.
    #[must_use]
    pub fn mode(&self, name: &str) -> u32 {
        let metadata = fs::metadata(self.join(name)).expect("the entry exists");
        metadata.permissions().mode() & 0o7777
    }

    pub fn set_mode(&self, name: &str, mode: u32) {
        let changed = fs::set_permissions(self.join(name), Permissions::from_mode(mode));
        changed.expect("the entry exists");
    }
}

impl Default for TempDir {
    fn default() -> Self {
        Self::new()
    }
}
