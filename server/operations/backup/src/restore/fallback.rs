//! The files from which a restore starts. If one is corrupt, it takes others that give the same revision and the same users.

use kvorum_member::StateRows;

use super::error::{RestoreError, explain};
use super::live_leases::state_after;
use crate::backup_target::TargetError;
use crate::catalog::{Catalog, RestorePlan};
use crate::format::{Entry, EntryKind};
use crate::site::Site;

/// A plan, with the states that it needs.
#[derive(Clone, Debug)]
pub(super) struct Selection {
    pub(super) plan: RestorePlan,
    /// Rows of the last state at or before the restore point, unless the snapshot has it.
    pub(super) state: Option<StateRows>,
    /// The first state after the restore point, with its rows. It tells which leases had ended by then.
    pub(super) next_state: Option<(Entry, StateRows)>,
    /// Later snapshots that could not be read.
    pub(super) skipped: Vec<Entry>,
}

impl Selection {
    /// Reads the states of a plan that reaches `revision`.
    pub(super) async fn read(
        site: &Site,
        mut plan: RestorePlan,
        revision: i64,
        warnings: &mut Vec<String>,
    ) -> Result<Self, RestoreError> {
        let next = state_after(&site.catalog, &plan, revision);

        let mut state = None;
        if let Some(entry) = plan.state {
            match site.rows(entry).await {
                Ok(rows) => state = Some(rows),
                Err(error @ TargetError::Altered(_))
                    if repeats_snapshot(&site.catalog, plan.snapshot, entry) =>
                {
                    warnings.push(format!(
                        "{error}; using the users of the snapshot instead. Leases without keys may be missing, and so may \
                         changes of users and roles in the last seconds of its upload"
                    ));
                    plan.state = None;
                }
                Err(error) => return Err(explain(site, entry, error)),
            }
        }

        let mut next_state = None;
        if let Some(entry) = next {
            match site.rows(entry).await {
                Ok(rows) => next_state = Some((entry, rows)),
                Err(error) if entry.revision == revision => {
                    return Err(explain(site, entry, error));
                }
                // After further changes, it can only confirm leases.
                Err(error) => warnings.push(format!("leases without keys may be missing: {error}")),
            }
        }

        Ok(Self {
            plan,
            state,
            next_state,
            skipped: Vec::new(),
        })
    }

    /// Returns the selection that starts from the previous snapshot, after this one has failed with `error`.
    ///
    /// # Errors
    /// Returns that error if there is no such snapshot, or if it would fail too.
    pub(super) async fn fall_back(
        &self,
        site: &Site,
        revision: i64,
        error: TargetError,
        warnings: &mut Vec<String>,
    ) -> Result<Self, RestoreError> {
        let failed = self.plan.snapshot;
        let earlier = site.catalog.plan_before(&self.plan);
        let Some(plan) = earlier.filter(|_| site.folder.is_fault_of_file(&error)) else {
            return Err(self.explain(site, failed, error));
        };

        warnings.push(describe_fallback(&error.to_string(), &plan));
        let mut selection = Self::read(site, plan, revision, warnings).await?;
        selection.skipped = [self.skipped.as_slice(), &[failed]].concat();
        Ok(selection)
    }

    /// Like [`explain`], but its advice does not rely on the skipped snapshots.
    pub(super) fn explain(&self, site: &Site, entry: Entry, error: TargetError) -> RestoreError {
        let mut site = site.clone();
        for snapshot in &self.skipped {
            site.catalog.remove(snapshot.content());
        }
        explain(&site, entry, error)
    }
}

/// Returns `true` if `state` was saved with `snapshot`, and no other one during the upload. The snapshot has the users
/// from the start of its upload, and another state may have changed them.
fn repeats_snapshot(catalog: &Catalog, snapshot: Entry, state: Entry) -> bool {
    let is_during_upload = |other: &Entry| other.time >= snapshot.time && other.order < state.order;
    let mut states = catalog
        .entries()
        .filter(|other| other.kind == EntryKind::State);
    snapshot.parent == state.link() && !states.any(is_during_upload)
}

/// Returns the warning for a restore that uses `plan` because of a `problem` with a later snapshot.
pub(super) fn describe_fallback(problem: &str, plan: &RestorePlan) -> String {
    format!(
        "{problem}; using the earlier snapshot of {} and the changes since, which give the same revision",
        plan.snapshot.time
    )
}

#[cfg(test)]
mod tests {
    use kvorum_core::mvcc::HistoryPosition;
    use kvorum_types::Timestamp;

    use super::*;
    use crate::format::TimelineId;

    fn state(unix_ms: i64) -> Entry {
        Entry {
            order: unix_ms,
            timeline: TimelineId(1),
            kind: EntryKind::State,
            revision: 1,
            time: Timestamp::from_unix_ms(unix_ms),
            end: HistoryPosition::default(),
            parent: 0,
            digest: 0,
            tag: u128::from(unix_ms.unsigned_abs()) << 64,
        }
    }

    #[test]
    fn snapshot_replaces_its_state_unless_another_was_saved_during_the_upload() {
        let (before, during, own) = (state(10), state(30), state(40));
        let snapshot = Entry {
            kind: EntryKind::Snapshot,
            time: Timestamp::from_unix_ms(20),
            parent: own.link(),
            ..state(41)
        };

        let mut catalog = Catalog::default();
        for entry in [before, own, snapshot, state(50)] {
            catalog.add(entry);
        }
        assert!(repeats_snapshot(&catalog, snapshot, own));

        catalog.add(during);
        assert!(!repeats_snapshot(&catalog, snapshot, own));
        assert!(!repeats_snapshot(&catalog, snapshot, during));
    }
}
