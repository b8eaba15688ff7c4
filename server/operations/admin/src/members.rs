//! Membership changes and leadership transfers. Every attempt is recorded in the audit log.

use kvorum_admin_api::health::member_label;
use kvorum_admin_api::members::{
    AddMemberRequest, AddedMember, MemberAddress, MemberUrlsRequest, Membership, NewMemberRole,
    RelocateRequest,
};
use kvorum_admin_api::{ErrorCode, MemberAction, MemberRole, MemberStatus, Overview};
use kvorum_core::MemberId;
use kvorum_member::{AdminError, Error, MembershipError, Replacement, RequiredPermission};
use kvorum_proto::AuditOperation;
use kvorum_proto::etcdserverpb::Member;
use kvorum_trust::MemberCa as _;

use crate::audit::{Actor, AuditRecord, run_to_completion};
use crate::context::Admin;
use crate::queries;

/// Returns the members. Without a quorum, they are the last known ones.
pub async fn list(admin: &Admin) -> Membership {
    let is_stale = !admin.catch_up().await;
    let (formation, ca_state) = (
        admin.member.transport().formation(),
        admin.member.ca_state(),
    );
    let listed = formation
        .iter()
        .flat_map(|formation| formation.hosts.iter());
    let barred = listed.filter(|host| ca_state.is_barred(&host.name));

    Membership {
        is_stale,
        members: admin.overview().members,
        barred_hosts: barred.map(|host| host.name.clone()).collect(),
    }
}

/// Adds a member to a cluster that does not use the cluster CA.
pub async fn add(
    admin: Admin,
    actor: Actor,
    request: AddMemberRequest,
) -> Result<AddedMember, AdminError> {
    let AddMemberRequest { peer_urls, role } = request;
    let create = token_command(role == NewMemberRole::Arbiter);
    reject_with_cluster_ca(
        &admin,
        &format!("`{create}` prints the command to run on the new host"),
    )
    .await?;

    let detail = peer_urls.join(",");
    let add = async move |admin: Admin, actor: Actor| {
        let (cluster, by) = (admin.member.cluster(), &actor.auth_info);
        let added = match role {
            NewMemberRole::Voter => cluster.member_add(by, &peer_urls, false).await,
            NewMemberRole::Learner => cluster.member_add(by, &peer_urls, true).await,
            NewMemberRole::Arbiter => cluster.member_add_arbiter(by, &peer_urls).await,
        };
        added.map(describe_added).map_err(explain_change)
    };
    admin
        .audited(actor, AuditOperation::MemberAdded, detail, add)
        .await
}

/// Replaces a member in a single change, in a cluster that does not use the cluster CA. The new member starts as a
/// learner, and is promoted automatically.
pub async fn replace(
    admin: Admin,
    actor: Actor,
    request: MemberUrlsRequest,
) -> Result<AddedMember, AdminError> {
    let old = request.member_id;
    let create = token_command(admin.member.is_arbiter(old));
    let alternative = format!(
        "run `kvorum member remove {old}`, then `{create}`, which prints the command to run on the new host"
    );
    reject_with_cluster_ca(&admin, &alternative).await?;

    let detail = format!("id {old} by {}", request.peer_urls.join(","));
    let replacement = Replacement {
        is_automatic: false,
        old,
        peer_urls: request.peer_urls,
        attempt: 0,
    };
    let replace = async move |admin: Admin, actor: Actor| {
        let added = admin
            .member
            .cluster()
            .member_replace(&actor.auth_info, replacement)
            .await;
        added.map(describe_added).map_err(explain_change)
    };
    admin
        .audited(actor, AuditOperation::MemberReplaced, detail, replace)
        .await
}

/// Sets the peer URLs of a member.
pub async fn update(
    admin: Admin,
    actor: Actor,
    request: MemberUrlsRequest,
) -> Result<(), AdminError> {
    let id = request.member_id;
    let detail = format!("id {id} to {}", request.peer_urls.join(","));
    let update = async move |admin: Admin, actor: Actor| {
        let cluster = admin.member.cluster();
        let updated = cluster
            .member_update(&actor.auth_info, id, &request.peer_urls)
            .await;
        updated.map(drop).map_err(explain_change)
    };
    admin
        .audited(actor, AuditOperation::MemberUpdated, detail, update)
        .await
}

/// Lets a declared host join again after its member was removed.
pub async fn admit(admin: Admin, actor: Actor, name: String) -> Result<(), AdminError> {
    let detail = name.clone();
    let admit = async move |admin: Admin, _| Ok(admin.member.ca().admit_host(&name).await?);
    admin
        .audited(actor, AuditOperation::HostAdmitted, detail, admit)
        .await
}

/// Connects to members at new addresses, after all of them have moved. Needs no quorum.
pub async fn relocate(
    admin: Admin,
    actor: Actor,
    request: RelocateRequest,
) -> Result<Vec<MemberAddress>, AdminError> {
    let moves: Vec<_> = request.hosts.into_iter().collect();
    let relocated = admin
        .member
        .cluster()
        .relocate(&moves)
        .await
        .map(|members| members.into_iter().map(address).collect())
        .map_err(|error| AdminError::unprocessable(error.to_string()));

    // In the background, because there may still be no quorum.
    let moves: Vec<_> = moves
        .iter()
        .map(|(name, host)| format!("{name}={host}"))
        .collect();
    let attempt = AuditRecord {
        operation: AuditOperation::MembersRelocated,
        detail: moves.join(", "),
    };
    let result = relocated.clone();
    tokio::spawn(async move { actor.record(&admin.member, attempt, &result).await });
    relocated
}

