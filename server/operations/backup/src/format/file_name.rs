//! Backup file names. A name says where its file belongs, and authenticates itself and the content. A directory listing
//! is therefore enough to verify the chain and to plan a restore.

use std::fmt::{self, Display};
use std::num::ParseIntError;
use std::str::FromStr;

use aws_lc_rs::digest::{Context, SHA256};
use kvorum_core::mvcc::HistoryPosition;
use kvorum_pki::recovery_key::BackupKey;
use kvorum_types::Timestamp;

use super::time::{format_timestamp, parse_timestamp};

/// Random ID of a timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TimelineId(pub(crate) u32);

impl Display for TimelineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

impl FromStr for TimelineId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        u32::from_str_radix(text, 16).map(Self)
    }
}

/// What an entry adds to its timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EntryKind {
    /// All changes of the keys from `revision` to the entry's end.
    Changes,
    /// Users, roles, CA, settings and cluster key.
    State,
    /// Empty file which states that the [`SnapshotFile`] at `revision` was read back and matched the store.
    Snapshot,
    /// List of the files that were written with earlier recovery keys, and the keys that read them.
    Handover,
}

impl EntryKind {
    const ALL: [Self; 4] = [Self::Changes, Self::State, Self::Snapshot, Self::Handover];

    const fn name(self) -> &'static str {
        match self {
            Self::Changes => "changes",
            Self::State => "state",
            Self::Snapshot => "snapshot",
            Self::Handover => "handover",
        }
    }
}

/// File in the chain of a timeline: `ORDER-TIMELINE-KIND-REVISION-END-TIME-HISTORY-PARENT-DIGEST-TAG`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// Orders all entries of a site even if clocks are wrong: the writer's time in Unix milliseconds, but greater than
    /// that of every entry it has seen.
    pub(crate) order: i64,
    pub(crate) timeline: TimelineId,
    pub(crate) kind: EntryKind,
    /// See [`EntryKind`]; otherwise the revision of `end`.
    pub(crate) revision: i64,
    /// Time at which the cluster had the entry's content.
    pub(crate) time: Timestamp,
    /// Position up to which the timeline has all changes, including this entry.
    pub(crate) end: HistoryPosition,
    /// [`link`](Self::link) of the preceding entry; 0 for the first.
    pub(crate) parent: u64,
    /// Digest of the encrypted content.
    pub(crate) digest: u128,
    /// Authenticates the other fields.
    pub(crate) tag: u128,
}

fn truncate(hash: &[u8]) -> u128 {
    u128::from_be_bytes(*hash.first_chunk().expect("SHA-256 has 32 bytes"))
}

/// Computes the digest of a file: SHA-256, truncated to 128 bits. Replacing a file takes a second preimage.
#[derive(Clone)]
pub(crate) struct Digest(Context);

impl Default for Digest {
    fn default() -> Self {
        Self::new()
    }
}

impl Digest {
    pub(crate) fn new() -> Self {
        Self(Context::new(&SHA256))
    }

    pub(crate) fn of(content: &[u8]) -> u128 {
        truncate(aws_lc_rs::digest::digest(&SHA256, content).as_ref())
    }

    pub(crate) fn of_parts(parts: &[impl AsRef<[u8]>]) -> u128 {
        let mut digest = Self::new();
        parts.iter().for_each(|part| digest.update(part.as_ref()));
        digest.finish()
    }

    pub(crate) fn update(&mut self, part: &[u8]) {
        self.0.update(part);
    }

    pub(crate) fn finish(self) -> u128 {
        truncate(self.0.finish().as_ref())
    }
}

impl Entry {
    /// Returns the entry with the tag for the folder `site`. Sites may share a key, but not their files.
    pub(crate) fn signed(self, key: &BackupKey, site: &str) -> Self {
        let message = format!("{site}/{}", Self { tag: 0, ..self });
        Self {
            tag: truncate(key.tag(message.as_bytes()).as_ref()),
            ..self
        }
    }

    /// Returns the value by which the next entry refers to this one.
    pub(crate) const fn link(&self) -> u64 {
        (self.tag >> 64) as u64
    }

    /// Returns the start of the names of the entries with this order. Names sort by it.
    pub(crate) fn name_prefix(order: i64) -> String {
        format!("{order:013}")
    }

