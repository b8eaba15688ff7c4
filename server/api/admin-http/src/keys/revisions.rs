//! Conversion between revisions and times.

use std::time::Duration;

use kvorum_admin_api::queries::RevisionQuery;
use kvorum_admin_api::{ErrorCode, RevisionTime, format};
use kvorum_core::cluster_time::CLOCK_TOLERANCE_MS;
use kvorum_keys::inspect::RevisionAtTime;
use kvorum_member::AdminError;
use kvorum_types::Timestamp;

use crate::call::Call;
use crate::state::ConsoleState;

/// Returns a revision that can be read, and the time of its write.
pub(crate) async fn revision(
    Call {
        console, caller, ..
    }: Call,
    query: RevisionQuery,
) -> Result<RevisionTime, AdminError> {
    let revision = match (query.revision, query.unix_s) {
        (Some(revision @ 1..), None) => revision,
        (Some(revision), None) => {
            let message = format!("invalid revision {revision}: must be a positive number");
            return Err(AdminError::invalid(message));
        }
        (None, Some(unix_s)) => {
            revision_at(
                &console,
                Timestamp::from_unix_s(unix_s.into()),
                caller.is_root(),
            )
            .await?
        }
        _ => {
            return Err(AdminError::unprocessable(
                "specify either revision or unix_s",
            ));
        }
    };

    let status = console.member.status();
    let unreadable = |code, problem: &str, limit: i64| {
        let (revision, limit) = (format::signed(revision), format::signed(limit));
        Err(AdminError::new(
            code,
            format!("revision {revision} {problem} {limit}"),
        ))
    };
    if revision < status.compact_revision {
        let problem = "has been compacted; the oldest available revision is";
        return unreadable(ErrorCode::Compacted, problem, status.compact_revision);
    }
    if revision > status.revision {
        let problem = "does not exist yet; the latest revision is";
        return unreadable(ErrorCode::FutureRevision, problem, status.revision);
    }

    let time = console.store.revision_time(revision).await?;
    Ok(RevisionTime {
        revision,
        unix_s: time.map(Timestamp::unsigned_s),
    })
}

/// Returns the revision at the start of a second, so that a change at 14:05:00.3 is not part of the state at 14:05.
async fn revision_at(
    console: &ConsoleState,
    time: Timestamp,
    is_root: bool,
) -> Result<i64, AdminError> {
    let tolerance = Duration::from_millis(CLOCK_TOLERANCE_MS.unsigned_abs());
    if time > console.member.wall_clock().time().now + tolerance {
        let message = format!("no revision is recorded for {time}: that time is in the future");
        return Err(AdminError::new(ErrorCode::NotFound, message));
    }

    // Clients turn to the backups after `NotFound`, and those have the same doubtful times.
    match console.store.revision_at_time(time, is_root).await? {
        RevisionAtTime::Found(revision) => Ok(revision),
        RevisionAtTime::AtMost(oldest) => {
            let message = format!(
                "no revision is recorded for {time}: the history has been compacted, and begins at revision {oldest}; choose \
                 that revision or a later time"
            );
            Err(AdminError::new(ErrorCode::NotFound, message))
        }
        RevisionAtTime::Unknown(unknown) => Err(AdminError::unprocessable(unknown.to_string())),
    }
}
