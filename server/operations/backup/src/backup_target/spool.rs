//! Local spool, in the data directory, for changes that a compaction removes before the target has them.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, BufWriter, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use kvorum_core::ClusterId;
use kvorum_host::durable;
use kvorum_storage::data_dir::BACKUP_SPOOL;

use crate::format::{ChangeLog, Mark};

/// File with one revision and its timestamp per line.
const MARKS: &str = "timestamps";
/// Disk space reserved for the member: a tenth of the disk, but at most this many bytes.
const MAX_RESERVED_BYTES: u64 = 1 << 30;
const RESERVED_DIVISOR: u64 = 10;
/// Limits of the spool while the target is unavailable. Later changes are covered by a new snapshot.
const MAX_BYTES: u64 = 1 << 30;
const MAX_FILES: usize = 100_000;
/// Size of the parts in which a file is read.
const PART_BYTES: usize = 64 << 10;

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

fn spool_dir(data_dir: &Path, cluster: ClusterId) -> PathBuf {
    let name = format!("{:016x}", cluster.0);
    data_dir.join(BACKUP_SPOOL).join(name)
}

/// Writes and syncs a file, and returns its size in bytes.
fn write_parts(path: &Path, parts: impl Iterator<Item = Vec<u8>>) -> io::Result<u64> {
    let mut options = File::options();
    options.write(true).create(true).truncate(true).mode(0o600);
    let file = options.open(path)?;

    let mut output = BufWriter::with_capacity(PART_BYTES, &file);
    for part in parts {
        output.write_all(&part)?;
    }
    output.flush()?;
    durable::sync_file(&file, path)?;
    Ok(file.metadata()?.len())
}

fn read_parts(path: &Path) -> io::Result<Vec<Bytes>> {
    let file = File::open(path)?;
    let mut parts = Vec::new();
    loop {
        let mut part = Vec::with_capacity(PART_BYTES);
        if (&file).take(PART_BYTES as u64).read_to_end(&mut part)? == 0 {
            return Ok(parts);
        }
        parts.push(part.into());
    }
}

/// Spooled files of one cluster. They are kept per cluster ID, as another cluster may reuse the data directory.
#[derive(Debug)]
pub(crate) struct Spool {
    dir: PathBuf,
    /// File sizes in bytes, by first and last revision.
    files: BTreeMap<(i64, i64), u64>,
}

