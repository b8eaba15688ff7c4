//! Status of the cluster and its backups. Needs no quorum.

use kvorum_admin_api::health::summarize;
use kvorum_admin_api::{
    BackupReport, HistoryResponse, MemberReport, StatusReport, slowness, space,
};
use kvorum_settings::BACKUP_TARGET;
use kvorum_types::Timestamp;

use crate::context::Admin;
use crate::queries::ClusterQueries;
use crate::{availability, queries};

/// Period whose writes are judged, in seconds.
const LATENCY_SPAN_S: u64 = 60;

/// Evaluates the health checks again, and returns them with the overview, the availability, the verdicts on the space and the
/// latency, and the state of the backups.
pub async fn report(admin: &Admin) -> StatusReport {
    // Concurrently, because each query to an unresponsive member takes the full timeout.
    let (responses, disks, history, availability, ()) = tokio::join!(
        admin.queries.query_all(queries::Backups),
        admin.queries.query_all(queries::Disk),
        recent_history(&admin.queries),
        availability::report(admin),
        admin.process.health.refresh()
    );
    let reports = responses.iter().filter_map(MemberReport::report).flatten();
    let backups = match reports.max_by_key(|report| (!report.is_paused, report.verified_unix_ms)) {
        Some(latest) => Some(latest.clone()),
        None => missing_backups(&admin.queries).await,
    };

    let overview = admin.overview();
    StatusReport {
        health: summarize(&overview),
        backups,
        availability,
        space: Some(space::verdict(&disks, &overview.checks)),
        latency: Some(slowness::diagnose(&history, None).finding),
        overview,
    }
}

async fn recent_history(members: &ClusterQueries) -> HistoryResponse {
    let end_unix_s = Timestamp::now().unsigned_s();
    let query = queries::History {
        end_unix_s,
        span_s: LATENCY_SPAN_S,
        since_unix_s: 0,
    };

    let reports = members.query_all(query).await.into_iter();
    HistoryResponse {
        end_unix_s,
        step_s: 1,
        members: Vec::from_iter(reports.map(|report| report.map(|(_, points)| points))),
        unreachable: Vec::new(),
    }
}

/// Returns a report for backups that are configured but that no reachable member is taking.
async fn missing_backups(members: &ClusterQueries) -> Option<BackupReport> {
    let responses = members.query_all(queries::Settings).await;
    let mut settings = responses.iter().filter_map(MemberReport::report).flatten();
    let target = settings.find_map(|setting| {
        setting
            .value
            .as_ref()
            .filter(|_| setting.name == BACKUP_TARGET)
    })?;

    // This is also the state for a moment after a start or a leader change.
    let problem = "no member is taking backups at the moment; if this lasts, set backup-target on all members, and \
        check the name in backup-member";

    Some(BackupReport {
        target: target.clone(),
        is_paused: true,
        last_error: Some(problem.to_owned()),
        ..BackupReport::default()
    })
}
