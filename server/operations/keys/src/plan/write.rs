//! Writes the differences of a comparison, as ordinary transactions of the user.

use std::collections::HashSet;

use kvorum_admin_api::ErrorCode;
use kvorum_admin_api::plan::PlanAction;
use kvorum_member::{AdminError, Error};

use super::checks::Capacity;
use super::compare::{Compared, Comparison, Difference};
use super::source::Source;
use crate::bulk::{Batch, BulkPermit};

/// Modification revision that no key has, so that a comparison with it fails.
const NO_REVISION: i64 = -1;

pub(super) struct Writer {
    /// Keys that the user has deselected in the preview.
    pub(super) excluded: HashSet<Vec<u8>>,
}

impl Writer {
    /// Repeats the checks of the preview, because the store may have filled up since, and a client may have skipped it.
    pub(super) async fn check(&self, mut comparison: Comparison<'_>) -> Result<(), AdminError> {
        let mut capacity = Capacity::new(&comparison.reader, &comparison.source);

        while let Some(compared) = comparison.next().await.map_err(explain)? {
            if let Compared::Different(difference) = compared
                && self.is_selected(&difference)
            {
                if !difference.is_permitted(&comparison.reader) {
                    return Err(Error::PermissionDenied.into());
                }
                capacity.check(&difference.step, &comparison.reader, &comparison.source)?;
            }
        }
        Ok(())
    }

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

        // A file that was stopped appears to lack its remaining keys, so the stop is checked after each result.
        while let Some(compared) = comparison.next().await?
            && !permit.is_stopping()
        {
            let mut difference = match compared {
                Compared::Different(difference) if self.is_selected(&difference) => difference,
                Compared::Leased(key) if matches!(comparison.source, Source::File(_)) => {
                    permit.skip(&key);
                    continue;
                }
                Compared::Hidden(_) => continue,
                _ => {
                    permit.update(|change| change.unchanged += 1);
                    continue;
                }
            };

            // A transaction cannot tell a key that is still missing from one that was created and deleted again.
            let change = &mut difference.step.change;
            let store = comparison.reader.store.member.store();
            let last_change = store.look_up(|index| index.last_change(&change.key, i64::MAX));
            if last_change > Some(comparison.revision) {
                change.expected_revision = NO_REVISION;
            }
            batch.add(difference.step).await?;
        }

        batch.finish().await
    }

    fn is_selected(&self, difference: &Difference) -> bool {
        difference.action != PlanAction::Keep
            && !self.excluded.contains(&difference.step.change.key)
    }
}

fn explain(error: AdminError) -> AdminError {
    match error.code {
        ErrorCode::Compacted => AdminError::unprocessable(
            "the history has been compacted since the preview; preview it again",
        ),
        _ => error,
    }
}
