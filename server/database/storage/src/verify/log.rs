//! Verification of the log: all frames of all segments, their order, and the range that the state store requires.

use std::fmt;

use kvorum_core::raft_log::{Entry, EntryKind, HardState};
use kvorum_proto::kvorumpb::EntryBatch;
use prost::Message as _;

use crate::disk::Disk;
use crate::error::StorageError;
use crate::raft_log::{LogReplay, RaftLogOptions, SegmentListing, SegmentReader, TornTail};

/// Summary of a Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogSummary {
    /// Number of segments, empty ones included.
    pub segments: usize,
    /// Index of the first and of the last entry. For an empty log, the last is one below the first.
    pub entries: (u64, u64),
    /// Term of the last entry.
    pub term: u64,
    pub hard_state: HardState,
    /// Invalid last frame, as an interrupted write leaves it. The next start discards it.
    pub torn: Option<TornTail>,
}

impl fmt::Display for LogSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (first, last) = self.entries;
        write!(f, "log: {} segments, ", self.segments)?;
        if last < first {
            write!(f, "no entries after {last}")?;
        } else {
            write!(f, "entries {first} to {last} (term {})", self.term)?;
        }

        let HardState { term, vote, commit } = self.hard_state;
        write!(
            f,
            ", hard state (term {term}, vote {vote:x}, commit {commit})"
        )?;
        if let Some(torn) = &self.torn {
            let file = torn.file.display();
            write!(f, ", torn write at byte {} of {file}", torn.offset)?;
        }

        Ok(())
    }
}

/// Range of the log that the state store requires.
#[derive(Clone, Copy, Debug)]
pub(super) struct ExpectedLogRange {
    pub(super) applied: u64,
    pub(super) base: Option<(u64, u64)>,
}

/// Reads the whole log and adds all defects to `findings`. After the first defect, each segment is verified
/// separately.
pub(super) fn read(
    disk: &dyn Disk,
    expected: Option<ExpectedLogRange>,
    findings: &mut Vec<StorageError>,
) -> Option<LogSummary> {
    let listing = match SegmentListing::read(disk) {
        Ok(listing) => listing,
        Err(error) => {
            findings.push(error);
            return None;
        }
    };

    let options = RaftLogOptions {
        applied: expected.map(|p| p.applied),
        base: expected.and_then(|p| p.base),
        ..RaftLogOptions::default()
    };
    let mut replay = LogReplay::default();
    if let Err(error) = replay.open(disk, &listing.segments, &options) {
        let first = error.missing_from(replay.tail.index + 1);
        let position = position_of(&first);
        findings.push(first);
        let more = listing
            .segments
            .iter()
            .filter_map(|id| verify_segment(disk, *id));
        findings.extend(more.filter(|error| position_of(error) != position));
        return None;
    }

    let log_dir = disk.path("");
    findings.extend(
        replay
            .entries
            .iter()
            .filter_map(|entry| check_entry(entry, &log_dir)),
    );

    Some(LogSummary {
        segments: listing.segments.len(),
        entries: (replay.base.index + 1, replay.tail.index),
        term: replay.tail.term,
        hard_state: replay.hard_state,
        torn: replay.torn,
    })
}

/// Reads the entries after the index `applied`, up to the first defect, without changing a file.
#[must_use]
pub fn read_entries(disk: &dyn Disk, applied: u64) -> Vec<Entry> {
    let Ok(listing) = SegmentListing::read(disk) else {
        return Vec::new();
    };

    let options = RaftLogOptions {
        applied: Some(applied),
        ..RaftLogOptions::default()
    };
    let mut replay = LogReplay::default();
    // After an error, the replay has the entries before the defect.
    let _ = replay.open(disk, &listing.segments, &options);

    let entries = replay.entries.into_iter();
    entries.filter(|entry| entry.index > applied).collect()
}

fn position_of(error: &StorageError) -> Option<(std::path::PathBuf, Option<u64>)> {
    match error {
        StorageError::Corrupt { file, offset, .. } => Some((file.clone(), *offset)),
        _ => None,
    }
}

/// Verifies a single segment, independently of the others.
fn verify_segment(disk: &dyn Disk, id: u64) -> Option<StorageError> {
    let reader = match SegmentReader::open(disk, id) {
        Ok(reader) => reader,
        Err(error) => return Some(error),
    };
    LogReplay::default().run(vec![reader]).err()
}

/// Returns an error if an entry with valid checksums cannot be decoded.
fn check_entry(entry: &Entry, file: &std::path::Path) -> Option<StorageError> {
    if entry.kind != EntryKind::Normal {
        return None;
    }
    let error = EntryBatch::decode(entry.data.clone()).err()?;
    let reason = format!("failed to decode entry {}: {error}", entry.index);
    Some(StorageError::corrupt_file(file, reason))
}
