//! Files with changes that the target has not accepted yet, in the data directory.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use kvorum_backup::{BackupFile, Changes, Mark};

/// Subdirectory of the data directory.
pub(super) const DIRECTORY: &str = "backup";
/// File with the revisions at certain times, one per line.
const MARKS: &str = "marks";
/// Space that stays free for the member: a tenth of a small disk, and this much of a large one, bytes.
const FREE_BYTES: u64 = 1 << 30;
const FREE_PART: u64 = 10;
/// Limits of the spool while the target is unavailable. Later changes are covered by a new snapshot.
const BYTES_MAX: u64 = 1 << 30;
const FILES_MAX: usize = 100_000;

/// Checks that a disk has room for a file, and that the member can go on afterwards.
pub(super) fn check_room(dir: &Path, bytes: u64) -> io::Result<()> {
    let disk = rustix::fs::statvfs(dir)?;
    let free = disk.f_bavail * disk.f_frsize;
    let reserved = FREE_BYTES.min(disk.f_blocks * disk.f_frsize / FREE_PART);

    // Some file systems report no size.
    if disk.f_blocks == 0 || free >= reserved + bytes {
        return Ok(());
    }

    let [free, reserved, needed] = [free, reserved, bytes].map(|it| it >> 20);
    let error = format!(
        "the disk of the data directory has {free} MiB free: {needed} MiB are needed, and {reserved} MiB are reserved for \
         the member"
    );
    Err(io::Error::new(io::ErrorKind::StorageFull, error))
}

/// Files of one cluster: after `kvorum recover`, the same directory belongs to another.
#[derive(Debug)]
pub(super) struct Spool {
    dir: PathBuf,
    /// Files with their sizes, bytes.
    files: BTreeMap<Changes, u64>,
}

impl Spool {
    pub(super) fn open(data_dir: &Path, cluster: &str) -> Self {
        let dir = data_dir.join(DIRECTORY).join(cluster);
        let found = fs::read_dir(&dir).into_iter().flatten().flatten();
        let files =
            found.filter_map(
                |entry| match BackupFile::parse(entry.file_name().to_str()?) {
                    Some(BackupFile::Changes(file)) => {
                        Some((file, entry.metadata().map_or(0, |it| it.len())))
                    }
                    _ => None,
                },
            );
        Self {
            files: files.collect(),
            dir,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.files.len()
    }

    pub(super) fn first(&self) -> Option<Changes> {
        self.files.keys().next().copied()
    }

    pub(super) fn changes(&self) -> impl Iterator<Item = Changes> {
        self.files.keys().copied()
    }

    pub(super) fn files(&self) -> impl Iterator<Item = BackupFile> {
        self.changes().map(BackupFile::Changes)
    }

    /// Directory for copies of large files.
    pub(super) fn scratch(&self) -> &Path {
        self.dir
            .parent()
            .and_then(Path::parent)
            .unwrap_or(&self.dir)
    }

    fn create_dir(&self) -> io::Result<()> {
        let mut dir = DirBuilder::new();
        dir.recursive(true).mode(0o700).create(&self.dir)
    }

    /// Saves the revisions at certain times, without which a restore to a time just before a restart is imprecise. They
    /// are not synced, as that would delay writes of the member.
    pub(super) fn save_marks(&self, marks: &[Mark]) {
        let lines = marks
            .iter()
            .map(|it| format!("{} {}\n", it.revision, it.unix_ms));
        let saved = self
            .create_dir()
            .and_then(|()| fs::write(self.dir.join(MARKS), lines.collect::<String>()));
        if let Err(error) = saved {
            tracing::debug!(%error, "the times of the last changes cannot be kept");
        }
    }

    /// Returns the marks that were saved last, as far as they can be read.
    pub(super) fn marks(&self) -> Vec<Mark> {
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

    /// Keeps a file, synced to the disk.
    pub(super) fn add(&mut self, file: Changes, content: &Bytes) -> io::Result<()> {
        if self.files.len() >= FILES_MAX || self.files.values().sum::<u64>() >= BYTES_MAX {
            return Err(io::Error::new(
                io::ErrorKind::QuotaExceeded,
                "spool limit reached",
            ));
        }

        self.create_dir()?;
        check_room(&self.dir, content.len() as u64)?;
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

    pub(super) fn read(&self, file: Changes) -> io::Result<Bytes> {
        fs::read(self.path(file)).map(Bytes::from)
    }

    pub(super) fn remove(&mut self, file: Changes) {
        self.files.remove(&file);
        if let Err(error) = fs::remove_file(self.path(file)) {
            tracing::warn!(path = %self.path(file).display(), %error, "it must be removed by hand");
        }
    }

    fn path(&self, file: Changes) -> PathBuf {
        self.dir.join(BackupFile::Changes(file).to_string())
    }
}
