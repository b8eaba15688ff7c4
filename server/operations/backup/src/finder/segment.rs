//! The files from one snapshot to the next, and the stored form of their index.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use bytes::{Buf as _, BufMut as _, Bytes};
use kvorum_core::mvcc::HistoryPosition;
use kvorum_core::mvcc::time_search::{TimeSearch, UnknownState};
use kvorum_pki::recovery_key::BackupKey;
use kvorum_types::Timestamp;
use prost::Message;

use super::FindError;
use super::index::{ChangeIndex, StoredIndex};
use crate::catalog::Timeline;
use crate::format::{Entry, EntryKind, TimelineId};
use crate::site::Site;

/// Number of change logs from which a segment gets an index. Fewer are read about as fast as that.
const INDEXED_FILES_MIN: usize = 64;
/// Size of an encoded entry, in bytes.
const ENTRY_BYTES: usize = 84;

/// Content of an index file.
#[derive(Message)]
struct StoredSegment {
    /// The entry of the snapshot, and those of the change logs.
    #[prost(bytes = "bytes", tag = "1")]
    entries: Bytes,
    /// Link of the entry of the next snapshot.
    #[prost(fixed64, tag = "2")]
    end_link: u64,
    #[prost(message, required, tag = "3")]
    index: StoredIndex,
}

#[derive(Debug)]
pub(super) struct Segment {
    pub(super) snapshot: Entry,
    /// The change logs with revisions after the snapshot's, oldest first.
    pub(super) changes: Vec<Entry>,
    /// Link of its last entry: that of the next snapshot, or the head of the timeline.
    end_link: u64,
    pub(super) index: Option<ChangeIndex>,
}

/// Returns the entries of a timeline that span the segment of the snapshot at `position`. Some may be summary entries.
fn span(timeline: &Timeline, position: usize) -> &[Entry] {
    let first = timeline.first_needed(timeline.snapshots[position]);
    let next = timeline.snapshots.get(position + 1);
    let entries = &timeline.entries[first..];
    let last = entries.iter().position(|entry| Some(entry) == next);
    &entries[..last.map_or(entries.len(), |last| last + 1)]
}

fn end_of(span: &[Entry]) -> Entry {
    *span.last().expect("has the snapshot")
}

impl Segment {
    /// Takes the segment of the snapshot with this link from an unbroken chain.
    fn from_chain(chain: &[Entry], snapshot_link: u64) -> Option<Self> {
        let snapshot = *chain.iter().find(|entry| entry.link() == snapshot_link)?;
        let is_needed = |entry: &&Entry| {
            entry.kind == EntryKind::Changes && entry.end.revision > snapshot.revision
        };
        Some(Self {
            snapshot,
            changes: chain.iter().filter(is_needed).copied().collect(),
            end_link: chain.last()?.link(),
            index: None,
        })
    }

    /// Returns `true` if this is the segment of the snapshot at `position`.
    pub(super) fn is_at(&self, timeline: &Timeline, position: usize) -> bool {
        self.snapshot.link() == timeline.snapshots[position].link()
            && self.end_link == end_of(span(timeline, position)).link()
    }

    /// Returns the segment if the catalog has all its entries.
    pub(super) fn in_catalog(site: &Site, timeline: &Timeline, position: usize) -> Option<Self> {
        let span = span(timeline, position);
        if span.iter().any(|entry| site.catalog.is_summary(entry)) {
            return None;
        }
        Self::from_chain(span, timeline.snapshots[position].link())
    }

    /// Reads the segment from its index. That only saves work, so one that is missing or invalid is no error.
    pub(super) async fn from_index(
        site: &Site,
        key: &BackupKey,
        timeline: &Timeline,
        position: usize,
    ) -> Option<Self> {
        let content = site.index(key, timeline.snapshots[position]).await?;
        let stored = StoredSegment::decode(content).ok()?;

        let mut entries = stored.entries.as_chunks().0.iter();
        let segment = Self {
            snapshot: decode_entry(entries.next()?, EntryKind::Snapshot),
            changes: entries
                .map(|entry| decode_entry(entry, EntryKind::Changes))
                .collect(),
            end_link: stored.end_link,
            index: Some(stored.index.into()),
        };
        segment.is_at(timeline, position).then_some(segment)
    }

