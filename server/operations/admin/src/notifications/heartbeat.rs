//! Sends the cluster's health to a dead man's switch.

use std::time::{Duration, Instant};

use kvorum_admin_api::health::{CheckName, CheckSeverity, HealthSummary, is_passing, summarize};
use kvorum_member::MemberHandle;
use kvorum_member::duty::{self, Duty, Failure, Needs};
use kvorum_notify::Heartbeat;
use kvorum_telemetry::Condition;

use crate::context::Admin;

/// Sends heartbeats. Members do not coordinate, because duplicates are harmless.
pub struct HealthPings {
    admin: Admin,
    heartbeat: Heartbeat,
    /// Start of the last step that had a quorum. The interval counts from there.
    last_start: Option<Instant>,
}

impl HealthPings {
    /// Creates the duty.
    #[must_use]
    pub const fn new(admin: Admin, heartbeat: Heartbeat) -> Self {
        Self {
            admin,
            heartbeat,
            last_start: None,
        }
    }
}

impl Duty for HealthPings {
    const NAME: &'static str = "send health pings";
    const INTERVAL: Duration = Duration::MAX;
    const NEEDS: Needs = Needs::Nothing;
    /// The receiver raises the alert itself.
    const FAILS_AS: Condition = duty::failing(CheckSeverity::Advice);

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        let start = Instant::now();
        self.last_start = None;

        // A member that is cut off would contradict the majority. If there is none, the silence raises the alert.
        let health = health_with_quorum(&self.admin).await;
        let health = health.ok_or(Failure::Postponed)?;
        self.last_start = Some(start);

        // A drill must not hide that the original is down.
        if member.settings().view().is_restore_drill() {
            return Ok(());
        }

        let cluster = self.admin.overview().identity.cluster_name;
        let sent = self.heartbeat.send(&cluster, &health).await;
        sent.map_err(Failure::error)
    }

    fn interval(&self) -> Duration {
        let elapsed = self.last_start.map(|start| start.elapsed());
        self.heartbeat
            .interval
            .saturating_sub(elapsed.unwrap_or_default())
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
