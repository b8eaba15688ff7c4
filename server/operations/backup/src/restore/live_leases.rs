//! Finds the leases that existed at the restore point.
//!
//! The end of a lease deletes its keys, so a lease with a key at that point exists. One without keys is restored only
//! if the backups show that it had not ended. Losing it is the safe error: its client sees an ordinary expiry, whereas
//! a revived lease tells a client that it has never lost its session.

use kvorum_member::StateRows;

use crate::catalog::{Catalog, RestorePlan, RestorePoint};
use crate::format::{Entry, EntryKind, LeaseTable, LeaseUpdate};

/// Follows the leases through the files of a restore.
pub(super) struct LiveLeases<'a> {
    plan: &'a RestorePlan,
    /// Revision that the restore reaches.
    revision: i64,
    /// Leases that are known to exist after the files so far.
    table: LeaseTable,
    /// Revision at which those files end.
    table_revision: i64,
    /// The leases that remain according to the change log that passes the restore point.
    after_next_changes: Option<LeaseTable>,
}

/// Returns the first state after a restore time, if no key has changed in between. It records the leases that ended
/// shortly before that time.
pub(super) fn state_after(catalog: &Catalog, plan: &RestorePlan, revision: i64) -> Option<Entry> {
    let RestorePoint::Time(time) = plan.point else {
        return None;
    };

    let timeline = catalog.timelines().into_iter().find(|timeline| {
        timeline.id == plan.timeline && timeline.snapshots.contains(&plan.snapshot)
    })?;
    let mut states = timeline.of_kind(EntryKind::State);
    states
        .find(|state| Some(*state) > plan.state && state.revision == revision && state.time > time)
}

impl<'a> LiveLeases<'a> {
    /// `state` has the rows of the plan's state.
    pub(super) fn new(plan: &'a RestorePlan, revision: i64, state: Option<&StateRows>) -> Self {
        let update = state.and_then(LeaseUpdate::from_rows);
        Self {
            plan,
            revision,
            table: updated(LeaseTable::new(), update.as_ref()),
            table_revision: plan.state.map_or(0, |state| state.revision),
            after_next_changes: None,
        }
    }

    /// Adds the next change log of the plan.
    pub(super) fn add_changes(&mut self, file: Entry, update: Option<&LeaseUpdate>) {
        if file.end.revision <= self.table_revision {
            return;
        }
        if file.revision != self.table_revision + 1 {
            self.table.clear();
        }

        self.table_revision = file.end.revision;
        if file.end.revision <= self.revision {
            self.table = updated(std::mem::take(&mut self.table), update);
        } else {
            self.after_next_changes = Some(self.without_ended(update));
        }
    }

    /// Returns the leases without those that the first file after the restore point lacks, if they may have ended before that point.
    fn without_ended(&self, update: Option<&LeaseUpdate>) -> LeaseTable {
        let is_later = match (self.plan.point, update) {
            (RestorePoint::Time(time), Some(update)) => update.since_unix_ms >= time.unix_ms(),
            _ => false,
        };
        let mut table = self.table.clone();
        if !is_later {
            let later = updated(table.clone(), update);
            table.retain(|id, _| later.contains_key(id));
        }
        table
    }

    /// Returns the leases that are known to exist, or `None` if those of the snapshot are right. `next_state` has the
    /// rows of [`state_after`].
    pub(super) fn finish(self, next_state: Option<&StateRows>) -> Option<LeaseTable> {
        // That state precedes the next change log, so a lease that only the log lacks has ended after the point.
        let table = match next_state {
            Some(rows) => self.without_ended(LeaseUpdate::from_rows(rows).as_ref()),
            None => self.after_next_changes.unwrap_or(self.table),
        };

        let is_snapshot = self.plan.point == RestorePoint::Revision(self.plan.snapshot.revision);
        (!is_snapshot || self.plan.state.is_some()).then_some(table)
    }
}

/// Nothing is known after a file without an update.
fn updated(table: LeaseTable, update: Option<&LeaseUpdate>) -> LeaseTable {
    update.map_or_else(LeaseTable::new, |update| update.apply(table))
}
