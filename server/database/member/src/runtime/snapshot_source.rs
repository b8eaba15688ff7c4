//! Reads a snapshot for a peer, unless that would fill this member's own disk.
//!
//! While a snapshot is read, the state file cannot reuse the pages that writes replace. On a slow link it therefore grows,
//! whatever the quota. An aborted transfer releases those pages, and the next one can use them.

use std::error::Error;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use kvorum_peer::SnapshotChunks;
use kvorum_storage::SnapshotReader;

use crate::runtime::free_space::stored_bytes;
use crate::state::MemberState;

/// Growth of the state file from which a transfer counts as the cause of a full disk, in bytes.
const GROWTH_BYTES_MIN: u64 = 8 << 20;

pub(crate) struct SnapshotSource {
    reader: SnapshotReader,
    /// The transport, which owns the source, is part of this state.
    shared: Weak<MemberState>,
    /// Disk usage of the state file at the start of the transfer.
    initial_bytes: u64,
}

impl SnapshotSource {
    pub(crate) fn new(shared: &Arc<MemberState>, reader: SnapshotReader) -> Self {
        Self {
            reader,
            shared: Arc::downgrade(shared),
            initial_bytes: stored_bytes(shared),
        }
    }
}

impl SnapshotChunks for SnapshotSource {
    fn next_chunk(&mut self) -> Result<Option<Bytes>, Box<dyn Error + Send + Sync>> {
        if let Some(shared) = self.shared.upgrade()
            && shared.disk.is_full()
            && stored_bytes(&shared) > self.initial_bytes + GROWTH_BYTES_MIN
        {
            return Err("the disk of the leader has filled up during the transfer".into());
        }

        Ok(self.reader.next_chunk()?)
    }

    fn resume(&mut self, number: u64) -> bool {
        self.reader.resume(number)
    }
}
