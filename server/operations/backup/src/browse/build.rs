//! Builds a [`BackupView`] from a snapshot and the change logs after it.

use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::mvcc::stamp;
use kvorum_core::mvcc::time_search::{TimeSearch, UnknownState};
use kvorum_etcd_files::bbolt::{ChecksumPolicy, SnapshotItem, read_snapshot};
use kvorum_proto::mvccpb::KeyValue;
use kvorum_storage::{ScratchTable, ScratchWriter, StorageError};
use kvorum_types::Timestamp;
use prost::Message as _;

use super::{BackedUpVersion, BackupView, SUPERSEDED};
use crate::backup_target::spool::check_free_space;
use crate::catalog::{Catalog, RestorePlan, RestorePoint};
use crate::format::{
    BackupFile, ChangeLog, ChangeLogError, DecryptionKeys, Digest, EncryptionError, Entry,
    EntryKind, decode_snapshot, decrypt,
};
use crate::offline::temp_file;

/// Bytes written between two checks of the free disk space.
const SPACE_CHECK_BYTES: u64 = 16 << 20;

/// Number of change logs before the snapshot that are searched for deletions.
const EARLIER_FILES: usize = 100;

/// A change log is dated a little after its last change, because the revision is polled.
const DATING_DELAY: Duration = Duration::from_secs(5);

/// Error building a view.
#[derive(Debug, thiserror::Error)]
pub enum ViewError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Snapshot(#[from] StorageError),
    #[error(transparent)]
    UnknownState(#[from] UnknownState),
    #[error("{0}: the file is corrupt, or was altered")]
    Altered(String),
    #[error("{file}: {cause}")]
    Encryption {
        file: String,
        cause: EncryptionError,
    },
    #[error("{file}: {cause}")]
    Changes { file: String, cause: ChangeLogError },
}

/// The files of a view, and the point at which to stop.
#[derive(Clone, Debug)]
pub struct ViewPlan {
    pub files: RestorePlan,
    /// Oldest revision in the timeline. Keys that were deleted by then cannot be restored, and are left out.
    pub oldest_revision: i64,
    /// The last change logs before the snapshot. They have the deletions that a compaction removed from it.
    pub earlier: Vec<Entry>,
}

impl ViewPlan {
    /// Completes the result of [`Catalog::plan`].
    #[must_use]
    pub fn new(catalog: &Catalog, files: RestorePlan) -> Self {
        let timelines = catalog.timelines();
        let timeline = timelines.iter().find(|timeline| {
            timeline.id == files.timeline && timeline.snapshots.contains(&files.snapshot)
        });
        let oldest_revision = timeline.map_or(0, |timeline| timeline.snapshots[0].revision);

        let is_earlier = |file: &Entry| {
            file.end.revision > oldest_revision && file.revision <= files.snapshot.revision
        };
        let changes = timeline
            .into_iter()
            .flat_map(|timeline| timeline.of_kind(EntryKind::Changes));
        let mut earlier: Vec<Entry> = changes
            .rev()
            .filter(is_earlier)
            .take(EARLIER_FILES)
            .collect();
        earlier.reverse();

        Self {
            files,
            oldest_revision,
            earlier,
        }
    }

    /// Returns the entries of all files, in the order in which they are read.
    pub fn entries(&self) -> impl Iterator<Item = Entry> {
        std::iter::once(self.files.snapshot)
            .chain(self.earlier.iter().chain(&self.files.changes).copied())
    }

    /// Returns all files, in the order in which they are read.
    pub fn files(&self) -> impl Iterator<Item = BackupFile> {
        self.entries().map(|entry| entry.content())
    }
}

/// Contents of [`ViewPlan::files`].
pub trait ViewSource {
    /// Returns the next part of the current file, or `None` at its end. The call after that starts the next file.
    fn next_part(&mut self) -> io::Result<Option<Bytes>>;

    /// Returns `true` if the view is no longer needed.
    fn is_canceled(&self) -> bool;
}

impl BackupView {
    /// Builds a view in `dir`.
    pub fn build(
        dir: &Path,
        plan: &ViewPlan,
        keys: &DecryptionKeys,
        source: &mut dyn ViewSource,
    ) -> Result<Self, ViewError> {
        let snapshot = download_snapshot(dir, plan, keys, source)?;
        let mut values = TempWriter::new(dir)?;

        let (index, (revision, unix_ms)) = ScratchTable::build(unlinked_file(dir)?, |index| {
            let mut writer = ViewWriter {
                index,
                values: &mut values,
                oldest_revision: plan.oldest_revision,
                unix_ms: None,
            };
            writer.add_earlier(plan, keys, source)?;
            writer.add_snapshot(snapshot, plan, source)?;
            let revision = writer.add_changes(plan, keys, source)?;
            Ok::<_, ViewError>((revision, writer.unix_ms))
        })?;

        Ok(Self {
            index,
            values: values.finish()?,
            revision,
            time: unix_ms.map(Timestamp::from_unix_ms),
            timeline: plan.files.timeline,
        })
    }
}

fn download_snapshot(
    dir: &Path,
    plan: &ViewPlan,
    keys: &DecryptionKeys,
    source: &mut dyn ViewSource,
) -> Result<File, ViewError> {
    let mut output = TempWriter::new(dir)?;
    let mut input = FileReader::new(source);
    let file = plan.files.snapshot.content().to_string();

    let decrypted = decode_snapshot(&mut input, keys, &mut output)?;
    let digest = input.finish()?;
    decrypted.map_err(|cause| ViewError::Encryption {
        file: file.clone(),
        cause,
    })?;
    if digest != plan.files.snapshot.digest {
        return Err(ViewError::Altered(file));
    }
    Ok(output.finish()?)
}

fn read_changes(
    entry: Entry,
    keys: &DecryptionKeys,
    source: &mut dyn ViewSource,
) -> Result<ChangeLog, ViewError> {
    let file = entry.to_string();
    let mut content = Vec::new();
    while let Some(part) = source.next_part()? {
        content.extend_from_slice(&part);
    }
    if Digest::of(&content) != entry.digest {
        return Err(ViewError::Altered(file));
    }

    let content = decrypt(&content, keys).map_err(|cause| ViewError::Encryption {
        file: file.clone(),
        cause,
    })?;
    ChangeLog::decode(vec![content], (entry.revision, entry.end.revision))
        .map_err(|cause| ViewError::Changes { file, cause })
}

struct ViewWriter<'a, 'table, 'dir> {
    index: &'a mut ScratchWriter<'table>,
    values: &'a mut TempWriter<'dir>,
    oldest_revision: i64,
    /// Time of the last applied revision.
    unix_ms: Option<i64>,
}

