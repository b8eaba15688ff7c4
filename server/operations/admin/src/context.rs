//! State that all operations share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kvorum_admin_api::Overview;
use kvorum_core::ca::SectionId;
use kvorum_keys::store::KeyStore;
use kvorum_member::{AdminError, MemberHandle};
use kvorum_proto::kvorumpb::SectionKind;
use tokio::time::timeout;

use crate::overview::OverviewReader;
use crate::process::OTHER_FILES;
use crate::process::ProcessInfo;
use crate::queries::ClusterQueries;

/// How long a listing waits for a quorum before it falls back to the last known state.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);

/// Control plane of the local member. Clones share it.
#[derive(Clone)]
pub struct Admin {
    /// The local member.
    pub member: MemberHandle,
    /// Settings, log and backup status of this process.
    pub process: ProcessInfo,
    /// Client for the queries to all members.
    pub queries: ClusterQueries,
    /// The keys of the local member.
    pub store: KeyStore,
    overview: Arc<OverviewReader>,
}

impl Admin {
    /// Creates the control plane. `cluster_name` is displayed unless a cluster setting overrides it. Without
    /// either, the name is derived from the cluster CA, or else from the cluster ID.
    ///
    /// The caller starts the background work.
    #[must_use]
    pub fn new(member: MemberHandle, process: ProcessInfo, cluster_name: Option<String>) -> Self {
        let overview =
            OverviewReader::new(member.clone(), cluster_name, process.health.subscribe());
        Self {
            queries: ClusterQueries::new(member.clone(), process.clone()),
            store: KeyStore::new(member.clone()),
            overview: Arc::new(overview),
            member,
            process,
        }
    }

    /// Returns the state of the cluster as this member sees it, including the health checks that only root may see.
    /// Needs no quorum.
    #[must_use]
    pub fn overview(&self) -> Overview {
        self.overview.overview()
    }

    /// Waits until this member has applied all committed changes. Returns `false` if there is no quorum to confirm that.
    pub(crate) async fn catch_up(&self) -> bool {
        matches!(
            timeout(QUORUM_TIMEOUT, self.member.read_barrier()).await,
            Ok(Ok(()))
        )
    }

    /// Waits until this member has applied all committed changes, so that nothing is started without a quorum or decided
    /// on stale users and certificates.
    pub(crate) async fn require_quorum(&self) -> Result<(), AdminError> {
        let status = self.member.auth().status().await;
        status.map(drop).map_err(|error| {
            let text =
                format!("{error}: nothing was changed; try again when the cluster has a leader");
            AdminError::unavailable(text)
        })
    }

    /// Returns where each application is declared whose section is in effect.
    pub(crate) fn declared_applications(&self) -> BTreeMap<String, String> {
        let declared = self.process.applications.borrow();
        let own = declared
            .iter()
            .map(|application| (application.access.name.clone(), application.source.clone()));
        let mut own = BTreeMap::from_iter(own);

        let ca_state = self.member.ca_state();
        if !ca_state.has_sections() {
            return own;
        }

        let ids = ca_state.section_ids().into_iter();
        let in_effect =
            ids.filter(|id| id.0 == SectionKind::Application && ca_state.section(id).is_some());
        let with_source = |(_, name): SectionId| {
            let source = own.remove(&name).unwrap_or_else(|| OTHER_FILES.to_owned());
            (name, source)
        };
        in_effect.map(with_source).collect()
    }

    /// Rejects a change that the configuration file would undo.
    pub(crate) fn check_not_declared(&self, name: &str, verb: &str) -> Result<(), AdminError> {
        let Some(source) = self.declared_applications().remove(name) else {
            return Ok(());
        };

        let text = format!(
            "{name} is declared in {source}: first {verb} it there on all hosts, and reload the service"
        );
        Err(AdminError::conflict(text))
    }

    /// Returns `true` if roles limit every client of this member's etcd API.
    #[must_use]
    pub fn enforces_roles(&self) -> bool {
        self.member.auth().is_enabled() || self.process.host.client_tls.identifies_all_clients()
    }
}
