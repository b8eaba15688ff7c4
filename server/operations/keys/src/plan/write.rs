//! Writes the differences of a comparison, as ordinary transactions of the user.

use std::collections::HashSet;

use kvorum_admin_api::ErrorCode;
use kvorum_admin_api::plan::PlanAction;
use kvorum_member::{AdminError, Error};

use super::checks::Capacity;
use super::compare::{Compared, Comparison, Difference};
use super::source::Source;
use super::staged::StagedSteps;
use crate::bulk::{Batch, BulkPermit, Step};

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

        let mut batch = Batch::new(permit);
        for step in staged.into_steps()? {
            if permit.is_stopping() {
                break;
            }

            // The user may have lost the right to read these values since.
            let source = comparison.source.copied().unwrap_or(&comparison.scope);
            comparison.reader.check_read(source)?;
            batch.add(guard(step?, comparison)).await?;
        }
        batch.finish().await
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
        self.write_all(comparison, permit).await.map_err(explain)
    }

    async fn write_all(
        &self,
        comparison: &mut Comparison<'_>,
        permit: &BulkPermit,
    ) -> Result<(), AdminError> {
        let mut batch = Batch::new(permit);
        while let Some(difference) = self.next_difference(comparison, permit).await? {
            batch.add(guard(difference.step, comparison)).await?;
        }
        batch.finish().await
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
