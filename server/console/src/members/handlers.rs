//! Routes that list, promote and remove members, and transfer leadership. Every attempted change is recorded in the
//! audit log.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use kvorum_admin_api::health::member_label;
use kvorum_admin_api::{
    ChangeMemberRequest, Empty, ErrorCode, MemberAction, MemberProcess, MemberRole, MemberStatus,
    Overview, parse_hex_id,
};
use kvorum_core::MemberId;
use kvorum_member::{ConnectionInfo, Error};
use kvorum_proto::AuditOperation;

use crate::audit_record::{AuditRecord, record, run_to_completion};
use crate::error::ApiError;
use crate::login::{Caller, JsonBody};
use crate::members::queries::{ChangeMemberError, MemberQuery};
use crate::state::{ConsoleState, ConsoleStateExt};
use crate::web::response::json_response;

/// Returns the version and uptime of each member.
pub(crate) async fn list(State(console): ConsoleStateExt) -> Response {
    json_response(
        &console
            .members
            .query_all::<MemberProcess>(MemberQuery::Process)
            .await,
    )
}

pub(crate) async fn promote(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    JsonBody(request): JsonBody<ChangeMemberRequest>,
) -> Result<Response, ApiError> {
    change(console, caller, peer, MemberAction::Promote, &request).await
}

pub(crate) async fn remove(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    JsonBody(request): JsonBody<ChangeMemberRequest>,
) -> Result<Response, ApiError> {
    change(console, caller, peer, MemberAction::Remove, &request).await
}

pub(crate) async fn transfer_leadership(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    JsonBody(request): JsonBody<ChangeMemberRequest>,
) -> Result<Response, ApiError> {
    change(
        console,
        caller,
        peer,
        MemberAction::TransferLeadership,
        &request,
    )
    .await
}

/// Changes a member and records the attempt.
async fn change(
    console: Arc<ConsoleState>,
    caller: Caller,
    peer: ConnectionInfo,
    action: MemberAction,
    request: &ChangeMemberRequest,
) -> Result<Response, ApiError> {
    let id = parse_hex_id(&request.member_id);
    let id = id.ok_or_else(|| ApiError::invalid("member_id is not hexadecimal"))?;
    let operation = match action {
        MemberAction::TransferLeadership => AuditOperation::LeadershipTransferred,
        MemberAction::Promote => AuditOperation::MemberPromoted,
        MemberAction::Remove => AuditOperation::MemberRemoved,
    };
    run_to_completion(async move {
        let (name, changed) = attempt(&console, &caller, action, MemberId(id)).await;
        let detail = match name {
            Some(name) => format!("{name}, id {id:x}"),
            None => format!("id {id:x}"),
        };
        let attempt = AuditRecord { operation, detail };
        record(&console.gate, &caller, &peer, attempt, &changed).await?;
        changed
    })
    .await?;
    Ok(json_response(&Empty {}))
}

/// Returns the name of the member, if it exists, and the result of the change.
async fn attempt(
    console: &ConsoleState,
    caller: &Caller,
    action: MemberAction,
    id: MemberId,
) -> (Option<String>, Result<(), ApiError>) {
    let overview = console.status.overview();
    let hex = format!("{:x}", id.0);
    let Some(member) = overview.members.iter().find(|member| member.id == hex) else {
        return (None, Err(api_error(Error::MemberNotFound)));
    };

    let name = Some(member_label(member));
    if let Some(obstacle) = action.blocker(&overview, member) {
        return (name, Err(ApiError::new(ErrorCode::Conflict, obstacle)));
    }

    let by = caller.auth_info();
    let successor = (action == MemberAction::Remove)
        .then(|| find_successor(&overview, member))
        .flatten();
    let changed = match successor {
        // Transfer leadership first, so that writes do not have to wait for an election.
        Some(successor) => {
            let lead =
                console
                    .members
                    .change(MemberAction::TransferLeadership, successor, by.clone());
            match lead.await {
                Ok(()) => console.members.change(action, id, by).await,
                failed => failed,
            }
        }
        None => console.members.change(action, id, by).await,
    };

    let changed = changed.map_err(|error| match error {
        ChangeMemberError::Rejected(error) => api_error(error),
        ChangeMemberError::NoResponse(reason) => ApiError::new(
            ErrorCode::Unavailable,
            format!(
                "the leader did not confirm the change ({reason}): check which member is the leader, then try again"
            ),
        ),
    });
    (name, changed)
}

/// If `member` is the leader, returns the reachable follower with the least lag, other than an arbiter.
fn find_successor(overview: &Overview, member: &MemberStatus) -> Option<MemberId> {
    let voters = overview.members.iter().filter(|voter| {
        voter.role == MemberRole::Follower
            && !voter.is_arbiter
            && voter.unreachable_since_unix_ms.is_none()
            && voter.id != member.id
    });
    let most_current = voters.min_by_key(|voter| voter.entries_behind.unwrap_or(u64::MAX))?;
    let is_leader = member.role == MemberRole::Leader;
    is_leader.then(|| parse_hex_id(&most_current.id).map(MemberId))?
}

/// Converts the cluster's rejection of a membership change to an API error with advice.
fn api_error(error: Error) -> ApiError {
    let (code, message) = match error {
        Error::MemberNotFound => (
            ErrorCode::NotFound,
            "this member is no longer in the cluster",
        ),
        Error::MemberNotLearner => (ErrorCode::Conflict, "this member is already a voter"),
        Error::LearnerNotReady => (
            ErrorCode::Conflict,
            "this member has not caught up with the leader: wait until it is up to date",
        ),
        Error::NotEnoughStarted => (
            ErrorCode::Conflict,
            "too few started voters would remain: start the new members first",
        ),
        Error::Unhealthy => (
            ErrorCode::Conflict,
            "the quorum would be at risk, because a voter is disconnected or connected less than five seconds ago: \
             wait a moment, or restart that voter",
        ),
        Error::BadLeaderTransferee => (
            ErrorCode::Conflict,
            "only a voter can become the leader: promote this member first",
        ),
        Error::TransferTimeout => (
            ErrorCode::Unavailable,
            "leadership transfer timed out: check that the member is up to date, and try again",
        ),
        Error::NoLeader | Error::NotExecuted | Error::NotLeader | Error::LeaderChanged => (
            ErrorCode::Unavailable,
            "the leader has just changed: wait a moment and try again",
        ),
        Error::Timeout => (
            ErrorCode::Unavailable,
            "request timed out and may still be applied: check the member list before trying again",
        ),
        other => return ApiError::new(ErrorCode::Unavailable, other.to_string()),
    };
    ApiError::new(code, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lagging_learner_is_a_conflict() {
        let error = api_error(Error::LearnerNotReady);
        assert_eq!(error.code, ErrorCode::Conflict);
        assert!(error.message.contains("has not caught up"), "{error}");
    }
}
