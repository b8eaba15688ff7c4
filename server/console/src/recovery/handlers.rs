//! Route of the recovery plan.

use axum::extract::State;
use axum::response::Response;
use kvorum_admin_api::settings::BACKUP_TARGET;

use super::situation::{Participant, Situation};
use crate::members::queries::MemberQuery;
use crate::members::recovery_report::RecoveryReport;
use crate::state::ConsoleStateExt;
use crate::web::response::json_response;

/// Returns the recovery plan, based on the members that this member can reach.
pub(crate) async fn plan(State(console): ConsoleStateExt) -> Response {
    let reports = console
        .members
        .query_all::<RecoveryReport>(MemberQuery::Recovery)
        .await;
    let overview = console.status.overview();

    let members = overview.members.into_iter().map(|status| {
        let report = reports.iter().find(|report| report.member_id == status.id);
        Participant {
            report: report.and_then(|report| report.report().cloned()),
            status,
        }
    });
    let situation = Situation {
        cluster_id: overview.identity.cluster_id,
        now_ms: overview.now.unix_ms,
        has_ca: console.member.ca().state().is_initialized(),
        backup_target: console.member.settings().get(BACKUP_TARGET),
        members: members.collect(),
    };
    json_response(&super::plan::plan(&situation))
}
