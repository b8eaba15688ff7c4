//! Decides whether the backups show which state the cluster had at a time.
//!
//! Files are dated by the clock of the member that writes them. After a boot without a clock, that is only a lower bound,
//! so a file that seems to precede the requested time may have later writes.

use kvorum_core::backend::Record;
use kvorum_core::mvcc::stamp;
use kvorum_core::mvcc::time_search::UnknownState;
use kvorum_member::StateRows;
use kvorum_types::Timestamp;

use crate::backup_target::TargetError;
use crate::catalog::RestorablePoint;
use crate::format::{EntryKind, is_undated};
use crate::site::Site;

/// The leader stamps a change, and another member may date its file. Their clocks may differ by this much.
const TOLERANCE_MS: i64 = 5000;
/// Maximum number of change logs that are searched for a revision to suggest.
const SEARCHED_FILES_MAX: usize = 1000;

/// Returns the revisions to choose from if the state at `time` need not be `reached`, which the dates of the files have
/// selected. `state` has the users and roles of that point.
///
/// # Errors
/// Fails if a change log cannot be read.
pub(super) async fn find_doubt(
    site: &Site,
    time: Timestamp,
    reached: RestorablePoint,
    state: Option<&StateRows>,
) -> Result<Option<UnknownState>, TargetError> {
    // The restoring host's own clock says nothing about the backups.
    let never = Timestamp::from_unix_ms(i64::MAX);
    if let Err(doubt) = site.catalog.check_time(reached.timeline, time, never) {
        return Ok(Some(doubt));
    }

    let certain = last_certain_revision(site, time, reached).await?;
    if certain < reached.revision {
        return Ok(Some(UnknownState(vec![certain, reached.revision])));
    }

    let is_state_undated = state.is_some_and(|rows| is_undated(rows));
    Ok(is_state_undated.then(|| UnknownState(vec![reached.revision])))
}

/// Returns the last revision up to `reached` of which no stamp suggests that it was written after `time`.
async fn last_certain_revision(
    site: &Site,
    time: Timestamp,
    reached: RestorablePoint,
) -> Result<i64, TargetError> {
    // Data of feature level 1 has no stamps.
    let is_certain = |record: &&Record| {
        let earlier_ms = 1..=time.unix_ms().saturating_add(TOLERANCE_MS);
        stamp::decode(&record.stamp).is_none_or(|stamp| earlier_ms.contains(&stamp.unix_ms))
    };

    let timelines = site.catalog.timelines();
    let own = timelines
        .iter()
        .filter(|other| other.id == reached.timeline);
    let files = own.flat_map(|timeline| timeline.of_kind(EntryKind::Changes));
    let included = files.rev().filter(|file| file.revision <= reached.revision);

    let mut certain = reached.revision;
    for file in included.take(SEARCHED_FILES_MAX) {
        let mut records = site.changes(file).await?.records;
        records.retain(|record| record.revision.main <= reached.revision);
        if let Some(record) = records.iter().rfind(is_certain) {
            return Ok(record.revision.main);
        }
        certain = file.revision - 1;
    }
    Ok(certain)
}
