//! The files from which a restore starts. If one is corrupt, it takes others that give the same revision and the same users.

use kvorum_member::StateRows;

use super::error::{RestoreError, explain};
use super::live_leases::state_after;
use crate::backup_target::TargetError;
use crate::catalog::RestorePlan;
use crate::format::Entry;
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
                // It was saved together with the snapshot, which has the users too.
                Err(error @ TargetError::Altered(_)) if entry.order < plan.snapshot.order => {
                    warnings.push(format!(
                        "{error}; using the users of the snapshot instead. Leases without keys may be missing"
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

/// Returns the warning for a restore that uses `plan` because of a `problem` with a later snapshot.
pub(super) fn describe_fallback(problem: &str, plan: &RestorePlan) -> String {
    format!(
        "{problem}; using the earlier snapshot of {} and the changes since, which give the same revision",
        plan.snapshot.time
    )
}
