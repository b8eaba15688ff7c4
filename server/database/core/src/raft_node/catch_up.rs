//! Replication to peers that are far behind: what the log must keep for them, and reading it back from disk.

use kvorum_proto::kvorumpb::RaftMessage;
use raft::eraftpb::MessageType;
use raft::{ProgressState, StateRole};

use super::{INFLIGHT_MESSAGES_MAX, MESSAGE_BYTES_MAX, RaftNode, convert};
use crate::raft_log::{Entry, LogRead, LogRetention};
use crate::types::{Index, MemberId};

/// Messages in flight to a peer with a large backlog. They have the maximum size, and more would overflow the send
/// queue, after which Raft sends everything in flight again.
const INFLIGHT_FULL_MESSAGES_MAX: usize = 16;

/// Size of the entries kept in memory while no peer is known to need them, in bytes. They save a new leader from reading
/// its log for peers that are slightly behind.
const IDLE_TAIL_BYTES: usize = 256 << 10;

impl RaftNode {
    /// Evicts entries up to `index` from memory, except for a tail of about `tail_bytes` while a peer needs it.
    pub fn trim(&mut self, index: Index, tail_bytes: usize) {
        let is_tail_needed = self.log_retention(|_| true).all < index.0;
        let tail_bytes = if is_tail_needed {
            tail_bytes
        } else {
            tail_bytes.min(IDLE_TAIL_BYTES)
        };

        let is_cache_needed = !self.peers_behind_memory().is_empty();
        let log = self.raw.mut_store();
        log.trim(index.0, tail_bytes);
        if !is_cache_needed {
            log.evicted.cached = Vec::new();
        }
    }

    /// Returns the peers whose next entry is only on disk.
    fn peers_behind_memory(&self) -> Vec<u64> {
        let raft = &self.raw.raft;
        let evicted = &self.raw.store().evicted;
        let on_disk = evicted.first()..=evicted.last();
        let peers = raft
            .prs()
            .iter()
            .filter(|_| raft.state == StateRole::Leader);
        let behind =
            peers.filter(|(id, progress)| **id != raft.id && on_disk.contains(&progress.next_idx));
        let mut ids: Vec<u64> = behind.map(|(id, _)| *id).collect();
        ids.sort_unstable();
        ids
    }

    /// Returns how much of the log this leader's peers still need. A peer that requires a snapshot anyway holds back
    /// nothing until the transfer has started.
    #[must_use]
    pub fn log_retention(&self, is_connected: impl Fn(MemberId) -> bool) -> LogRetention {
        let raft = &self.raw.raft;
        let mut retention = LogRetention::default();
        if raft.state != StateRole::Leader {
            return retention;
        }

        for (id, progress) in raft.prs().iter().filter(|(id, _)| **id != raft.id) {
            let (releasable, is_active) = match progress.state {
                ProgressState::Snapshot => (progress.pending_snapshot, true),
                _ if progress.next_idx < raft.raft_log.first_index() => continue,
                _ => (progress.matched, is_connected(MemberId(*id))),
            };
            retention.all = retention.all.min(releasable);
            if is_active {
                retention.connected = retention.connected.min(releasable);
            }
        }

        retention
    }

    /// Records that the log on disk no longer has the entries up to `index`.
    pub fn on_log_released(&mut self, index: Index) {
        self.raw.mut_store().evicted.release(index.0);
    }

    /// Returns entries to read from disk, unless a read is in progress. Report the result with `on_log_read`.
    pub fn take_log_read(&mut self) -> Option<LogRead> {
        let read = self
            .raw
            .store()
            .evicted
            .take_request()
            .filter(|_| !self.is_reading)?;
        self.is_reading = true;
        Some(read)
    }

    /// Sends entries read from disk to the peers that are waiting for them. If the read returned none, these peers get
    /// a snapshot instead.
    pub fn on_log_read(&mut self, read: LogRead, entries: Vec<Entry>) {
        self.is_reading = false;
        let peers = self.peers_behind_memory();
        let evicted = &mut self.raw.mut_store().evicted;

        // A snapshot may have replaced the log during the read.
        if evicted.term(read.last) != Some(read.term) {
            return;
        }

        if entries.is_empty() {
            evicted.release(read.last);
        }

        evicted.cached = entries.into_iter().map(convert::raft_entry).collect();

        let raft = &mut self.raw.raft;
        let next_index =
            |raft: &raft::Raft<_>, peer| raft.prs().get(peer).map(|progress| progress.next_idx);
        for peer in peers {
            // Each call sends one message. Repeat until the peer's next index stops advancing.
            let mut before = None;
            while std::mem::replace(&mut before, next_index(raft, peer)) != before {
                raft.send_append(peer);
            }
        }
    }

    /// Adjusts the limit of in-flight messages to the backlog that this acknowledgment reveals.
    pub(super) fn limit_inflight(&mut self, message: &RaftMessage) {
        if message.kind != MessageType::MsgAppendResponse as i32 {
            return;
        }

        let backlog_bytes = self.raw.store().bytes_after(message.index);
        let limit = if backlog_bytes > INFLIGHT_FULL_MESSAGES_MAX * MESSAGE_BYTES_MAX {
            INFLIGHT_FULL_MESSAGES_MAX
        } else {
            INFLIGHT_MESSAGES_MAX
        };
        self.raw.raft.adjust_max_inflight_msgs(message.from, limit);
    }
}