impl ViewWriter<'_, '_, '_> {
    /// Records the deletions before the snapshot. Which keys exist is left to the snapshot.
    fn add_earlier(
        &mut self,
        plan: &ViewPlan,
        keys: &DecryptionKeys,
        source: &mut dyn ViewSource,
    ) -> io::Result<()> {
        let mut applied = 0;
        for file in &plan.earlier {
            let log = match read_changes(*file, keys, source) {
                Ok(log) => log,
                Err(ViewError::Io(error)) => return Err(error),
                // The view is correct without this file.
                Err(_) => continue,
            };

            let revisions = applied + 1..=plan.files.snapshot.revision;
            for record in log
                .records
                .into_iter()
                .filter(|record| revisions.contains(&record.revision.main))
            {
                let kv = KeyValue::decode(record.kv)?;
                if record.tombstone {
                    self.add(record.revision.main, true, &kv)?;
                    continue;
                }

                let version = BackedUpVersion {
                    mod_revision: record.revision.main,
                    is_leased: kv.lease != 0,
                    deleted_revision: SUPERSEDED,
                    ..BackedUpVersion::default()
                };
                self.index.insert(&kv.key, &version.encode_to_vec())?;
            }
            applied = applied.max(file.end.revision);
        }
        Ok(())
    }

    fn add_snapshot(
        &mut self,
        file: File,
        plan: &ViewPlan,
        source: &dyn ViewSource,
    ) -> Result<(), StorageError> {
        let name = plan.files.snapshot.content().to_string();
        let visit = |item| {
            let added = match item {
                _ if source.is_canceled() => Err(io::Error::other("canceled")),
                SnapshotItem::Record {
                    revision,
                    tombstone,
                    kv,
                    stamp,
                } => {
                    if revision.main == plan.files.snapshot.revision {
                        self.unix_ms = stamp::unix_ms(&stamp);
                    }
                    self.add(revision.main, tombstone, &kv)
                }
                _ => Ok(()),
            };
            added.map_err(|error| StorageError::io(&name, "index", error))
        };
        read_snapshot(file, &name, ChecksumPolicy::Required, visit).map(drop)
    }

    /// Applies the change logs, and returns the last applied revision.
    fn add_changes(
        &mut self,
        plan: &ViewPlan,
        keys: &DecryptionKeys,
        source: &mut dyn ViewSource,
    ) -> Result<i64, ViewError> {
        let RestorePlan {
            point,
            snapshot,
            changes,
            ..
        } = &plan.files;
        let mut applied = snapshot.revision;
        let mut read = snapshot.revision;

        // The times of the files say when a member noticed the changes. Their stamps say when they were made.
        let wanted = match point {
            RestorePoint::Time(time) => Some(*time),
            _ => None,
        };
        let mut search = wanted.map(|time| TimeSearch::new(time.unix_ms()));
        let mut includes = |revision, unix_ms| match (&mut search, point) {
            (Some(search), _) => search.add(revision, unix_ms),
            (None, RestorePoint::Revision(last)) => revision <= *last,
            (None, _) => true,
        };
        includes(applied, self.unix_ms.or(Some(0)));

        for file in changes {
            // The first change log may overlap the snapshot.
            for record in read_changes(*file, keys, source)?.records {
                let (revision, unix_ms) = (record.revision.main, stamp::unix_ms(&record.stamp));
                if revision > read && includes(revision, unix_ms) {
                    let kv = KeyValue::decode(record.kv).map_err(io::Error::from)?;
                    self.add(revision, record.tombstone, &kv)?;
                    (applied, self.unix_ms) = (revision, unix_ms);
                }
            }
            read = read.max(file.end.revision);
        }

        if let Some((search, wanted)) = search.zip(wanted) {
            let end = changes.last().unwrap_or(snapshot).time;
            let found = search.finish(end.unix_ms())?;

            // If the last file was dated late, the next one may have more changes from before that time.
            if found.is_none() || applied == read && end > wanted + DATING_DELAY {
                return Err(UnknownState(vec![applied]).into());
            }
        }
        Ok(applied)
    }

    fn add(&mut self, revision: i64, is_deleted: bool, kv: &KeyValue) -> io::Result<()> {
        if !is_deleted {
            let version = BackedUpVersion {
                offset: self.values.written,
                bytes: kv.value.len() as u64,
                mod_revision: revision,
                is_leased: kv.lease != 0,
                deleted_revision: 0,
            };
            self.values.write_all(&kv.value)?;
            return self.index.insert(&kv.key, &version.encode_to_vec());
        }

        let previous = self.index.get(&kv.key)?.unwrap_or_default();
        let previous = BackedUpVersion::decode(&previous[..])?;
        // Leased keys are not restored, so their expiry is of no interest.
        if revision <= self.oldest_revision || previous.is_leased {
            return self.index.remove(&kv.key);
        }

        let version = BackedUpVersion {
            deleted_revision: revision,
            ..previous
        };
        self.index.insert(&kv.key, &version.encode_to_vec())
    }
}