fn explain_change(error: MembershipError) -> AdminError {
    match error {
        MembershipError::Rejected(error) => explain(error),
        MembershipError::Url { .. } => AdminError::unprocessable(error.to_string()),
    }
}

/// Fails if the cluster uses its own CA: a member added without `kvorum join` would have no certificate.
async fn reject_with_cluster_ca(admin: &Admin, alternative: &str) -> Result<(), AdminError> {
    admin.member.wait_for_cluster_key().await;
    if admin.member.ca_state().member_statuses.is_empty() {
        return Ok(());
    }

    let message = format!(
        "this cluster uses its own CA, so a new member must join with a token to get its certificate: {alternative}. \
         If the members use your own certificates (--peer-cert-file), use `etcdctl member add`"
    );
    Err(AdminError::conflict(message))
}

const fn token_command(is_arbiter: bool) -> &'static str {
    if is_arbiter {
        "kvorum token create --role arbiter"
    } else {
        "kvorum token create"
    }
}

fn describe_added(added: kvorum_member::AddedMember) -> AddedMember {
    AddedMember {
        id: MemberId(added.member.id),
        members: added.members.into_iter().map(address).collect(),
    }
}

fn address(member: Member) -> MemberAddress {
    MemberAddress {
        id: MemberId(member.id),
        name: member.name,
        peer_urls: member.peer_urls,
    }
}

/// Applies `action` to the member with this hexadecimal ID. Returns a warning if a removal may have cost the backups some changes.
///
/// # Errors
/// Returns a conflict, with advice, if the change would endanger the quorum or the member is not ready for it.
pub async fn change(
    admin: Admin,
    actor: Actor,
    action: MemberAction,
    id: MemberId,
) -> Result<Option<String>, AdminError> {
    let operation = match action {
        MemberAction::TransferLeadership => AuditOperation::LeadershipTransferred,
        MemberAction::Promote => AuditOperation::MemberPromoted,
        MemberAction::Remove => AuditOperation::MemberRemoved,
    };

    run_to_completion(async move {
        // Without a quorum, `blocker` says what to do.
        admin.catch_up().await;
        let overview = admin.overview();
        let member = overview.members.iter().find(|member| member.id == id);
        let attempt = |operation| AuditRecord {
            operation,
            detail: member.map_or_else(
                || format!("id {id}"),
                |member| format!("{}, id {id}", member_label(member)),
            ),
        };
        let checked = check(action, &overview, member);

        // A member that has removed itself can no longer write to the audit log.
        let is_leaving =
            action == MemberAction::Remove && checked.as_ref().is_ok_and(|member| member.is_self);
        if is_leaving {
            actor
                .record(
                    &admin.member,
                    attempt(AuditOperation::MemberRemovalRequested),
                    &checked,
                )
                .await;
        }

        let changed = async { apply(&admin, &actor, action, &overview, checked?).await }.await;
        if !is_leaving || changed.is_err() {
            actor
                .record(&admin.member, attempt(operation), &changed)
                .await;
        }
        changed
    })
    .await
}

/// Returns the member if it exists and nothing blocks `action`.
fn check<'a>(
    action: MemberAction,
    overview: &Overview,
    member: Option<&'a MemberStatus>,
) -> Result<&'a MemberStatus, AdminError> {
    let member = member.ok_or_else(|| explain(Error::MemberNotFound))?;
    match action.blocker(overview, member) {
        Some(obstacle) => Err(AdminError::conflict(obstacle)),
        None => Ok(member),
    }
}

async fn apply(
    admin: &Admin,
    actor: &Actor,
    action: MemberAction,
    overview: &Overview,
    member: &MemberStatus,
) -> Result<Option<String>, AdminError> {
    let id = member.id;
    let revision = admin.member.auth().store().revision();
    let by = actor.auth_info.clone().at_revision(revision);
    admin
        .member
        .authorize(&by, &[RequiredPermission::RootRole])?;

    let cluster = admin.member.cluster();
    let changed = match action {
        MemberAction::TransferLeadership => {
            return transfer_leadership(admin, actor, id).await.map(|()| None);
        }
        MemberAction::Promote => cluster.member_promote(&by, id).await.map(|_| None),
        MemberAction::Remove => {
            // Transfer leadership first, so that writes do not have to wait for an election.
            if let Some(successor) = find_successor(overview, member) {
                transfer_leadership(admin, actor, successor).await?;
            }
            let removed = cluster.remove(&by, id).await;
            if removed.is_ok() && !member.is_self && admin.member.ca_state().is_initialized() {
                // The members retry this by themselves.
                let _replaced = admin.member.ca().replace_exposed_cluster_key().await;
            }
            removed.map(|removal| removal.loss)
        }
    };
    changed.map_err(explain)
}

/// Asks the leader to transfer leadership to `to`.
async fn transfer_leadership(admin: &Admin, actor: &Actor, to: MemberId) -> Result<(), AdminError> {
    let leader = match admin.member.leader() {
        0 => return Err(explain(Error::NoLeader)),
        leader => MemberId(leader),
    };

    let query = queries::TransferLeadership {
        to: to.0,
        by: actor.name.clone(),
    };
    match admin.queries.query_one(leader, query).await {
        Ok(result) => result.map_err(|code| explain(Error::from_code(code))),
        Err(reason) => Err(AdminError::unavailable(format!(
            "the leader did not confirm the change ({reason}): check which member is the leader, then try again"
        ))),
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
    is_leader.then_some(most_current.id)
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
            "the quorum would be at risk, because a voter is behind, disconnected or connected less than five seconds ago: \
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
        Error::PeerUrlExists | Error::MemberExists | Error::TooManyLearners => {
            return AdminError::conflict(error.to_string());
        }
        Error::MemberBadUrls => return AdminError::unprocessable(error.to_string()),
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
