//! Members of the cluster: what each says about its process, and their changes. Every attempted change is recorded in the
//! audit log.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use kvorum_console_api::health::member_label;
use kvorum_console_api::{
    ChangeMemberRequest, Empty, ErrorCode, MemberAction, MemberProcess, MemberRole, MemberStatus,
    Overview, parse_hex_id,
};
use kvorum_core::MemberId;
use kvorum_member::{ConnectionInfo, Error};

use crate::audit_record::{AuditRecord, record, to_the_end};
use crate::error::ApiError;
use crate::login::{Caller, Posted};
use crate::members::queries::{ChangeMemberError, MemberQuery, ask_all};
use crate::state::{ConsoleState, ConsoleStateExt};
use crate::web::response::json_response;

/// Returns the process of each member.
pub(crate) async fn list(State(console): ConsoleStateExt) -> Response {
    json_response(&ask_all::<MemberProcess>(&*console.members, MemberQuery::Process).await)
}

pub(crate) async fn promote(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    Posted(wish): Posted<ChangeMemberRequest>,
) -> Result<Response, ApiError> {
    change(console, caller, peer, MemberAction::Promote, &wish).await
}

pub(crate) async fn remove(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    Posted(wish): Posted<ChangeMemberRequest>,
) -> Result<Response, ApiError> {
    change(console, caller, peer, MemberAction::Remove, &wish).await
}

pub(crate) async fn make_leader(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    Posted(wish): Posted<ChangeMemberRequest>,
) -> Result<Response, ApiError> {
    change(console, caller, peer, MemberAction::Lead, &wish).await
}

/// Changes a member and records the attempt.
async fn change(
    console: Arc<ConsoleState>,
    caller: Caller,
    peer: ConnectionInfo,
    action: MemberAction,
    wish: &ChangeMemberRequest,
) -> Result<Response, ApiError> {
    let id = parse_hex_id(&wish.member_id);
    let id = id.ok_or_else(|| ApiError::invalid("member_id is not hexadecimal"))?;
    let what = match action {
        MemberAction::Lead => "leadership handed over",
        MemberAction::Promote => "member promoted",
        MemberAction::Remove => "member removed",
    };
    to_the_end(async move {
        let (name, changed) = attempt(&console, &caller, action, MemberId(id)).await;
        let detail = match name {
            Some(name) => format!("{name}, id {id:x}"),
            None => format!("id {id:x}"),
        };
        let attempt = AuditRecord { what, detail };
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
    let overview = console.source.overview();
    let hex = format!("{:x}", id.0);
    let Some(member) = overview.members.iter().find(|member| member.id == hex) else {
        return (None, Err(refusal(Error::MemberNotFound)));
    };

    let name = Some(member_label(member));
    if let Some(obstacle) = action.find_obstacle(&overview, member) {
        return (name, Err(ApiError::new(ErrorCode::Conflict, obstacle)));
    }

    let by = caller.auth_info();
    let successor = (action == MemberAction::Remove)
        .then(|| find_successor(&overview, member))
        .flatten();
    let changed = match successor {
        // Writes would otherwise wait for an election.
        Some(successor) => {
            let lead = console
                .members
                .change(MemberAction::Lead, successor, by.clone());
            match lead.await {
                Ok(()) => console.members.change(action, id, by).await,
                refused => refused,
            }
        }
        None => console.members.change(action, id, by).await,
    };

    let changed = changed.map_err(|error| match error {
        ChangeMemberError::Refused(error) => refusal(error),
        ChangeMemberError::NoAnswer(reason) => ApiError::new(
            ErrorCode::Unavailable,
            format!(
                "the leader has not confirmed the change ({reason}): look who leads, and try again"
            ),
        ),
    });
    (name, changed)
}

/// Returns the voter that is to lead before `member` is removed, if that leads now.
fn find_successor(overview: &Overview, member: &MemberStatus) -> Option<MemberId> {
    let voters = overview.members.iter().filter(|it| {
        it.role == MemberRole::Follower && it.unreachable_since_unix_ms.is_none() && it.id != member.id
    });
    let newest = voters.min_by_key(|it| it.behind.unwrap_or(u64::MAX))?;
    let is_leader = member.role == MemberRole::Leader;
    is_leader.then(|| parse_hex_id(&newest.id).map(MemberId))?
}

/// Says why the cluster has refused a change that looked possible here, and what to do about it.
fn refusal(error: Error) -> ApiError {
    let (code, message) = match error {
        Error::MemberNotFound => (
            ErrorCode::NotFound,
            "this member is not in the cluster any more",
        ),
        Error::MemberNotLearner => (ErrorCode::Conflict, "this member votes already"),
        Error::LearnerNotReady => (
            ErrorCode::Conflict,
            "this member has not caught up with the leader: wait until it is up to date",
        ),
        Error::NotEnoughStarted => (
            ErrorCode::Conflict,
            "too few voters would be left that have ever started: start the new ones first",
        ),
        Error::Unhealthy => (
            ErrorCode::Conflict,
            "the quorum would be at risk, as a voter is not connected or has been for less than five seconds: wait a \
             moment, or start the voter again",
        ),
        Error::BadLeaderTransferee => (
            ErrorCode::Conflict,
            "only a voter can lead: promote this member first",
        ),
        Error::TransferTimeout => (
            ErrorCode::Unavailable,
            "this member did not take over in time: check that it is up to date, and try again",
        ),
        Error::NoLeader | Error::NotExecuted | Error::NotLeader | Error::LeaderChanged => (
            ErrorCode::Unavailable,
            "the leader has just changed: wait a moment and try again",
        ),
        Error::Timeout => (
            ErrorCode::Unavailable,
            "the cluster has not confirmed the change in time, and may still make it: look at the members before you try \
             again",
        ),
        other => return ApiError::new(ErrorCode::Unavailable, other.to_string()),
    };
    ApiError::new(code, message)
}
