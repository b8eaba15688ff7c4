//! How much can be written before a write compacts the history, or is rejected for lack of space.

use kvorum_core::alarm;
use kvorum_core::mvcc::{MvccStore, Usage};
use kvorum_proto::etcdserverpb as pb;

use crate::handle::MemberHandle;

/// What is left of the quota, and of the memory for the key index. It reserves nothing.
#[derive(Clone, Copy, Debug)]
pub struct WriteRoom {
    quota_bytes: u64,
    index_bytes: usize,
}

impl WriteRoom {
    /// Returns the rest of the quota, in bytes.
    #[must_use]
    pub const fn quota_bytes(&self) -> u64 {
        self.quota_bytes
    }

    /// Deducts a put, at the cost that the quota check assumes. Returns `false` if it does not fit.
    pub fn take(&mut self, key: &[u8], value_bytes: usize) -> bool {
        let overhead = alarm::put_cost(&pb::PutRequest::default()).unsigned_abs();
        let cost = overhead + (key.len() + value_bytes) as u64;

        self.quota_bytes = self.quota_bytes.saturating_sub(cost);
        self.index_bytes = self.index_bytes.saturating_sub(MvccStore::index_cost(key));
        self.quota_bytes > 0 && self.index_bytes > 0
    }
}

impl MemberHandle {
    /// Returns the space that is left for puts, which is none while the `NOSPACE` alarm is raised. Unless
    /// `keep_history` is set, it includes the space that a compaction would free.
    #[must_use]
    pub fn write_room(&self, keep_history: bool) -> WriteRoom {
        let quota_bytes = if self.space_status().has_alarm {
            0
        } else {
            self.shared.settings.quota_bytes()
        };
        let index_bytes_max = self.shared.memory.index_bytes_max();

        let counts_history = keep_history || !self.shared.history_gives_way();
        let store = self.shared.store.read();
        let freed = if counts_history {
            Usage::default()
        } else {
            store.history_usage()
        };

        let used_bytes = store
            .size()
            .total()
            .unsigned_abs()
            .saturating_sub(freed.data_bytes);
        let freed_index_bytes = usize::try_from(freed.index_bytes).unwrap_or(usize::MAX);
        let used_index_bytes = store.index_bytes().saturating_sub(freed_index_bytes);
        WriteRoom {
            quota_bytes: quota_bytes.unsigned_abs().saturating_sub(used_bytes),
            index_bytes: index_bytes_max.saturating_sub(used_index_bytes),
        }
    }
}