    /// Returns the entry as a child of `parent`, without the random bits that only reading the file needs.
    pub(crate) fn as_summary_entry(&self, parent: u64) -> Self {
        Self {
            parent,
            digest: 0,
            tag: u128::from(self.link()) << 64,
            ..*self
        }
    }

    /// Returns the digest by which a handover lists this entry.
    pub(crate) fn name_digest(&self) -> u128 {
        Digest::of(self.to_string().as_bytes())
    }

    /// Returns the file whose digest this entry has.
    #[must_use]
    pub const fn content(&self) -> BackupFile {
        match self.kind {
            EntryKind::Snapshot => BackupFile::Snapshot(self.snapshot_file()),
            _ => BackupFile::Entry(*self),
        }
    }

    pub(crate) const fn snapshot_file(&self) -> SnapshotFile {
        SnapshotFile {
            revision: self.revision,
            time: self.time,
        }
    }
}

impl Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            order,
            timeline,
            kind,
            revision,
            end,
            parent,
            digest,
            tag,
            ..
        } = self;
        let time = format_timestamp(self.time);
        let extension = if *kind == EntryKind::Snapshot {
            "verified"
        } else {
            "age"
        };
        write!(
            f,
            "{order:013}-{timeline}-{}-{revision}-{}-{time}-{:016x}-{parent:016x}-{digest:032x}-{tag:032x}.{extension}",
            kind.name(),
            end.revision,
            end.digest,
        )
    }
}

/// Compressed and encrypted snapshot in etcd's format: `snapshot-REVISION-TIME.db.gz.age`. It counts only once an entry has its digest, so
/// the chain continues during a long upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotFile {
    pub(crate) revision: i64,
    /// Time at which the store had this revision.
    pub(crate) time: Timestamp,
}

impl SnapshotFile {
    /// Returns the name of the index of the change logs that follow it. No listing has that file, and no restore needs it.
    pub(crate) fn index_name(&self) -> String {
        format!(
            "index-{}-{}.age",
            self.revision,
            format_timestamp(self.time)
        )
    }
}

/// A file in the folder of a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BackupFile {
    Entry(Entry),
    Snapshot(SnapshotFile),
}

impl BackupFile {
    /// Returns the time at which the cluster had the file's content.
    pub(crate) const fn time(&self) -> Timestamp {
        match self {
            Self::Entry(entry) => entry.time,
            Self::Snapshot(file) => file.time,
        }
    }

    /// Parses a file name, without authenticating it. Returns `None` if it is not the name of a backup file.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let (stem, _) = name
            .strip_suffix(".db.gz.age")
            .map_or(name.rsplit_once('.'), |stem| Some((stem, "")))?;
        let file = match stem.split('-').collect::<Vec<_>>()[..] {
            ["snapshot", revision, time] => Self::Snapshot(SnapshotFile {
                revision: revision.parse().ok()?,
                time: parse_timestamp(time)?,
            }),
            [
                order,
                timeline,
                kind,
                revision,
                end,
                time,
                history,
                parent,
                digest,
                tag,
            ] => Self::Entry(Entry {
                order: order.parse().ok()?,
                timeline: timeline.parse().ok()?,
                kind: EntryKind::ALL
                    .into_iter()
                    .find(|known| known.name() == kind)?,
                revision: revision.parse().ok()?,
                time: parse_timestamp(time)?,
                end: HistoryPosition {
                    revision: end.parse().ok()?,
                    digest: u64::from_str_radix(history, 16).ok()?,
                },
                parent: u64::from_str_radix(parent, 16).ok()?,
                digest: u128::from_str_radix(digest, 16).ok()?,
                tag: u128::from_str_radix(tag, 16).ok()?,
            }),
            _ => return None,
        };

        // Accept only the canonical spelling of numbers and extensions.
        (file.to_string() == name).then_some(file)
    }
}

impl Display for BackupFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Entry(entry) => entry.fmt(f),
            Self::Snapshot(file) => {
                write!(
                    f,
                    "snapshot-{}-{}.db.gz.age",
                    file.revision,
                    format_timestamp(file.time)
                )
            }
        }
    }
}
