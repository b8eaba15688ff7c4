//! Latest results of the health checks.

use kvorum_console_api::health::{CheckName, HealthCheck};
use tokio::sync::watch;

/// Latest results of the health checks. Clones share them.
#[derive(Clone, Debug)]
pub struct HealthResults {
    cluster: watch::Sender<Vec<HealthCheck>>,
}

impl Default for HealthResults {
    fn default() -> Self {
        let unknown = CheckName::ALL.map(HealthCheck::unknown);
        Self {
            cluster: watch::Sender::new(unknown.to_vec()),
        }
    }
}

impl HealthResults {
    /// Subscribes to the checks of the whole cluster as this member sees them, most urgent first. The list is sent
    /// after every evaluation, whether or not it has changed.
    ///
    /// Before the first evaluation, every check is unknown. Use [`kvorum_console_api::health::is_passing`] to decide
    /// whether a check has resolved.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Vec<HealthCheck>> {
        self.cluster.subscribe()
    }
}
