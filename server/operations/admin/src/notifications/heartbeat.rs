//! Background task that sends the cluster's health to a dead man's switch.

use std::time::Duration;

use kvorum_admin_api::health::{CheckName, HealthSummary, is_passing, summarize};
use kvorum_notify::Heartbeat;
use tokio::time::MissedTickBehavior;
use tracing::{info, warn};

use crate::context::Admin;

const QUORUM_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Sends heartbeats until the runtime stops. Members do not coordinate, because duplicates are harmless.
pub async fn send_heartbeats(admin: Admin, heartbeat: Heartbeat) {
    let mut ticks = tokio::time::interval(heartbeat.interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last_error = None;

    loop {
        ticks.tick().await;

        // A member that is cut off would contradict the majority. If there is none, the silence raises the alert.
        let Some(health) = health_with_quorum(&admin).await else {
            ticks.reset_after(QUORUM_RETRY_INTERVAL);
            continue;
        };
        // A drill must not hide that the original is down.
        if admin.member.settings().view().is_restore_drill() {
            continue;
        }

        let cluster = admin.overview().identity.cluster_name;
        let sent = heartbeat.send(&cluster, &health).await;
        let error = sent.err().map(|error| error.to_string());
        match &error {
            _ if error == last_error => {}
            Some(error) => warn!(error, "failed to send health ping"),
            None => info!("health pings resumed"),
        }
        last_error = error;
    }
}

/// Evaluates the health checks. Returns `None` unless this member is part of a quorum.
async fn health_with_quorum(admin: &Admin) -> Option<HealthSummary> {
    admin.member.read_barrier().await.ok()?;
    admin.process.health.refresh().await;

    // The quorum may have been lost during the evaluation.
    let overview = admin.overview();
    is_passing(&overview.checks, CheckName::Quorum, "").then(|| summarize(&overview))
}
