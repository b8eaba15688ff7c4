//! A directory as a folder of keys: one file per key, with its exact bytes.
//!
//! A preview prints the files, so a link in a pull request could print any file of the pipeline's host. A link is therefore
//! followed only to what the import may read anyway.

use std::ffi::OsStr;
use std::fs::{self, Metadata};
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use kvorum_admin_api::display::escaped;
use kvorum_key_files::line::{FILE_BYTES_MAX, FileLine};
use kvorum_key_files::{Import, is_hidden, is_script};
use kvorum_pki::safe_path;
use rustix::fs::OFlags;

/// Kubernetes keeps the files of a volume in a directory whose name starts with two dots. This link leads to it, and each visible
/// entry is a link through this one.
const VOLUME_LINK: &str = "..data";
const EXECUTABLE: u32 = 0o111;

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

/// Adds the files below `dir` as the keys of the folder `prefix`, and returns the links. Names all that it omits.
///
/// `excluded` are keys, and folders with their final slash. Their files are not read.
pub(super) fn read(
    dir: &Path,
    prefix: &[u8],
    excluded: &[Vec<u8>],
    import: &mut Import<'_>,
) -> Result<Vec<Link>> {
    let root = dir.canonicalize().with_context(|| failed(dir))?;
    let mut walk = Walk {
        root: &root,
        prefix,
        excluded,
        import,
        links: Vec::new(),
        rejected: Vec::new(),
    };
    walk.add_directory(dir, prefix, false)?;

    // Kubernetes may have updated the volume meanwhile, and may be deleting the files of the earlier version.
    ensure!(
        dir.canonicalize().is_ok_and(|current| current == root),
        changed(dir)
    );
    reject_all(&walk.rejected)?;
    Ok(walk.links)
}

/// Fails with all of these problems, so that one run shows what there is to fix.
pub(super) fn reject_all(problems: &[String]) -> Result<()> {
    ensure!(
        problems.is_empty(),
        "{}\nReplace each with a regular file or directory, or leave out its key with --exclude.",
        problems.join("\n")
    );
    Ok(())
}

struct Walk<'a, 'i> {
    root: &'a Path,
    prefix: &'a [u8],
    excluded: &'a [Vec<u8>],
    import: &'a mut Import<'i>,
    links: Vec<Link>,
    /// A sentence for each entry that cannot be imported.
    rejected: Vec<String>,
}

impl Walk<'_, '_> {
    fn add_directory(&mut self, dir: &Path, prefix: &[u8], is_linked: bool) -> Result<()> {
        let volume_version = || fs::read_link(dir.join(VOLUME_LINK)).ok();
        let version = volume_version();

        let mut entries = fs::read_dir(dir)
            .and_then(Iterator::collect::<io::Result<Vec<_>>>)
            .with_context(|| failed(dir))?;
        entries.sort_by_cached_key(fs::DirEntry::file_name);
        if entries
            .iter()
            .all(|entry| is_hidden(entry.file_name().as_bytes()))
        {
            omit("empty directory", dir);
        }

        for entry in entries {
            let (path, name) = (entry.path(), entry.file_name());
            if !is_hidden(name.as_bytes()) {
                self.add(&path, [prefix, name.as_bytes()].concat(), is_linked)?;
            } else if version.is_none() || !is_volume_data(&name) {
                omit("hidden", &path);
            }
        }

        ensure!(volume_version() == version, changed(dir));
        Ok(())
    }

    /// `is_linked` is `true` below a link to a directory.
    fn add(&mut self, path: &Path, key: Vec<u8>, is_linked: bool) -> Result<()> {
        let entry = fs::symlink_metadata(path).with_context(|| failed(path))?;
        let is_link = entry.is_symlink();
        let kind = match is_link {
            false => Some(entry),
            true if target_within(self.root, path).is_none() => None,
            true => Some(fs::metadata(path).with_context(|| failed(path))?),
        };

        // A link that is not followed may stand for either.
        let folder = [&key[..], b"/"].concat();
        let names = match &kind {
            Some(kind) if kind.is_dir() => vec![&folder],
            Some(_) => vec![&key],
            None => vec![&key, &folder],
        };
        if let Some(name) = names.into_iter().find(|name| self.is_excluded(name)) {
            omit("excluded", path);
            return Ok(self.import.add_excluded(name.clone())?);
        }

        let problem = match kind {
            None => "is a link to a file that is missing, hidden, or outside the directory",
            // Such links could form a cycle, or multiply the files without bound.
            Some(kind) if kind.is_dir() && is_link && is_linked => {
                "is a link to a directory, below another one"
            }
            Some(kind) if kind.is_dir() => {
                return self.add_directory(path, &folder, is_linked || is_link);
            }
            Some(kind) if !kind.is_file() => "is a special file",
            Some(kind) => return self.add_file(path, key, &kind, is_linked || is_link),
        };
        self.rejected.push(format!(
            "{} {problem}",
            escaped(path.as_os_str().as_bytes())
        ));
        Ok(())
    }

    fn is_excluded(&self, key: &[u8]) -> bool {
        let covers =
            |name: &Vec<u8>| name == key || (name.ends_with(b"/") && key.starts_with(name));
        self.excluded.iter().any(covers)
    }

    fn add_file(
        &mut self,
        path: &Path,
        key: Vec<u8>,
        metadata: &Metadata,
        is_linked: bool,
    ) -> Result<()> {
        if is_linked {
            self.add_link(path, &key)?;
        }

        let value = read_file(path, metadata.len()).with_context(|| failed(path))?;
        if metadata.mode() & EXECUTABLE != 0 && !is_script(&value) {
            omit(
                "execute permission, because the file does not start with #!",
                path,
            );
        }
        Ok(self.import.add(&FileLine {
            key,
            value,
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

fn omit(reason: &str, path: &Path) {
    eprintln!(
        "omitted ({reason}): {}",
        escaped(path.as_os_str().as_bytes())
    );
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
