//! Conversion between revisions and times, based on this member's metrics history.

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::response::Response;
use kvorum_admin_api::{ErrorCode, RevisionTime, format};
use serde::Deserialize;

use crate::error::ApiError;
use crate::state::ConsoleStateExt;
use crate::web::response::{json_response, parameters};

/// Parameters of `/admin/v1/keys/revision`: a revision or a time.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct RevisionQuery {
    /// Revision whose time is requested.
    #[param(minimum = 1)]
    revision: Option<i64>,
    /// Unix time in seconds whose revision is requested.
    #[param(minimum = 0, maximum = 4_294_967_295i64)]
    unix_s: Option<u32>,
}

/// Returns a revision that can be read, and the time of its write.
pub(crate) async fn revision(
    State(console): ConsoleStateExt,
    query: Result<Query<RevisionQuery>, QueryRejection>,
) -> Result<Response, ApiError> {
    let query = parameters(query)?;
    let inspector = console.member.inspector();
    let revision = match (query.revision, query.unix_s) {
        (Some(revision @ 1..), None) => revision,
        (Some(revision), None) => {
            let message = format!("invalid revision {revision}: must be a positive number");
            return Err(ApiError::invalid(message));
        }
        (None, Some(unix_s)) => {
            let revision = inspector.revision_at_time(unix_s.into());
            revision.ok_or_else(|| unknown_time(unix_s))?
        }
        _ => return Err(ApiError::unprocessable("specify either revision or unix_s")),
    };

    let status = console.member.status();
    let unreadable = |code, problem: &str, limit: i64| {
        let (revision, limit) = (format::signed(revision), format::signed(limit));
        Err(ApiError::new(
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

    let unix_s = inspector.revision_times(&[revision]).pop().flatten();
    Ok(json_response(&RevisionTime { revision, unix_s }))
}

fn unknown_time(unix_s: u32) -> ApiError {
    let message = format!(
        "no revision is recorded for {}: the time is in the future or more than two weeks ago, or this member was \
         not running; choose another time, or enter a revision",
        format::moment(i64::from(unix_s) * 1000)
    );
    ApiError::new(ErrorCode::NotFound, message)
}
