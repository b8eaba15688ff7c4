//! Leader support for peers that are far behind: retains the log within a disk budget, reads it back, and warns about
//! repeated snapshots.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kvorum_core::raft_log::LogRead;
use kvorum_core::{Index, MemberId};

use crate::state::MemberState;
use crate::state::inputs::{LogRelease, ReplicaInput};

/// Maximum size of the log that is kept for peers, in bytes.
const RETAINED_BYTES_MAX: u64 = 1 << 30;
/// Size of the log that is kept for a disconnected peer even if a snapshot would be smaller, in bytes.
const ABSENT_BYTES_MIN: u64 = 256 << 20;
/// Size of one read of the log, in bytes.
const READ_BYTES: usize = 8 << 20;
/// Time after a snapshot within which another one to the same peer counts as a repetition.
const REPEAT_WINDOW: Duration = Duration::from_secs(3600);

impl LogRelease {
    /// `free_bytes` is the space left for puts. Retained log segments use at most that much.
    pub(crate) fn new(shared: &MemberState, flushed: Index, free_bytes: u64) -> Self {
        let state_bytes = shared.store.read().size().in_use().unsigned_abs();
        let connected_bytes = RETAINED_BYTES_MAX.min(free_bytes);
        let absent_bytes = state_bytes.max(ABSENT_BYTES_MIN).min(connected_bytes);

        Self {
            flushed,
            needed: shared.log.retention(),
            absent_bytes,
            connected_bytes,
        }
    }
}

/// Reads entries from the log and passes them to the replica. Blocks on the disk.
pub(crate) fn read_log(shared: &MemberState, read: LogRead) {
    let reader = shared.log.reader(read);
    let entries = reader.read(READ_BYTES).unwrap_or_else(|error| {
        tracing::warn!(%error, index = read.first, "failed to read log entries for a peer; sending a snapshot instead");
        Vec::new()
    });
    shared.send_to_replica(ReplicaInput::LogRead(read, entries));
}

/// Recent snapshots of each peer: the time of the last one, and their number.
#[derive(Debug, Default)]
pub(crate) struct SentSnapshots(BTreeMap<MemberId, (Instant, u32)>);

impl SentSnapshots {
    /// Records a snapshot, and warns if the peer has been sent another one recently.
    pub(crate) fn record(&mut self, to: MemberId) {
        self.0.retain(|_, (at, _)| at.elapsed() < REPEAT_WINDOW);
        let count = self.0.get(&to).map_or(1, |(_, count)| count + 1);
        self.0.insert(to, (Instant::now(), count));
        if count > 1 {
            tracing::warn!(
                peer = %to,
                count,
                "repeated snapshots to a peer; check its disk, its link, and the free disk space of this member"
            );
        }
    }
}
