//! The directory of a single export.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use kvorum_admin_api::display::escaped;
use kvorum_key_files::is_script;
use kvorum_key_files::line::FileLine;

use super::selection::{Selection, invalid_name, omission};

/// A directory that gets its name only once it is complete. Otherwise, it is deleted on drop.
pub(super) struct NewDirectory<'a> {
    target: &'a Path,
    partial: PathBuf,
    selection: &'a Selection,
    files: u64,
}

impl<'a> NewDirectory<'a> {
    pub(super) fn create(target: &'a Path, selection: &'a Selection) -> Result<Self> {
        ensure!(
            target.symlink_metadata().is_err(),
            "{} already exists; choose a new directory",
            target.display()
        );

        // Values may be secrets, so only the user can enter it.
        let partial = target.with_file_name(format!(".kvorum-export-{}", std::process::id()));
        DirBuilder::new()
            .mode(0o700)
            .create(&partial)
            .with_context(|| format!("failed to create {}", target.display()))?;
        Ok(Self {
            target,
            partial,
            selection,
            files: 0,
        })
    }

    /// Writes the file of a key, or names the key if an import would leave it alone.
    pub(super) fn add(&mut self, line: &FileLine) -> io::Result<()> {
        let key = escaped(&line.key);
        let Some(path) = self.selection.name(&line.key) else {
            return Ok(());
        };
        if let Some(reason) = omission(path, line.lease) {
            eprintln!("omitted ({reason}): {key}");
            return Ok(());
        }

        self.files += 1;
        self.write(path, &line.value).map_err(|error| {
            io::Error::other(format!(
                "{key} cannot be a file: {error}\nWithout --out-dir, any key can be exported."
            ))
        })
    }

    fn write(&self, path: &[u8], value: &[u8]) -> io::Result<()> {
        if let Some(reason) = invalid_name(path) {
            return Err(io::Error::other(reason));
        }

        let path = self.partial.join(OsStr::from_bytes(path));
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let mode = if is_script(value) { 0o777 } else { 0o666 };
        let mut options = File::options();
        options.write(true).create_new(true).mode(mode);
        options.open(path)?.write_all(value)
    }

    /// Returns the number of files.
    pub(super) fn finish(self) -> io::Result<u64> {
        rustix::fs::syncfs(File::open(&self.partial)?)?;
        kvorum_host::durable::rename_output(&self.partial, self.target)?;
        Ok(self.files)
    }
}

impl Drop for NewDirectory<'_> {
    fn drop(&mut self) {
        // It no longer exists after `finish`.
        let _ = fs::remove_dir_all(&self.partial);
    }
}
