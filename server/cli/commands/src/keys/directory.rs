//! A directory as a folder of keys: one file per key, with its exact bytes.

use std::fs;
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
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