    /// Lists the files of the segment, and follows their links from its end to its start.
    pub(super) async fn list(
        site: &mut Site,
        key: &BackupKey,
        timeline: &Timeline,
        position: usize,
    ) -> Result<Self, FindError> {
        let (span, snapshot) = (span(timeline, position), timeline.snapshots[position]);
        let (first, last) = (span[0], end_of(span));
        let listed = site
            .list_orders(key, &(first.order..last.order + 1))
            .await?;

        let by_link: HashMap<u64, Entry> = listed
            .entries()
            .map(|entry| (entry.link(), *entry))
            .collect();
        let find = |link| by_link.get(&link).copied();
        let parent = |entry: &Entry| find(entry.parent);
        let mut chain: Vec<Entry> = std::iter::successors(find(last.link()), parent).collect();
        chain.reverse();

        let is_unbroken = chain.first().map(Entry::link) == Some(first.link());
        Self::from_chain(&chain, snapshot.link())
            .filter(|_| is_unbroken)
            .ok_or(FindError::Missing(snapshot.revision, last.end.revision))
    }

    /// Returns the content of its index file, unless it is too short to need one.
    pub(super) fn encode(&self, index: &ChangeIndex) -> Option<Vec<u8>> {
        if self.changes.len() < INDEXED_FILES_MIN {
            return None;
        }

        let mut entries = Vec::with_capacity((self.changes.len() + 1) * ENTRY_BYTES);
        for entry in std::iter::once(&self.snapshot).chain(&self.changes) {
            encode_entry(entry, &mut entries);
        }
        let stored = StoredSegment {
            entries: entries.into(),
            end_link: self.end_link,
            index: index.to_stored(),
        };
        Some(stored.encode_to_vec())
    }

    /// Checks that no step of a clock concerns a time. Outside this segment, the summary has the latest time before each step.
    pub(super) fn check_time(
        &self,
        timeline: &Timeline,
        time: Timestamp,
        now: Timestamp,
    ) -> Result<(), UnknownState> {
        let orders = self.changes.first().zip(self.changes.last());
        let orders: Option<RangeInclusive<i64>> =
            orders.map(|(first, last)| first.order..=last.order);
        let is_outside = |entry: &Entry| {
            orders
                .as_ref()
                .is_none_or(|own| !own.contains(&entry.order))
        };

        let mut files: Vec<Entry> = timeline
            .of_kind(EntryKind::Changes)
            .filter(is_outside)
            .collect();
        files.extend(&self.changes);
        files.sort_unstable_by_key(|file| file.order);

        let mut search = TimeSearch::new(time.unix_ms());
        for file in files {
            search.add(file.end.revision, Some(file.time.unix_ms()));
        }
        search.finish(now.unix_ms()).map(drop)
    }
}

fn encode_entry(entry: &Entry, output: &mut Vec<u8>) {
    output.put_i64(entry.order);
    output.put_u32(entry.timeline.0);
    output.put_i64(entry.revision);
    output.put_i64(entry.time.unix_ms());
    output.put_i64(entry.end.revision);
    output.put_u64(entry.end.digest);
    output.put_u64(entry.parent);
    output.put_u128(entry.digest);
    output.put_u128(entry.tag);
}

fn decode_entry(encoded: &[u8; ENTRY_BYTES], kind: EntryKind) -> Entry {
    let mut input = &encoded[..];
    Entry {
        kind,
        order: input.get_i64(),
        timeline: TimelineId(input.get_u32()),
        revision: input.get_i64(),
        time: Timestamp::from_unix_ms(input.get_i64()),
        end: HistoryPosition {
            revision: input.get_i64(),
            digest: input.get_u64(),
        },
        parent: input.get_u64(),
        digest: input.get_u128(),
        tag: input.get_u128(),
    }
}
