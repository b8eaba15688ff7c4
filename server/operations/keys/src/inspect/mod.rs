//! Reports about one member's store, for the console and the health checks. No client request depends on them.
//!
//! They own no state, and read through [`StoreReader`]. Each file adds methods to [`Inspector`].

pub mod changes;
mod compaction_plans;
pub mod key_search;
mod lease_report;
mod lock_report;
pub mod prefix_listing;
mod prefix_usage;
mod revision_times;
pub mod stamps;

use kvorum_member::{MemberHandle, StoreReader};

pub use revision_times::RevisionAtTime;

/// Builds the reports of a member. Cheap to create and clone.
#[derive(Clone, Debug)]
pub struct Inspector {
    handle: MemberHandle,
}

impl Inspector {
    #[must_use]
    pub fn new(member: &MemberHandle) -> Self {
        Self {
            handle: member.clone(),
        }
    }

    fn store(&self) -> StoreReader<'_> {
        self.handle.store()
    }

    /// Returns the latest revision, and the oldest one that can be read.
    fn history_bounds(&self) -> (i64, i64) {
        let index = self.store().index();
        (index.current(), index.compacted().max(1))
    }
}
