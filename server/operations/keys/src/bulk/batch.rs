//! Packs the steps of a bulk operation into transactions.

use kvorum_admin_api::plan::TxnSize;
use kvorum_admin_api::{ErrorCode, format};
use kvorum_member::{AdminError, request_memory};

use super::permit::BulkPermit;
use super::step::Step;
use crate::store::KeyChange;
use crate::text::quote;

/// The steps of one transaction.
#[derive(Default)]
pub(crate) struct Transaction {
    steps: Vec<Step>,
    size: TxnSize,
}

impl Transaction {
    /// Adds a step. If that does not fit, it starts the next transaction, and the full one is returned.
    pub(crate) fn push(&mut self, step: Step, limit: TxnSize) -> Option<Self> {
        let is_full = !self.steps.is_empty() && !(self.size + step.size()).fits(limit);
        let full = is_full.then(|| std::mem::take(self));

        self.size = self.size + step.size();
        self.steps.push(step);
        full
    }
}

/// Writes steps in as few transactions as possible. No key is written that was modified since it was read.
pub(crate) struct Batch<'a> {
    permit: &'a BulkPermit,
    /// True while one modified key would reject all steps.
    is_atomic: bool,
    /// Number of steps whose keys were modified.
    conflicts: u64,
}

impl<'a> Batch<'a> {
    /// Writes all steps or none if they fit into one transaction. Otherwise, skips those whose keys were modified.
    #[must_use]
    pub(crate) fn new(permit: &'a BulkPermit) -> Self {
        Self {
            permit,
            is_atomic: true,
            conflicts: 0,
        }
    }

    /// Applies one of several transactions, unless a stop was requested.
    ///
    /// # Errors
    /// Returns an error if the store is unavailable, a write is rejected, or the user's session has ended.
    pub(crate) async fn apply_part(&mut self, part: Transaction) -> Result<(), AdminError> {
        self.is_atomic = false;
        self.apply(part).await
    }

    /// Applies the last transaction, unless a stop was requested.
    ///
    /// # Errors
    /// Returns the errors of [`Self::apply_part`], and one if any key was modified.
    pub(crate) async fn finish(mut self, last: Transaction) -> Result<(), AdminError> {
        self.apply(last).await?;

        let Some(first) = self.permit.status().conflicts.into_iter().next() else {
            return Ok(());
        };
        let keys = match self.conflicts - 1 {
            0 => quote(&first.bytes()),
            more => format!("{} and {more} more", quote(&first.bytes())),
        };
        let outcome = if self.is_atomic {
            "nothing was written"
        } else {
            "only the other keys were written"
        };
        Err(AdminError::unprocessable(format!(
            "{keys} changed after the preview, so {outcome}"
        )))
    }

    async fn apply(
        &mut self,
        Transaction { mut steps, .. }: Transaction,
    ) -> Result<(), AdminError> {
        while !steps.is_empty() && self.permit.should_continue()? && !self.write(&steps).await? {
            // This member has applied the rejected transaction, so its index shows the conflicts without a log entry for each.
            let conflicts_before = self.conflicts;
            steps.retain(|step| match self.modified(step) {
                Some(change) => {
                    self.skip(change);
                    false
                }
                None => true,
            });

            // Without a conflict in the index, the key that rejected it was created, and has been deleted again.
            match (self.is_atomic, self.conflicts > conflicts_before) {
                (true, true) => break,
                (true, false) => return Err(AdminError::key_modified()),
                (false, true) => {}
                (false, false) => return self.apply_singly(&steps).await,
            }
        }
        Ok(())
    }

    async fn apply_singly(&mut self, steps: &[Step]) -> Result<(), AdminError> {
        for step in steps {
            if !self.write(std::slice::from_ref(step)).await? {
                self.skip(self.modified(step).unwrap_or(&step.change));
            }
        }
        Ok(())
    }

    fn skip(&mut self, modified: &KeyChange) {
        self.conflicts += 1;
        self.permit.skip_conflict(&modified.key);
    }

    /// Submits one transaction. Returns `false` if one of its keys was modified.
    async fn write(&self, steps: &[Step]) -> Result<bool, AdminError> {
        let BulkPermit {
            store, requester, ..
        } = self.permit;
        // The transaction is a copy of the steps, and its entry in the log is another.
        let size: TxnSize = steps.iter().map(Step::size).sum();
        request_memory::reserve_ahead(2 * size.bytes as usize).await?;

        let txn = request_memory::unmeasured(async {
            let changes = steps.iter().flat_map(Step::changes).cloned().collect();
            store.change(&requester.actor, changes).await
        });

        match txn.await {
            Ok(revision) => {
                self.permit.record_revision(revision);
                steps.iter().for_each(|step| self.permit.count(step));
                Ok(true)
            }
            Err(error) if error.code == ErrorCode::Conflict => Ok(false),
            Err(error) => Err(with_uncertainty(error, steps.len())),
        }
    }

    fn modified<'s>(&self, step: &'s Step) -> Option<&'s KeyChange> {
        let store = self.permit.store.member.store();
        step.changes().find(|change| {
            let latest = store.look_up(|index| index.latest(&change.key));
            latest.map_or(0, |latest| latest.revision.main) != change.expected_revision
        })
    }
}

/// Adds to an indeterminate error, such as a timeout, how many changes may still have been applied.
fn with_uncertainty(error: AdminError, changes: usize) -> AdminError {
    if error.code != ErrorCode::Unavailable {
        return error;
    }
    let keys = format::plural(changes as u64, "more key", "more keys");
    AdminError::unavailable(format!("{error}; up to {keys} may have changed"))
}
