//! Finds the leases that existed at the restore point.
//!
//! The end of a lease deletes its keys, so a lease with a key at that point exists. One without keys is restored only
//! if the backups show that it had not ended. Losing it is the safe error: its client sees an ordinary expiry, whereas
//! a revived lease tells a client that it has never lost its session.
//!
//! The changes of a backlog say nothing about leases, nor do those during the upload of the restore's snapshot. A lease that
//! existed before and after such a time has existed throughout.

use std::collections::BTreeSet;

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
    /// If `table` may be incomplete, the IDs that it had before.
    unconfirmed: Option<BTreeSet<i64>>,
}

/// The leases at the restore point.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct KnownLeases {
    pub(super) live: LeaseTable,
    /// Leases that existed later. Those that the snapshot has too are live.
    pub(super) later: LeaseTable,
}

/// Returns the first state after the restore point, which is at `revision`.
pub(super) fn state_after(catalog: &Catalog, plan: &RestorePlan, revision: i64) -> Option<Entry> {
    let is_later = |state: &Entry| match plan.point {
        RestorePoint::Time(time) => state.revision >= revision && state.time > time,
        RestorePoint::Revision(_) | RestorePoint::Latest => state.revision > revision,
    };

    let timeline = catalog.timeline_of(plan)?;
    let mut states = timeline.of_kind(EntryKind::State);
    states.find(|state| Some(*state) > plan.state && is_later(state))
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
            unconfirmed: update.is_none().then(BTreeSet::new),
        }
    }

    /// Adds the next change log of the plan.
    pub(super) fn add_changes(&mut self, file: Entry, update: Option<&LeaseUpdate>) {
        if file.end.revision <= self.table_revision {
            return;
        }

        let is_continuous = file.revision == self.table_revision + 1;
        if !is_continuous || update.is_none() {
            let unconfirmed = self.unconfirmed.get_or_insert_default();
            unconfirmed.extend(self.table.keys());
        }
        if !is_continuous {
            self.table.clear();
        }

        self.table_revision = file.end.revision;
        if file.end.revision <= self.revision {
            self.table = updated(std::mem::take(&mut self.table), update);
            self.unconfirmed
                .take_if(|_| update.is_some_and(|update| update.is_complete));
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

    /// Returns `None` if the leases of the snapshot are right. `next_state` is that of [`state_after`], with its rows.
    pub(super) fn finish(self, next_state: Option<&(Entry, StateRows)>) -> Option<KnownLeases> {
        let next_update = next_state.and_then(|(_, rows)| LeaseUpdate::from_rows(rows));

        // If that state precedes the next change log, a lease that only the log lacks has ended after the point.
        let mut live = if next_state.is_some_and(|(state, _)| state.revision == self.revision) {
            self.without_ended(next_update.as_ref())
        } else {
            self.after_next_changes.unwrap_or(self.table)
        };

        let mut later = LeaseTable::new();
        if let Some(unconfirmed) = &self.unconfirmed {
            later = updated(later, next_update.as_ref());
            let lasting = later.iter().filter(|(id, _)| unconfirmed.contains(id));
            live.extend(lasting.map(|(id, terms)| (*id, terms.clone())));
        }

        let is_snapshot = self.plan.point == RestorePoint::Revision(self.plan.snapshot.revision);
        (!is_snapshot || self.plan.state.is_some()).then_some(KnownLeases { live, later })
    }
}

/// Nothing is known after a file without an update.
fn updated(table: LeaseTable, update: Option<&LeaseUpdate>) -> LeaseTable {
    update.map_or_else(LeaseTable::new, |update| update.apply(table))
}
