//! Conversion between revisions and times.

use std::time::Duration;

use kvorum_admin_api::queries::RevisionQuery;
use kvorum_admin_api::{ErrorCode, RevisionTime, format};
use kvorum_core::cluster_time::CLOCK_TOLERANCE_MS;
use kvorum_keys::inspect::RevisionAtTime;
use kvorum_member::AdminError;
use kvorum_types::Timestamp;

use crate::backups::access::with_backups;
use crate::call::Call;
use crate::state::ConsoleState;

/// Returns a revision that can be read, and the time of its write. For root, it may be in the backups. If they lack it too, the
/// error is that of the history; a view of the backups tells why they lack it.
pub(crate) async fn revision(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    query: RevisionQuery,
) -> Result<RevisionTime, AdminError> {
    let store = with_backups(&console.store, &console, &caller, &peer);
    let revision = match (query.revision, query.unix_s) {
        (Some(revision @ 1..), None) => revision,
        (Some(revision), None) => {
            let message = format!("invalid revision {revision}: must be a positive number");
            return Err(AdminError::invalid(message));
        }
        (None, Some(unix_s)) => {
            let time = Timestamp::from_unix_s(unix_s.into());
            match revision_at(&console, time, caller.is_root()).await? {
                Ok(revision) => revision,
                Err(compacted) => {
                    let found = store.revision_in_backups(time).await;
                    let (revision, written) = found.map_err(|_| compacted)?;
                    return Ok(revision_time(revision, written));
                }
            }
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
        if let Ok(written) = store.time_in_backups(revision).await {
            return Ok(revision_time(revision, written));
        }
        let problem = "has been compacted; the oldest available revision is";
        return unreadable(ErrorCode::Compacted, problem, status.compact_revision);
    }
    if revision > status.revision {
        let problem = "does not exist yet; the latest revision is";
        return unreadable(ErrorCode::FutureRevision, problem, status.revision);
    }

    Ok(revision_time(
        revision,
        store.revision_time(revision).await?,
    ))
}

fn revision_time(revision: i64, written: Option<Timestamp>) -> RevisionTime {
    RevisionTime {
        revision,
        unix_s: written.map(Timestamp::unsigned_s),
    }
}

/// Returns the revision at the start of a second, so that a change at 14:05:00.3 is not part of the state at 14:05. The
/// inner error says that the time precedes the history.
async fn revision_at(
    console: &ConsoleState,
    time: Timestamp,
    is_root: bool,
) -> Result<Result<i64, AdminError>, AdminError> {
    let tolerance = Duration::from_millis(CLOCK_TOLERANCE_MS.unsigned_abs());
    if time > console.member.wall_clock().time().now + tolerance {
        let message = format!("no revision is recorded for {time}: that time is in the future");
        return Err(AdminError::new(ErrorCode::NotFound, message));
    }

    // Clients turn to the backups after `NotFound`, and those have the same doubtful times.
    match console.store.revision_at_time(time, is_root).await? {
        RevisionAtTime::Found(revision) => Ok(Ok(revision)),
        RevisionAtTime::AtMost(oldest) => {
            let message = format!(
                "no revision is recorded for {time}: the history has been compacted, and begins at revision {oldest}; choose \
                 that revision or a later time"
            );
            Ok(Err(AdminError::new(ErrorCode::NotFound, message)))
        }
        RevisionAtTime::Unknown(unknown) => Err(AdminError::unprocessable(unknown.to_string())),
    }
}
