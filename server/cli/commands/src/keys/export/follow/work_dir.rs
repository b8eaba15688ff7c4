//! The directory beside the folder, which only the exporter can enter. It is outside, because some programs also load the hidden
//! subdirectories of the folder.
//!
//! ```text
//! .nginx.kvorum/7         a new value
//! .nginx.kvorum/8/        the staged copy for --check
//! .nginx.kvorum/update    exists while the folder is between two revisions
//! .nginx.kvorum/exec-due  exists from before an update until --exec has succeeded
//! ```

use std::cell::Cell;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use anyhow::{Context as _, Result, ensure};
use rustix::process::geteuid;

use super::access::Access;
use super::dir::Dir;
use super::error::Outdated;

const UPDATE: &[u8] = b"update";
const EXEC_DUE: &[u8] = b"exec-due";
pub(super) const WRITABLE_BY_OTHERS: u32 = 0o022;

/// A file or directory in the work directory, which is deleted on drop.
pub(super) struct Temporary {
    dir: Rc<Dir>,
    name: String,
}

impl Temporary {
    /// Returns its directory, and its name there.
    pub(super) fn location(&self) -> (&Dir, &[u8]) {
        (&self.dir, self.name.as_bytes())
    }

    pub(super) fn open(&self) -> io::Result<File> {
        self.dir.open_file(self.name.as_bytes())
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        // The next start deletes what remains.
        let _ = self.dir.remove(self.name.as_bytes());
    }
}

/// The work directory, locked against other exporters.
pub(super) struct WorkDir {
    dir: Rc<Dir>,
    path: PathBuf,
    last_number: Cell<u64>,
}

impl WorkDir {
    /// Creates or opens the directory at `path` in `parent`, and deletes the temporary files of an earlier run.
    pub(super) fn open(parent: &Dir, path: &Path) -> Result<Self> {
        let name = path.file_name().map_or(&[][..], OsStr::as_bytes);
        let dir = parent.create_dir(name).context(
            "new files are staged there; create it for this user, or choose a subdirectory as --out-dir",
        )?;

        let metadata = dir.0.metadata()?;
        ensure!(
            metadata.uid() == geteuid().as_raw(),
            "another user owns it; delete it"
        );
        dir.lock()?;
        Access::PRIVATE.set_on_dir(&dir.0)?;

        // Another user may have written anything there.
        let was_open = metadata.mode() & WRITABLE_BY_OTHERS != 0;
        for name in dir.names()? {
            if was_open || name.iter().all(u8::is_ascii_digit) {
                dir.remove(&name)?;
            }
        }
        Ok(Self {
            dir: Rc::new(dir),
            path: path.to_owned(),
            last_number: Cell::new(0),
        })
    }

    /// Fails if its path leads to another directory by now.
    pub(super) fn check_path(&self) -> Result<()> {
        let inode = fs::metadata(&self.path).ok().map(|found| found.ino());
        ensure!(
            inode == Some(self.dir.0.metadata()?.ino()),
            Outdated(self.path.display().to_string())
        );
        Ok(())
    }

    /// Reserves a name.
    pub(super) fn temporary(&self) -> Temporary {
        self.last_number.update(|number| number + 1);
        Temporary {
            dir: Rc::clone(&self.dir),
            name: self.last_number.get().to_string(),
        }
    }

    pub(super) fn write(&self, content: &[u8]) -> io::Result<(Temporary, File)> {
        let temporary = self.temporary();
        let mut file = self.dir.create_file(temporary.name.as_bytes())?;
        file.write_all(content)?;
        Ok((temporary, file))
    }

    /// Returns the path of a temporary for other processes.
    pub(super) fn path_of(&self, temporary: &Temporary) -> PathBuf {
        self.path.join(&temporary.name)
    }

    /// Records durably that an update begins, and with `needs_exec` that the command has to follow it.
    pub(super) fn begin_update(&self, update: &[u8], needs_exec: bool) -> io::Result<()> {
        if needs_exec && !self.is_exec_due() {
            self.dir.create_file(EXEC_DUE)?;
        }

        let (temporary, _) = self.write(update)?;
        let (dir, name) = temporary.location();
        dir.sync(&[name])?;
        dir.move_entry(name, dir, UPDATE)?;
        dir.sync(&[b""])
    }

    /// Returns the update that has begun and not ended.
    pub(super) fn read_update(&self) -> io::Result<Option<Vec<u8>>> {
        let mut update = Vec::new();
        match self.dir.open_file(UPDATE) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            opened => opened?.read_to_end(&mut update).map(|_| Some(update)),
        }
    }

    pub(super) fn is_updating(&self) -> bool {
        !matches!(self.dir.metadata(UPDATE), Ok(None))
    }

    /// After a power failure, the update may be completed again, which changes nothing.
    pub(super) fn end_update(&self) -> io::Result<()> {
        self.dir.remove(UPDATE)
    }

    pub(super) fn is_exec_due(&self) -> bool {
        matches!(self.dir.metadata(EXEC_DUE), Ok(Some(_)))
    }

    /// Records that the command has run. After a power failure it may run again, which does no harm.
    pub(super) fn clear_exec_due(&self) -> io::Result<()> {
        self.dir.remove(EXEC_DUE)
    }
}
