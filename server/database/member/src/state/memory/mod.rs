//! Memory that clients make a member hold, beyond the data.
//!
//! [`budget`] bounds large requests and responses. [`admission`] bounds watchers and leases.

pub(crate) mod admission;
pub(crate) mod budget;
pub(crate) mod watchers;

use std::sync::Arc;

use budget::{MemoryBudget, RECEIVE_FREE_BYTES, REPLY_FREE_BYTES};
use watchers::WatcherMemory;

use crate::options::MemberOptions;

/// The budgets of a member.
#[derive(Debug)]
pub(crate) struct ClientMemory {
    replies: Arc<MemoryBudget>,
    requests: Arc<MemoryBudget>,
    watchers: Arc<WatcherMemory>,
}

impl ClientMemory {
    pub(crate) fn new(options: &MemberOptions) -> Self {
        let timeout = MemberOptions::LARGE_REQUEST_TIMEOUT;
        let request_bytes = options.large_request_bytes / 4;
        let reply_bytes = options.large_request_bytes - request_bytes;

        Self {
            replies: MemoryBudget::new(reply_bytes, REPLY_FREE_BYTES, timeout),
            requests: MemoryBudget::new(request_bytes, RECEIVE_FREE_BYTES, timeout),
            watchers: Arc::default(),
        }
    }

    /// Returns the budget for large responses.
    pub(crate) const fn replies(&self) -> &Arc<MemoryBudget> {
        &self.replies
    }

    /// Returns the budget for partly received requests. It is separate, so that slow readers cannot block writers.
    pub(crate) const fn requests(&self) -> &Arc<MemoryBudget> {
        &self.requests
    }

    pub(crate) const fn watchers(&self) -> &Arc<WatcherMemory> {
        &self.watchers
    }
}
