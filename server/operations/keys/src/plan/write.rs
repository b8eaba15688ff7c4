//! Writes the differences of a comparison, as ordinary transactions of the user.

use std::collections::HashSet;

use futures_util::future;
use kvorum_admin_api::ErrorCode;
use kvorum_admin_api::plan::PlanAction;
use kvorum_member::{AdminError, Error};

use super::checks::Capacity;
use super::compare::{Compared, Comparison, Difference};
use super::source::Source;
use super::staged::{StagedSteps, StoredSteps};
use crate::bulk::{Batch, BulkPermit, Step, Transaction};

/// Modification revision that no key has, so that a comparison with it fails.
const NO_REVISION: i64 = -1;

pub(super) struct Writer {
    /// Keys that the user has deselected in the preview.
    pub(super) excluded: HashSet<Vec<u8>>,
}

impl Writer {
    /// Reads and checks all differences, and only then writes them. The checks repeat those of the preview, because the
    /// store may have filled up since, and a client may have skipped it.
    pub(super) async fn check_and_write(
        &self,
        comparison: &mut Comparison<'_>,
        permit: &BulkPermit,
    ) -> Result<(), AdminError> {
        let staged = self.stage(comparison, permit).await.map_err(explain)?;
        self.write_all(Some(staged.into_steps()?), comparison, permit)
            .await
    }

    async fn stage(
        &self,
        comparison: &mut Comparison<'_>,
        permit: &BulkPermit,
    ) -> Result<StagedSteps, AdminError> {
        let mut capacity = Capacity::new(&comparison.reader, &comparison.source);
        let mut staged = StagedSteps::new(&comparison.reader.store.member);

        while let Some(difference) = self.next_difference(comparison, permit).await? {
            if !difference.is_permitted(&comparison.reader) {
                return Err(Error::PermissionDenied.into());
            }
            capacity.check(&difference.step, &comparison.reader, &comparison.source)?;
            staged.push(difference.step)?;
        }
        Ok(staged)
    }

    /// Writes the differences of a file while it arrives. After a failure, the client can send it again.
    pub(super) async fn write(
        &self,
        comparison: &mut Comparison<'_>,
        permit: &BulkPermit,
    ) -> Result<(), AdminError> {
        self.write_all(None, comparison, permit)
            .await
            .map_err(explain)
    }

    /// Writes the staged steps, or else those of the comparison. Transactions are applied one at a time, so that they keep
    /// their order, but each is prepared while the one before it is being committed.
    async fn write_all(
        &self,
        mut staged: Option<StoredSteps>,
        comparison: &mut Comparison<'_>,
        permit: &BulkPermit,
    ) -> Result<(), AdminError> {
        let mut batch = Batch::new(permit);
        let mut pending = Transaction::default();

        let mut next = self
            .fill(&mut pending, &mut staged, comparison, permit)
            .await?;
        loop {
            if staged.is_some() {
                // The user may have lost the right to read these values since.
                let source = comparison.source.copied().unwrap_or(&comparison.scope);
                comparison.reader.check_read(source)?;
            }
            let Some(full) = next else {
                return batch.finish(pending).await;
            };

            // An error must not drop the write, whose result would then be unknown.
            let filling = self.fill(&mut pending, &mut staged, comparison, permit);
            let (applied, filled) = future::join(batch.apply_part(full), filling).await;
            next = applied.and(filled)?;
        }
    }

    /// Adds steps until a transaction is full, and returns that. Returns `None` after the last step, or a stop.
    async fn fill(
        &self,
        pending: &mut Transaction,
        staged: &mut Option<StoredSteps>,
        comparison: &mut Comparison<'_>,
        permit: &BulkPermit,
    ) -> Result<Option<Transaction>, AdminError> {
        let limit = comparison.reader.store.txn_limit();

        loop {
            let step = match staged {
                Some(_) if permit.is_stopping() => None,
                Some(steps) => steps.next().transpose()?,
                None => {
                    let difference = self.next_difference(comparison, permit).await?;
                    difference.map(|difference| difference.step)
                }
            };

            let Some(step) = step else {
                return Ok(None);
            };
            if let Some(full) = pending.push(guard(step, comparison), limit) {
                return Ok(Some(full));
            }
        }
    }

    /// Returns the next difference to write, and counts the keys before it. Returns `None` after a stop.
    async fn next_difference(
        &self,
        comparison: &mut Comparison<'_>,
        permit: &BulkPermit,
    ) -> Result<Option<Box<Difference>>, AdminError> {
        // A file that was stopped appears to lack its remaining keys, so the stop is checked after each result.
        while let Some(compared) = comparison.next().await?
            && !permit.is_stopping()
        {
            match compared {
                Compared::Different(difference) if self.is_selected(&difference) => {
                    return Ok(Some(difference));
                }
                Compared::Leased(key) if matches!(comparison.source, Source::File(_)) => {
                    permit.skip(&key);
                }
                Compared::Hidden(_) => {}
                _ => permit.update(|change| change.unchanged += 1),
            }
        }
        Ok(None)
    }

    fn is_selected(&self, difference: &Difference) -> bool {
        difference.action != PlanAction::Keep
            && !self.excluded.contains(&difference.step.change.key)
    }
}

/// Makes a step fail if its key has changed since the comparison. A transaction cannot tell a key that is still missing
/// from one that was created and deleted again.
fn guard(mut step: Step, comparison: &Comparison<'_>) -> Step {
    let store = comparison.reader.store.member.store();
    let last_change = store.look_up(|index| index.last_change(&step.change.key, i64::MAX));
    if last_change > Some(comparison.revision) {
        step.change.expected_revision = NO_REVISION;
    }
    step
}

fn explain(error: AdminError) -> AdminError {
    match error.code {
        ErrorCode::Compacted => AdminError::unprocessable(
            "the history has been compacted since the preview; preview it again",
        ),
        _ => error,
    }
}
