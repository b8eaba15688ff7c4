//! Routes that return the upgrade plan, restart its next member, and finalize the upgrade.

use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use futures_util::future::join_all;
use kvorum_admin_api::upgrade::{BinaryState, RestartMemberRequest, UpgradeMember, UpgradePlan};
use kvorum_admin_api::{Empty, ErrorCode, MemberStatus, parse_hex_id};
use kvorum_core::MemberId;
use kvorum_member::{ConnectionInfo, Error};
use kvorum_proto::AuditOperation;

use super::executable::UpgradeReport;
use crate::audit_record::{AuditRecord, record, run_to_completion};
use crate::error::ApiError;
use crate::login::{Caller, JsonBody};
use crate::members::queries::MemberQuery;
use crate::state::{ConsoleState, ConsoleStateExt};
use crate::web::response::json_response;

pub(crate) async fn plan(State(console): ConsoleStateExt) -> Response {
    json_response(&current_plan(&console).await)
}

/// Restarts a member if a fresh plan allows it, and records the attempt.
pub(crate) async fn restart(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    JsonBody(request): JsonBody<RestartMemberRequest>,
) -> Result<Response, ApiError> {
    let id = parse_hex_id(&request.member_id);
    let id = id.ok_or_else(|| ApiError::invalid("member_id is not hexadecimal"))?;

    run_to_completion(async move {
        let plan = current_plan(&console).await;
        let member = plan
            .members
            .iter()
            .find(|member| parse_hex_id(&member.id) == Some(id));
        let attempt = AuditRecord {
            operation: AuditOperation::MemberRestartRequested,
            detail: match member {
                Some(member) => format!("{}, id {id:x}", member.name),
                None => format!("id {id:x}"),
            },
        };

        // Record first: the restart may stop this member, or pause the cluster.
        let allowed = check(&plan, id, request.allow_downtime);
        record(&console.gate, &caller, &peer, attempt.clone(), &allowed).await?;
        allowed?;

        let sent = console
            .members
            .query_one::<()>(MemberId(id), MemberQuery::Restart)
            .await;
        if sent.is_err() {
            record(&console.gate, &caller, &peer, attempt, &sent).await?;
        }
        sent.map_err(|reason| ApiError::new(ErrorCode::Unavailable, reason))
    })
    .await?;
    Ok(json_response(&Empty {}))
}

/// Raises the feature level, and records the attempt.
pub(crate) async fn finalize(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    JsonBody(Empty {}): JsonBody<Empty>,
) -> Result<Response, ApiError> {
    run_to_completion(async move {
        let by = caller.auth_info();
        let raised = console.member.cluster().raise_feature_level(&by).await;
        let raised = raised.map_err(|error| match error {
            Error::Unhealthy => ApiError::new(
                ErrorCode::Conflict,
                "a member is disconnected: start or remove it first",
            ),
            error => ApiError::new(ErrorCode::Unavailable, error.to_string()),
        });

        let attempt = AuditRecord {
            operation: AuditOperation::UpgradeFinalized,
            detail: format!("feature level {}", console.member.feature_level().level.0),
        };
        record(&console.gate, &caller, &peer, attempt, &raised).await?;
        raised
    })
    .await?;
    Ok(json_response(&Empty {}))
}

/// Allows only the plan's next member, so that concurrent upgrades agree on which member restarts.
fn check(plan: &UpgradePlan, id: u64, allow_downtime: bool) -> Result<(), ApiError> {
    let next = plan.next_member().and_then(|next| parse_hex_id(&next.id));
    match plan.blocker(allow_downtime) {
        Some(blocker) => Err(ApiError::new(ErrorCode::Conflict, blocker)),
        None if next == Some(id) => Ok(()),
        None => Err(ApiError::new(
            ErrorCode::Conflict,
            "this member is not the next one in the upgrade plan",
        )),
    }
}

async fn current_plan(console: &ConsoleState) -> UpgradePlan {
    let overview = console.status.overview();
    let members = overview
        .members
        .iter()
        .map(|member| describe(console, member));
    let mut members = join_all(members).await;

    // A member that has just started learns who the leader is while the queries wait.
    for status in console.status.overview().members {
        if let Some(member) = members.iter_mut().find(|member| member.id == status.id) {
            member.role = status.role;
        }
    }
    UpgradePlan::new(members)
}

async fn describe(console: &ConsoleState, member: &MemberStatus) -> UpgradeMember {
    let id = MemberId(parse_hex_id(&member.id).unwrap_or_default());
    match console
        .members
        .query_one::<UpgradeReport>(id, MemberQuery::Upgrade)
        .await
    {
        Ok(report) => UpgradeMember {
            version: Some(report.version),
            is_healthy: report.is_healthy,
            ..UpgradeMember::from_status(member, report.binary)
        },
        Err(_) => UpgradeMember::from_status(member, BinaryState::Unknown),
    }
}
