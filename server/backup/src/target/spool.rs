//! Local spool, in the data directory, for change logs that could not be written to the target yet.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use crate::format::{BackupFile, Changes, Mark};
use bytes::Bytes;

/// Subdirectory of the data directory.
pub(crate) const DIRECTORY: &str = "backup";
/// File with one revision and its timestamp per line.
const MARKS: &str = "timestamps";
/// Disk space reserved for the member: a tenth of the disk, but at most this many bytes.
const MAX_RESERVED_BYTES: u64 = 1 << 30;
const RESERVED_DIVISOR: u64 = 10;
/// Limits of the spool while the target is unavailable. Later changes are covered by a new snapshot.
const MAX_BYTES: u64 = 1 << 30;
const MAX_FILES: usize = 100_000;

/// Checks that a file fits on the disk without using the member's reserve.
pub(crate) fn check_free_space(dir: &Path, bytes: u64) -> io::Result<()> {
    let disk = rustix::fs::statvfs(dir)?;
    let free = disk.f_bavail * disk.f_frsize;
    let reserved = MAX_RESERVED_BYTES.min(disk.f_blocks * disk.f_frsize / RESERVED_DIVISOR);

    // Some file systems report no size.
    if disk.f_blocks == 0 || free >= reserved + bytes {
        return Ok(());
    }

    let [free, reserved, needed] = [free, reserved, bytes].map(|size| size >> 20);
    let error = format!(
        "insufficient space in the data directory: {free} MiB free, {needed} MiB needed, {reserved} MiB reserved for the \
         member"
    );
    Err(io::Error::new(io::ErrorKind::StorageFull, error))
}

/// Spooled files of one cluster. They are kept per cluster ID, as `kvorum recover` reuses the data directory.
#[derive(Debug)]
pub(crate) struct Spool {
    dir: PathBuf,
    /// File sizes in bytes.
    files: BTreeMap<Changes, u64>,
}

impl Spool {
    pub(crate) fn open(data_dir: &Path, cluster: &str) -> Self {
        let dir = data_dir.join(DIRECTORY).join(cluster);
        let entries = fs::read_dir(&dir).into_iter().flatten().flatten();
        let files =
            entries.filter_map(
                |entry| match BackupFile::parse(entry.file_name().to_str()?) {
                    Some(BackupFile::Changes(file)) => {
                        Some((file, entry.metadata().map_or(0, |metadata| metadata.len())))
                    }
                    _ => None,
                },
            );
        Self {
            files: files.collect(),
            dir,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.files.len()
    }

    pub(crate) fn first(&self) -> Option<Changes> {
        self.files.keys().next().copied()
    }

    pub(crate) fn changes(&self) -> impl Iterator<Item = Changes> {
        self.files.keys().copied()
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = BackupFile> {
        self.changes().map(BackupFile::Changes)
    }

    pub(crate) fn data_dir(&self) -> &Path {
        self.dir
            .parent()
            .and_then(Path::parent)
            .unwrap_or(&self.dir)
    }

    fn create_dir(&self) -> io::Result<()> {
        let mut dir = DirBuilder::new();
        dir.recursive(true).mode(0o700).create(&self.dir)
    }

    /// Saves the revision timestamps, which keep point-in-time restores precise across a restart. They are not synced,
    /// as that would delay the member's writes.
    pub(crate) fn save_marks(&self, marks: &[Mark]) {
        let lines = marks
            .iter()
            .map(|mark| format!("{} {}\n", mark.revision, mark.unix_ms));
        let saved = self
            .create_dir()
            .and_then(|()| fs::write(self.dir.join(MARKS), lines.collect::<String>()));
        if let Err(error) = saved {
            tracing::debug!(%error, "failed to save revision timestamps");
        }
    }

    /// Returns the saved marks, up to the first unreadable one.
    pub(crate) fn marks(&self) -> Vec<Mark> {
        let text = fs::read_to_string(self.dir.join(MARKS)).unwrap_or_default();
        let parse = |line: &str| {
            let (revision, unix_ms) = line.split_once(' ')?;
            Some(Mark {
                revision: revision.parse().ok()?,
                unix_ms: unix_ms.parse().ok()?,
            })
        };
        text.lines().map_while(parse).collect()
    }

    /// Adds a file durably.
    pub(crate) fn add(&mut self, file: Changes, content: &Bytes) -> io::Result<()> {
        if self.files.len() >= MAX_FILES || self.files.values().sum::<u64>() >= MAX_BYTES {
            return Err(io::Error::new(
                io::ErrorKind::QuotaExceeded,
                "spool limit reached",
            ));
        }

        self.create_dir()?;
        check_free_space(&self.dir, content.len() as u64)?;
        let path = self.path(file);
        let part = path.with_extension("part");
        let mut options = File::options();
        options.write(true).create(true).truncate(true).mode(0o600);

        let mut out = options.open(&part)?;
        out.write_all(content)?;
        out.sync_all()?;
        fs::rename(part, path)?;
        File::open(&self.dir)?.sync_all()?;
        self.files.insert(file, content.len() as u64);
        Ok(())
    }

    pub(crate) fn read(&self, file: Changes) -> io::Result<Bytes> {
        fs::read(self.path(file)).map(Bytes::from)
    }

    pub(crate) fn remove(&mut self, file: Changes) {
        self.files.remove(&file);
        if let Err(error) = fs::remove_file(self.path(file)) {
            tracing::warn!(path = %self.path(file).display(), %error, "failed to remove spooled file; remove it manually");
        }
    }

    fn path(&self, file: Changes) -> PathBuf {
        self.dir.join(BackupFile::Changes(file).to_string())
    }
}
