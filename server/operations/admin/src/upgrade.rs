//! Server side of a rolling upgrade: the plan, the restart of its next member, and the finalization.
//!
//! The loop is [`kvorum_admin_api::upgrade::RollingUpgrade`]. It runs in the client, which outlives every restart.

use futures_util::future::join_all;
use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_admin_api::upgrade::{
    BinaryState, FinalizedUpgrade, RestartMemberRequest, UpgradeMember, UpgradePlan,
};
use kvorum_admin_api::{ErrorCode, MemberStatus};
use kvorum_core::MemberId;
use kvorum_member::{AdminError, Error};
use kvorum_proto::AuditOperation;

use crate::audit::{Actor, AuditRecord, run_to_completion};
use crate::context::Admin;
use crate::process::executable::OTHER_BINARY;
use crate::queries;

/// Held from a restart's plan until its member reports that it is restarting. Otherwise, two requests that arrive together
/// would each find the other's member healthy.
static RESTART_LOCK: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// Restarts a member if a fresh plan allows it, and records the attempt.
pub async fn restart(
    admin: Admin,
    actor: Actor,
    request: RestartMemberRequest,
) -> Result<(), AdminError> {
    let id = request.member_id;

    run_to_completion(async move {
        let _exclusive = RESTART_LOCK.lock().await;
        let plan = plan(&admin).await;
        let member = plan.members.iter().find(|member| member.id == id);
        let attempt = AuditRecord {
            operation: if request.same_binary {
                AuditOperation::RestartRequested
            } else {
                AuditOperation::MemberRestartRequested
            },
            detail: match member {
                Some(member) => format!("{}, id {id}", member.name),
                None => format!("id {id}"),
            },
        };

        // Record first: the restart may stop this member, or pause the cluster.
        let allowed = if request.same_binary {
            check_same_binary(&plan, member, request.allow_downtime)
        } else {
            check(&plan, id, request.allow_downtime)
        };
        actor.record(&admin.member, attempt.clone(), &allowed).await;
        allowed?;

        let sent = if request.same_binary {
            admin
                .queries
                .query_one(id, queries::RestartSameBinary)
                .await
        } else {
            admin.queries.query_one(id, queries::Restart).await
        };
        if sent.is_err() {
            actor.record(&admin.member, attempt, &sent).await;
        }
        sent.map_err(AdminError::unavailable)
    })
    .await
}

/// Raises the feature level, and records the attempt.
pub async fn finalize(admin: Admin, actor: Actor) -> Result<FinalizedUpgrade, AdminError> {
    let member = admin.member.clone();
    let describe = move |_: Option<&_>| format!("feature level {}", member.feature_level().level.0);

    let raise = async move |admin: Admin, actor: Actor| match admin
        .member
        .cluster()
        .raise_feature_level(&actor.auth_info)
        .await
    {
        Ok((previous, level)) => Ok(FinalizedUpgrade {
            previous_level: previous.0,
            level: level.0,
        }),
        Err(Error::Unhealthy) => Err(AdminError::conflict(
            "a member is disconnected: start or remove it first",
        )),
        Err(error) => Err(AdminError::unavailable(error.to_string())),
    };
    admin
        .audited_with(actor, AuditOperation::UpgradeFinalized, describe, raise)
        .await
}

/// Allows only the plan's next member, so that concurrent upgrades agree on which member restarts.
fn check(plan: &UpgradePlan, id: MemberId, allow_downtime: bool) -> Result<(), AdminError> {
    let next = plan.next_member().map(|next| next.id);
    match plan.blocker(allow_downtime) {
        Some(blocker) => Err(AdminError::conflict(blocker)),
        None if next == Some(id) => Ok(()),
        None => Err(AdminError::conflict(
            "this member is not the next one in the upgrade plan",
        )),
    }
}

/// Allows any member that the quorum can spare, and that would come back as it is.
fn check_same_binary(
    plan: &UpgradePlan,
    member: Option<&UpgradeMember>,
    allow_downtime: bool,
) -> Result<(), AdminError> {
    let member = member.ok_or_else(|| {
        AdminError::new(
            ErrorCode::NotFound,
            "this member is no longer in the cluster",
        )
    })?;

    let blocker = match member.binary {
        BinaryState::Replaced { .. } | BinaryState::Unusable { .. } => {
            Some(OTHER_BINARY.to_owned())
        }
        BinaryState::Unknown => {
            Some("the member does not respond: restart it on its host".to_owned())
        }
        BinaryState::Current | BinaryState::Restarting => {
            plan.restart_blocker(member, allow_downtime)
        }
    };
    blocker.map_or(Ok(()), |blocker| Err(AdminError::conflict(blocker)))
}

/// Returns the installed binary and the health of each member, in restart order.
pub async fn plan(admin: &Admin) -> UpgradePlan {
    let overview = admin.overview();
    let members = overview
        .members
        .iter()
        .map(|member| describe(admin, member));
    let mut members = join_all(members).await;

    // A member that has just started learns who the leader is while the queries wait.
    for status in admin.overview().members {
        if let Some(member) = members.iter_mut().find(|member| member.id == status.id) {
            member.role = status.role;
        }
    }

    // A restart would destroy the only copy of the data.
    let losses = overview.checks.iter().filter(|check| {
        check.name == CheckName::DataLoss && check.severity == CheckSeverity::Critical
    });
    for loss in losses {
        if let Some(member) = members
            .iter_mut()
            .find(|member| member.name == loss.subject)
        {
            let reason = loss.detail.clone();
            member.binary = BinaryState::Unusable { reason };
        }
    }
    UpgradePlan::new(members)
}

async fn describe(admin: &Admin, member: &MemberStatus) -> UpgradeMember {
    match admin.queries.query_one(member.id, queries::Upgrade).await {
        Ok(report) => UpgradeMember {
            version: Some(report.version),
            is_healthy: report.is_healthy,
            settings_error: report.settings_error,
            ..UpgradeMember::from_status(member, report.binary)
        },
        Err(_) => UpgradeMember::from_status(member, BinaryState::Unknown),
    }
}
