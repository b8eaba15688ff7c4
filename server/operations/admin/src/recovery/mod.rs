//! Recovery plan: compares the survivors of quorum loss and the backups, and prints the commands for each way out.
//!
//! Nothing here needs a quorum or changes the cluster. Start reading at [`plan()`].

mod cluster_view;
mod plan;
mod shell;
mod steps;
#[cfg(test)]
mod tests;

use cluster_view::{ClusterView, Participant};
use kvorum_admin_api::recovery::RecoveryPlan;
use kvorum_settings::BACKUP_TARGET;
use kvorum_trust::MemberCa as _;
use kvorum_types::Timestamp;

use crate::context::Admin;
use crate::health::forced_recovery;
use crate::queries;

/// Returns the recovery plan, based on the members that this member can reach.
pub async fn plan(admin: &Admin) -> RecoveryPlan {
    let reports = admin.queries.query_all(queries::Recovery).await;
    let overview = admin.overview();

    let members = overview.members.into_iter().map(|status| {
        let report = reports.iter().find(|report| report.member_id == status.id);
        Participant {
            report: report.and_then(|report| report.report().cloned()),
            status,
        }
    });
    plan::plan(&ClusterView {
        cluster_id: overview.identity.cluster_id,
        now: Timestamp::from_unsigned_ms(overview.now.unix_ms),
        has_ca: admin.member.ca_state().is_initialized(),
        is_declared: admin.member.ca().is_declared(),
        backup_target: admin.member.settings().get(BACKUP_TARGET),
        remaining_steps: forced_recovery::check(&admin.member).map(|check| check.detail),
        members: members.collect(),
    })
}
