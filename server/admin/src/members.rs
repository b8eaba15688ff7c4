//! Membership changes and leadership transfers. Every attempt is recorded in the audit log.

use kvorum_admin_api::health::member_label;
use kvorum_admin_api::{ErrorCode, MemberAction, MemberRole, MemberStatus, Overview, parse_hex_id};
use kvorum_core::MemberId;
use kvorum_member::{Error, RequiredPermission};
use kvorum_proto::AuditOperation;

use crate::audit::{Actor, AuditRecord, run_to_completion};
use crate::context::Admin;
use crate::error::AdminError;
use crate::queries::MemberQuery;

/// Applies `action` to the member with this hexadecimal ID.
///
/// # Errors
/// Returns a conflict, with advice, if the change would endanger the quorum or the member is not ready for it.
pub async fn change(
    admin: Admin,
    actor: Actor,
    action: MemberAction,
    member_id: &str,
) -> Result<(), AdminError> {
    let id = parse_id(member_id)?;
    let operation = match action {
        MemberAction::TransferLeadership => AuditOperation::LeadershipTransferred,
        MemberAction::Promote => AuditOperation::MemberPromoted,
        MemberAction::Remove => AuditOperation::MemberRemoved,
    };

    run_to_completion(async move {
        let overview = admin.overview();
        let hex = format!("{:x}", id.0);
        let (detail, changed) = match overview.members.iter().find(|member| member.id == hex) {
            Some(member) => (
                format!("{}, id {hex}", member_label(member)),
                apply(&admin, &actor, action, &overview, member).await,
            ),
            None => (format!("id {hex}"), Err(explain(Error::MemberNotFound))),
        };

        actor
            .record(&admin.member, AuditRecord { operation, detail }, &changed)
            .await;
        changed
    })
    .await
}

pub(crate) fn parse_id(hex: &str) -> Result<MemberId, AdminError> {
    let invalid = || AdminError::new(ErrorCode::InvalidArgument, "member_id is not hexadecimal");
    parse_hex_id(hex).map(MemberId).ok_or_else(invalid)
}

async fn apply(
    admin: &Admin,
    actor: &Actor,
    action: MemberAction,
    overview: &Overview,
    member: &MemberStatus,
) -> Result<(), AdminError> {
    if let Some(obstacle) = action.blocker(overview, member) {
        return Err(AdminError::new(ErrorCode::Conflict, obstacle));
    }

    let id = parse_id(&member.id)?;
    let revision = admin.member.auth().store().revision();
    let by = actor.auth_info.clone().at_revision(revision);
    admin
        .member
        .authorize(&by, &[RequiredPermission::RootRole])?;

    let cluster = admin.member.cluster();
    let changed = match action {
        MemberAction::TransferLeadership => return transfer_leadership(admin, actor, id).await,
        MemberAction::Promote => cluster.member_promote(&by, id).await,
        MemberAction::Remove => {
            // Transfer leadership first, so that writes do not have to wait for an election.
            if let Some(successor) = find_successor(overview, member) {
                transfer_leadership(admin, actor, successor).await?;
            }
            cluster.member_remove(&by, id).await
        }
    };
    changed.map(drop).map_err(explain)
}

/// Asks the leader to transfer leadership to `to`.
async fn transfer_leadership(admin: &Admin, actor: &Actor, to: MemberId) -> Result<(), AdminError> {
    let leader = match admin.member.leader() {
        0 => return Err(explain(Error::NoLeader)),
        leader => MemberId(leader),
    };

    let query = MemberQuery::TransferLeadership {
        to: to.0,
        by: actor.name.clone(),
    };
    match admin
        .queries
        .query_one::<Result<(), u32>>(leader, query)
        .await
    {
        Ok(result) => result.map_err(|code| explain(Error::from_code(code))),
        Err(reason) => Err(AdminError::new(
            ErrorCode::Unavailable,
            format!(
                "the leader did not confirm the change ({reason}): check which member is the leader, then try again"
            ),
        )),
    }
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

/// Converts the cluster's rejection of a membership change to an error with advice.
fn explain(error: Error) -> AdminError {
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
        other => return other.into(),
    };
    AdminError::new(code, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lagging_learner_is_a_conflict() {
        let error = explain(Error::LearnerNotReady);
        assert_eq!(error.code, ErrorCode::Conflict);
        assert!(error.message.contains("has not caught up"), "{error}");
    }
}
