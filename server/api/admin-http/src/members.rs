//! Routes that list, change, upgrade and recover the members.

use kvorum_admin::{Actor, Admin, lockout, members, queries, recovery, upgrade};
use kvorum_admin_api::lockout::LockoutReview;
use kvorum_admin_api::members::{AdmitHostRequest, Membership, RemovedMember};
use kvorum_admin_api::queries::ReviewQuery;
use kvorum_admin_api::recovery::RecoveryPlan;
use kvorum_admin_api::upgrade::{FinalizedUpgrade, UpgradePlan};
use kvorum_admin_api::{ChangeMemberRequest, Empty, MemberAction, MemberProcess, MemberReport};
use kvorum_member::AdminError;
use kvorum_types::Timestamp;

use crate::call::Call;

pub(crate) async fn list(Call { console, .. }: Call, _: Empty) -> Result<Membership, AdminError> {
    Ok(members::list(&console.admin).await)
}

/// Returns the version and uptime of each member.
pub(crate) async fn processes(
    Call { console, .. }: Call,
    _: Empty,
) -> Result<Vec<MemberReport<MemberProcess>>, AdminError> {
    let queries = &console.admin.queries;
    Ok(queries.query_all(queries::Process).await)
}

pub(crate) async fn admit(
    admin: Admin,
    actor: Actor,
    request: AdmitHostRequest,
) -> Result<(), AdminError> {
    members::admit(admin, actor, request.name).await
}

pub(crate) async fn promote(
    admin: Admin,
    actor: Actor,
    request: ChangeMemberRequest,
) -> Result<(), AdminError> {
    members::change(admin, actor, MemberAction::Promote, request.member_id)
        .await
        .map(drop)
}

pub(crate) async fn remove(
    admin: Admin,
    actor: Actor,
    request: ChangeMemberRequest,
) -> Result<RemovedMember, AdminError> {
    let warning = members::change(admin, actor, MemberAction::Remove, request.member_id).await?;
    Ok(RemovedMember { warning })
}

pub(crate) async fn lockout_review(
    Call { console, .. }: Call,
    query: ReviewQuery,
) -> Result<LockoutReview, AdminError> {
    let since = Timestamp::from_unix_ms(query.since_unix_ms);
    lockout::review(&console.admin, &query.member, since).await
}

pub(crate) async fn dismiss_lockout(
    admin: Admin,
    actor: Actor,
    _: Empty,
) -> Result<(), AdminError> {
    lockout::dismiss(admin, actor).await
}

pub(crate) async fn transfer_leadership(
    admin: Admin,
    actor: Actor,
    request: ChangeMemberRequest,
) -> Result<(), AdminError> {
    members::change(
        admin,
        actor,
        MemberAction::TransferLeadership,
        request.member_id,
    )
    .await
    .map(drop)
}

pub(crate) async fn upgrade_plan(
    Call { console, .. }: Call,
    _: Empty,
) -> Result<UpgradePlan, AdminError> {
    Ok(upgrade::plan(&console.admin).await)
}

pub(crate) async fn finalize_upgrade(
    admin: Admin,
    actor: Actor,
    _: Empty,
) -> Result<FinalizedUpgrade, AdminError> {
    upgrade::finalize(admin, actor).await
}

pub(crate) async fn recovery_plan(
    Call { console, .. }: Call,
    _: Empty,
) -> Result<RecoveryPlan, AdminError> {
    Ok(recovery::plan(&console.admin).await)
}
