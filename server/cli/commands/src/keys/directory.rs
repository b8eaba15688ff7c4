//! A directory as a folder of keys: one file per key, with its exact bytes.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use kvorum_admin_api::display::escaped;
use kvorum_key_files::is_hidden;
use kvorum_key_files::line::{FILE_BYTES_MAX, FileLine};
use kvorum_pki::safe_path;
use rustix::fs::OFlags;

/// Fails if a file or directory is a link, or is reached through one below the working directory, where a pull request could plant it.
pub(super) fn reject_links(dir: &Path) -> Result<()> {
    let working_dir = std::env::current_dir()?;
    // This drops a final slash or dot, with which the system would follow the link.
    let dir: PathBuf = working_dir.join(dir).components().collect();

    for path in dir
        .ancestors()
        .filter(|path| *path == dir || path.starts_with(&working_dir))
    {
        ensure!(
            !path.is_symlink(),
            "{} is a link; use the real path",
            path.display()
        );
    }
    Ok(())
}

/// Returns the files below `dir` as the keys of the folder `prefix`. Names the hidden entries, which it omits.
pub(super) fn read(dir: &Path, prefix: &[u8]) -> Result<Vec<FileLine>> {
    let failed = |path: &Path| format!("failed to read {}", path.display());
    let mut entries = fs::read_dir(dir)
        .and_then(Iterator::collect::<io::Result<Vec<_>>>)
        .with_context(|| failed(dir))?;
    entries.sort_by_key(fs::DirEntry::file_name);

    let mut files = Vec::new();
    for entry in entries {
        let (path, key) = (
            entry.path(),
            [prefix, entry.file_name().as_bytes()].concat(),
        );
        if is_hidden(entry.file_name().as_bytes()) {
            eprintln!("omitted (hidden): {}", escaped(path.as_os_str().as_bytes()));
            continue;
        }

        let kind = entry.file_type().with_context(|| failed(&path))?;
        if kind.is_dir() {
            files.extend(read(&path, &[&key[..], b"/"].concat())?);
            continue;
        }

        // A link in a pull request could otherwise print any file of the pipeline's host.
        ensure!(
            kind.is_file(),
            "{} is a link or a special file; replace it with a regular file",
            path.display()
        );
        let value = read_file(&path).with_context(|| failed(&path))?;
        files.push(FileLine {
            key,
            value,
            lease: 0,
        });
    }
    Ok(files)
}

fn read_file(path: &Path) -> Result<Vec<u8>> {
    let mut value = Vec::new();
    safe_path::open(path, OFlags::RDONLY)?
        .take(FILE_BYTES_MAX as u64 + 1)
        .read_to_end(&mut value)?;
    ensure!(
        value.len() <= FILE_BYTES_MAX,
        "it is too large for a value; move it out of the directory"
    );
    Ok(value)
}

/// A directory that gets its name only once it is complete. Otherwise, it is deleted on drop.
pub(super) struct NewDirectory<'a> {
    target: &'a Path,
    partial: PathBuf,
    prefix: &'a [u8],
    files: u64,
}

impl<'a> NewDirectory<'a> {
    pub(super) fn create(target: &'a Path, prefix: &'a [u8]) -> Result<Self> {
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
            prefix,
            files: 0,
        })
    }

    /// Writes the file of a key, or names the key if an import would leave it alone.
    pub(super) fn add(&mut self, line: &FileLine) -> io::Result<()> {
        let key = escaped(&line.key);
        let path = line.key.strip_prefix(self.prefix).unwrap_or_default();
        // This also covers `..`.
        if is_hidden(path) || line.lease != 0 {
            let reason = if line.lease == 0 { "hidden" } else { "leased" };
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
        // This also covers an absolute path.
        if path.split(|byte| *byte == b'/').any(<[u8]>::is_empty) {
            return Err(io::Error::other("a part of its name is empty"));
        }

        let path = self.partial.join(OsStr::from_bytes(path));
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        File::create_new(path)?.write_all(value)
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