impl Spool {
    pub(crate) fn open(data_dir: &Path, cluster: ClusterId) -> Self {
        let dir = spool_dir(data_dir, cluster);
        let entries = fs::read_dir(&dir).into_iter().flatten().flatten();
        let files = entries.filter_map(|entry| {
            let name = entry.file_name();
            let (first, last) = name.to_str()?.strip_suffix(".delta")?.split_once('-')?;
            Some((
                (first.parse().ok()?, last.parse().ok()?),
                entry.metadata().ok()?.len(),
            ))
        });
        Self {
            files: files.collect(),
            dir,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.files.len()
    }

    /// Returns the last spooled revision, or 0.
    pub(crate) fn last_revision(&self) -> i64 {
        self.files.keys().map(|(_, last)| *last).max().unwrap_or(0)
    }

    /// Returns the first and last revision of the file that has a revision.
    pub(crate) fn find(&self, revision: i64) -> Option<(i64, i64)> {
        let mut files = self.files.keys().copied();
        files.find(|(first, last)| (*first..=*last).contains(&revision))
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

    /// Adds a file durably, if `fits` accepts its size in bytes.
    pub(crate) fn add(
        &mut self,
        file: (i64, i64),
        log: ChangeLog,
        fits: impl FnOnce(usize) -> bool,
    ) -> io::Result<()> {
        if self.files.len() >= MAX_FILES || self.files.values().sum::<u64>() >= MAX_BYTES {
            return Err(io::Error::new(
                io::ErrorKind::QuotaExceeded,
                "spool limit reached",
            ));
        }

        if !fits(log.bytes()) {
            let error = "the store needs the remaining space or inodes of its disk";
            return Err(io::Error::new(io::ErrorKind::StorageFull, error));
        }

        self.create_dir()?;
        let path = self.path(file);
        let temporary = path.with_extension("part");
        let bytes = write_parts(&temporary, log.encode())?;
        durable::rename(&temporary, &path)?;
        self.files.insert(file, bytes);
        Ok(())
    }

    /// Returns the rest of the file that has revision `from`. Returns `None` if no readable file has it.
    pub(crate) fn read(&self, from: i64) -> Option<ChangeLog> {
        let file = self.find(from)?;
        let content = read_parts(&self.path(file)).map_err(|error| error.to_string());
        let log = content.and_then(|content| {
            ChangeLog::decode(content, file).map_err(|error| error.to_string())
        });

        let mut log = log
            .inspect_err(|error| tracing::warn!(error, "failed to read spooled changes"))
            .ok()?;
        log.records.retain(|record| record.revision.main >= from);
        Some(log)
    }

    /// Removes the changes after a revision.
    pub(crate) fn truncate(&mut self, revision: i64) -> io::Result<()> {
        let later = self.files.keys().filter(|(_, last)| *last > revision);

        // The last file goes first, so that the limits leave room for the part that is kept.
        for file @ (first, _) in Vec::from_iter(later.rev().copied()) {
            let kept = (first <= revision).then(|| self.read(first)).flatten();
            self.files.remove(&file);

            if let Some(mut log) = kept {
                log.records
                    .retain(|record| record.revision.main <= revision);
                self.add((first, revision), log, |_| true)?;
            }
            fs::remove_file(self.path(file))?;
        }
        Ok(())
    }

    /// Gives the changes and their times to the cluster that continues this history. If that fails, it reports the gap.
    pub(crate) fn hand_over(self, data_dir: &Path, successor: ClusterId) {
        if self.dir.exists()
            && let Err(error) = durable::rename(&self.dir, &spool_dir(data_dir, successor))
        {
            tracing::warn!(%error, "failed to keep the spooled changes");
        }
    }

    /// Deletes all changes, which no timeline will get.
    pub(crate) fn discard(mut self) {
        if self.len() > 0 {
            tracing::warn!(
                files = self.len(),
                "backups are off; discarding spooled changes"
            );
            self.remove_to(i64::MAX);
        }
    }

    /// Deletes the files that end at or before a revision.
    pub(crate) fn remove_to(&mut self, revision: i64) {
        let removed: Vec<_> = self
            .files
            .extract_if(.., |(_, last), _| *last <= revision)
            .collect();
        for path in removed.into_iter().map(|(file, _)| self.path(file)) {
            if let Err(error) = fs::remove_file(&path) {
                tracing::warn!(path = %path.display(), %error, "failed to remove spooled file; remove it manually");
            }
        }
    }

    pub(crate) fn path(&self, (first, last): (i64, i64)) -> PathBuf {
        self.dir.join(format!("{first}-{last}.delta"))
    }
}

#[cfg(test)]
mod tests {
    use kvorum_core::Revision;
    use kvorum_core::backend::Record;
    use kvorum_test_support::TempDir;

    use super::*;

    fn changes((first, last): (i64, i64)) -> ChangeLog {
        let record = |revision| Record {
            revision: Revision::first_of(revision),
            tombstone: false,
            kv: bytes::Bytes::new(),
            stamp: bytes::Bytes::new(),
        };
        ChangeLog {
            records: (first..=last).map(record).collect(),
            ..ChangeLog::default()
        }
    }

    #[test]
    fn successor_gets_no_change_after_the_recovered_revision() {
        let dir = TempDir::new();
        let mut spool = Spool::open(dir.path(), ClusterId(1));
        for file in [(2, 3), (4, 6), (7, 8)] {
            spool.add(file, changes(file), |_| true).expect("adds");
        }

        spool.truncate(5).expect("truncates");
        spool.hand_over(dir.path(), ClusterId(2));

        let inherited = Spool::open(dir.path(), ClusterId(2));
        assert_eq!(inherited.read(2), Some(changes((2, 3))));
        assert_eq!(inherited.read(4), Some(changes((4, 5))));
        assert_eq!(inherited.last_revision(), 5);
    }
}
