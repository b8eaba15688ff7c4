//! Latest results of the health checks.

use std::time::Duration;

use kvorum_admin_api::MemberReport;
use kvorum_admin_api::health::{CheckName, HealthCheck};
use tokio::sync::watch;

use crate::process::member_health::MemberHealth;

/// Longest wait for a requested evaluation. An unresponsive member delays it by the query timeout.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(5);

/// Reports of all members.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    /// Number of evaluations that had been requested before the reports were fetched.
    pub(crate) request: u64,
    pub(crate) members: Vec<MemberReport<MemberHealth>>,
}

/// Latest results of the health checks. Clones share them.
#[derive(Clone, Debug)]
pub struct HealthResults {
    pub(crate) cluster: watch::Sender<Vec<HealthCheck>>,
    /// Report for the other members; `None` before the first evaluation.
    pub(crate) local: watch::Sender<Option<MemberHealth>>,
    /// Latest reports of all members.
    pub(crate) reports: watch::Sender<Reports>,
    /// Number of requested evaluations.
    pub(crate) requested: watch::Sender<u64>,
    /// Value of `requested` at the start of the latest completed evaluation.
    pub(crate) completed: watch::Sender<u64>,
}

impl Default for HealthResults {
    fn default() -> Self {
        let unknown = CheckName::ALL.map(HealthCheck::unknown);
        Self {
            cluster: watch::Sender::new(unknown.to_vec()),
            local: watch::Sender::default(),
            reports: watch::Sender::default(),
            requested: watch::Sender::default(),
            completed: watch::Sender::default(),
        }
    }
}

impl HealthResults {
    /// Subscribes to the checks of the whole cluster as this member sees them, most urgent first. The list is sent
    /// after every evaluation, whether or not it has changed.
    ///
    /// Before the first evaluation, every check is unknown. Use [`kvorum_admin_api::health::is_passing`] to decide
    /// whether a check has resolved.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Vec<HealthCheck>> {
        self.cluster.subscribe()
    }

    /// Returns this member's report; `None` before the first evaluation.
    pub(crate) fn local(&self) -> Option<MemberHealth> {
        self.local.borrow().clone()
    }

    /// Returns one field of each member's latest report.
    pub(crate) fn reported<T>(&self, field: impl Fn(&MemberHealth) -> T) -> Vec<T> {
        let reports = self.reports.borrow();
        let members = reports.members.iter();
        members
            .filter_map(MemberReport::report)
            .map(field)
            .collect()
    }

    /// Starts an evaluation ahead of schedule, and waits for it. After a timeout, the previous results remain.
    pub async fn refresh(&self) {
        self.requested.send_modify(|count| *count += 1);
        let request = *self.requested.borrow();

        let mut completed = self.completed.subscribe();
        let evaluated = completed.wait_for(|completed| *completed >= request);
        let _ = tokio::time::timeout(REFRESH_TIMEOUT, evaluated).await;
    }
}
