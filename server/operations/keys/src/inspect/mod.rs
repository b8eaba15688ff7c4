//! Reports about one member's store, for the console and the health checks. No client request depends on them.
//!
//! They own no state, and read through `records`, so they work on an excerpt of the backups too.
//! Each file adds methods to [`Inspector`].

pub mod changes;
mod compaction_plans;
pub mod deleted_keys;
pub mod key_history;
pub mod key_search;
mod latest_changes;
mod lease_report;
mod lock_report;
pub mod prefix_listing;
mod prefix_usage;
pub(crate) mod record_cursor;
pub(crate) mod records;
mod revision_times;
pub mod stamps;

use std::sync::Arc;

use kvorum_core::auth::{RequiredPermission, required_permissions};
use kvorum_core::mvcc::interval_set::IntervalSet;
use kvorum_member::{Error, MemberHandle, request_memory};

use records::{HeldExcerpt, Records};
pub use revision_times::RevisionAtTime;

/// Builds the reports of a member. Cheap to create and clone.
#[derive(Clone, Debug)]
pub struct Inspector {
    handle: MemberHandle,
    /// The keys that listings, searches and changes have.
    scope: IntervalSet,
    /// Read instead of the member's store.
    excerpt: Option<Arc<HeldExcerpt>>,
}

impl Inspector {
    #[must_use]
    pub fn new(member: &MemberHandle) -> Self {
        Self {
            handle: member.clone(),
            scope: IntervalSet::all(),
            excerpt: None,
        }
    }

    /// Leaves the keys outside `scope` out of listings, searches and changes, and requires no permission for them.
    pub(crate) fn within(self, scope: IntervalSet) -> Self {
        Self { scope, ..self }
    }

    /// Reads an excerpt of the backups, if there is one.
    pub(crate) fn reading(self, excerpt: Option<Arc<HeldExcerpt>>) -> Self {
        Self { excerpt, ..self }
    }

    /// Returns the permissions that are required to report on the keys in `[from, end)`.
    pub(crate) fn required<'a>(
        &'a self,
        from: &'a [u8],
        end: Option<&'a [u8]>,
    ) -> Vec<RequiredPermission<'a>> {
        let parts = self.scope.parts(from, end);
        parts
            .flat_map(|(from, end)| required_permissions::prefix_listing(from, end))
            .collect()
    }

    /// Builds a report on the blocking pool, with the memory of the current request.
    ///
    /// # Errors
    /// Returns the report's error, or one if the request gets no memory.
    pub async fn run<T: Send + 'static>(
        self,
        report: impl FnOnce(&Self) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        self.store().reserve_memory().await?;
        request_memory::spawn_blocking(move || report(&self)).await?
    }

    fn store(&self) -> Records<'_> {
        Records::new(self.handle.store(), self.excerpt.as_deref())
    }

    /// Returns the latest revision, and the oldest one that can be read.
    fn history_bounds(&self) -> (i64, i64) {
        self.store()
            .look_up(|index| (index.current(), index.compacted().max(1)))
    }
}
