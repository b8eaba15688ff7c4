//! A directory as a folder of keys: one file per key, with its exact bytes.
//!
//! A preview prints the files, so a link in a pull request could print any file of the pipeline's host. A link is therefore
//! followed only to what the import may read anyway.

use std::ffi::OsStr;
use std::fs;
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use kvorum_admin_api::display::escaped;
use kvorum_key_files::line::{FILE_BYTES_MAX, FileLine};
use kvorum_key_files::{Import, is_hidden};
use kvorum_pki::safe_path;
use rustix::fs::OFlags;

/// Kubernetes keeps the files of a volume in a directory whose name starts with two dots. This link leads to it, and each visible
/// entry is a link through this one.
const VOLUME_LINK: &str = "..data";

/// Fails if a file or directory is a link, or is reached through one below the working directory, where a pull request could
/// plant it. The links of a Kubernetes volume are accepted.
pub(super) fn reject_links(dir: &Path) -> Result<()> {
    let working_dir = std::env::current_dir()?;
    // This drops a final slash or dot, with which the system would follow the link.
    let dir: PathBuf = working_dir.join(dir).components().collect();

    for path in dir
        .ancestors()
        .filter(|path| *path == dir || path.starts_with(&working_dir))
    {
        ensure!(
            !path.is_symlink() || is_link_of_volume(path),
            "{} is a link; use the real path",
            path.display()
        );
    }
    Ok(())
}

fn is_link_of_volume(link: &Path) -> bool {
    let volume = link.parent().and_then(|dir| dir.canonicalize().ok());
    volume.is_some_and(|volume| {
        let target = target_within(&volume, link);
        target.is_some_and(|target| target.iter().next().is_some_and(is_volume_data))
    })
}

fn is_volume_data(name: &OsStr) -> bool {
    name.as_bytes().starts_with(b"..")
}

/// Returns the target of a link relative to the canonical path `root`, unless it is missing, outside, or hidden like `.git`.
fn target_within(root: &Path, link: &Path) -> Option<PathBuf> {
    let target = link.canonicalize().ok()?;
    let relative = target.strip_prefix(root).ok()?;
    let is_readable = |name: &OsStr| is_volume_data(name) || !is_hidden(name.as_bytes());
    relative
        .iter()
        .all(is_readable)
        .then(|| relative.to_owned())
}

/// A key that gets its value through a link, and the key of the file that has this value.
pub(super) struct Link {
    pub(super) key: Vec<u8>,
    pub(super) target: Vec<u8>,
}

/// Adds the files below `dir` as the keys of the folder `prefix`, and returns the links. Names the hidden entries, which it omits.
pub(super) fn read(dir: &Path, prefix: &[u8], import: &mut Import<'_>) -> Result<Vec<Link>> {
    let root = dir.canonicalize().with_context(|| failed(dir))?;
    let mut walk = Walk {
        root: &root,
        prefix,
        import,
        links: Vec::new(),
    };
    walk.add_directory(dir, prefix, false)?;

    // Kubernetes may have updated the volume meanwhile, and may be deleting the files of the earlier version.
    ensure!(
        dir.canonicalize().is_ok_and(|current| current == root),
        changed(dir)
    );
    Ok(walk.links)
}

struct Walk<'a, 'i> {
    root: &'a Path,
    prefix: &'a [u8],
    import: &'a mut Import<'i>,
    links: Vec<Link>,
}

impl Walk<'_, '_> {
    fn add_directory(&mut self, dir: &Path, prefix: &[u8], is_linked: bool) -> Result<()> {
        let volume_version = || fs::read_link(dir.join(VOLUME_LINK)).ok();
        let version = volume_version();

        let mut entries = fs::read_dir(dir)
            .and_then(Iterator::collect::<io::Result<Vec<_>>>)
            .with_context(|| failed(dir))?;
        entries.sort_by_cached_key(fs::DirEntry::file_name);

        for entry in entries {
            let (path, name) = (entry.path(), entry.file_name());
            if !is_hidden(name.as_bytes()) {
                self.add(&path, [prefix, name.as_bytes()].concat(), is_linked)?;
            } else if version.is_none() || !is_volume_data(&name) {
                eprintln!("omitted (hidden): {}", escaped(path.as_os_str().as_bytes()));
            }
        }

        ensure!(volume_version() == version, changed(dir));
        Ok(())
    }

    /// `is_linked` is `true` below a link to a directory.
    fn add(&mut self, path: &Path, key: Vec<u8>, is_linked: bool) -> Result<()> {
        let name = escaped(path.as_os_str().as_bytes());
        let entry = fs::symlink_metadata(path).with_context(|| failed(path))?;
        let is_link = entry.is_symlink();
        ensure!(
            !is_link || target_within(self.root, path).is_some(),
            "{name} is a link to a file that is missing, hidden, or outside the directory; replace it with a regular file"
        );

        let kind = if is_link {
            fs::metadata(path).with_context(|| failed(path))?
        } else {
            entry
        };
        if kind.is_dir() {
            // Such links could form a cycle, or multiply the files without bound.
            ensure!(
                !(is_link && is_linked),
                "{name} is a link to a directory, below another one; replace one of them with a directory"
            );
            return self.add_directory(path, &[&key[..], b"/"].concat(), is_linked || is_link);
        }

        ensure!(
            kind.is_file(),
            "{name} is a special file; replace it with a regular file"
        );
        if is_link || is_linked {
            self.add_link(path, &key)?;
        }
        Ok(self.import.add(&FileLine {
            key,
            value: read_file(path, kind.len()).with_context(|| failed(path))?,
            lease: 0,
        })?)
    }

    fn add_link(&mut self, path: &Path, key: &[u8]) -> Result<()> {
        let target = target_within(self.root, path).with_context(|| changed(path))?;
        let visible: PathBuf = target.iter().filter(|name| !is_volume_data(name)).collect();
        let target = [self.prefix, visible.as_os_str().as_bytes()].concat();

        if target != key {
            let key = key.to_vec();
            self.links.push(Link { key, target });
        }
        Ok(())
    }
}

fn failed(path: &Path) -> String {
    format!("failed to read {}", path.display())
}

fn changed(dir: &Path) -> String {
    format!(
        "{} was updated while it was read; repeat the import",
        dir.display()
    )
}

fn read_file(path: &Path, expected_bytes: u64) -> Result<Vec<u8>> {
    let mut value = Vec::with_capacity(expected_bytes.min(FILE_BYTES_MAX as u64) as usize + 1);
    safe_path::open(path, OFlags::RDONLY)?
        .take(FILE_BYTES_MAX as u64 + 1)
        .read_to_end(&mut value)?;
    ensure!(
        value.len() <= FILE_BYTES_MAX,
        "it is too large for a value; move it out of the directory"
    );
    Ok(value)
}
