//! How far a log has come, even if it is corrupt.

use super::recovery::{LogReplay, SegmentListing, SegmentReader};
use super::sync_marker::SyncMarker;
use crate::disk::Disk;

/// Returns the highest index that the log is known to have reached, without changing it. Returns `None` without a sync
/// marker, because the end of the log may then be missing without a trace.
pub(crate) fn last_known_index(disk: &dyn Disk) -> Option<u64> {
    let marker = SyncMarker::read(disk).ok()??;
    let lost = marker.loss.map_or(0, |loss| loss.synced_index);

    // The marker trails the log by seconds. Counting all entries as applied keeps them out of memory.
    let mut replay = LogReplay {
        applied: u64::MAX,
        ..LogReplay::default()
    };
    let segments = SegmentListing::read(disk).ok()?.segments.into_iter();
    let readers = segments.map_while(|id| SegmentReader::open(disk, id).ok());
    let _stops_at_corruption = replay.run(readers.collect());

    Some(replay.tail.index.max(marker.last_index).max(lost))
}