fn unlinked_file(dir: &Path) -> io::Result<File> {
    let path = temp_file(dir);
    let mut options = File::options();
    options.read(true).write(true).create_new(true).mode(0o600);

    let file = options.open(&path)?;
    fs::remove_file(path)?;
    Ok(file)
}

/// Unlinked file that stops growing before it uses the disk space reserved for the member.
struct TempWriter<'a> {
    dir: &'a Path,
    file: BufWriter<File>,
    written: u64,
    next_check: u64,
}

impl<'a> TempWriter<'a> {
    fn new(dir: &'a Path) -> io::Result<Self> {
        Ok(Self {
            dir,
            file: BufWriter::new(unlinked_file(dir)?),
            written: 0,
            next_check: 0,
        })
    }

    fn finish(self) -> io::Result<File> {
        Ok(self.file.into_inner()?)
    }
}

impl io::Write for TempWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.written >= self.next_check {
            check_free_space(self.dir, SPACE_CHECK_BYTES)?;
            self.next_check = self.written + SPACE_CHECK_BYTES;
        }

        let length = self.file.write(bytes)?;
        self.written += length as u64;
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// Reader of the current file of a source.
struct FileReader<'a> {
    source: &'a mut dyn ViewSource,
    part: Bytes,
    is_finished: bool,
    digest: Digest,
    /// Kept for [`Self::finish`], because decryption would report a failed download as corruption.
    error: Option<io::Error>,
}

impl<'a> FileReader<'a> {
    fn new(source: &'a mut dyn ViewSource) -> Self {
        Self {
            source,
            part: Bytes::new(),
            is_finished: false,
            digest: Digest::new(),
            error: None,
        }
    }

    /// Moves past the end of the file if all of it was read, and returns its digest or the error that ended it early.
    fn finish(mut self) -> io::Result<u128> {
        self.fill();
        self.error.map_or(Ok(self.digest.finish()), Err)
    }

    fn fill(&mut self) {
        while self.part.is_empty() && !self.is_finished {
            match self.source.next_part() {
                Ok(Some(part)) => {
                    self.digest.update(&part);
                    self.part = part;
                }
                ended => {
                    self.is_finished = true;
                    self.error = ended.err();
                }
            }
        }
    }
}

impl Read for FileReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.fill();
        let length = buffer.len().min(self.part.len());
        buffer[..length].copy_from_slice(&self.part.split_to(length));
        Ok(length)
    }
}
