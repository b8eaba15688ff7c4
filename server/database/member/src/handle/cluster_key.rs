//! A member's access to the key that opens the replicated secrets.
//!
//! A member that has joined votes and serves keys at once, but another member sends it the cluster key only afterward. The
//! requests that need the key wait for it.

use std::sync::Arc;

use kvorum_pki::seal::ClusterKey;
use tokio::time::timeout;

use super::MemberHandle;
use crate::cluster_key::ClusterKeySource;

impl MemberHandle {
    /// Gives the member access to the cluster key. A member has one source, so later calls have no effect.
    pub fn set_key_source(&self, source: Arc<dyn ClusterKeySource>) {
        self.shared.keys.set_source(source);
    }

    /// Returns the source of the cluster key; `None` without a cluster CA.
    #[must_use]
    pub fn key_source(&self) -> Option<Arc<dyn ClusterKeySource>> {
        self.shared.keys.source().cloned()
    }

    /// Returns the cluster key, if the cluster has one and this member has received it.
    #[must_use]
    pub fn cluster_key(&self) -> Option<ClusterKey> {
        self.shared.keys.cluster_key(&self.ca_state())
    }

    /// Returns `true` if the cluster has its own CA, and has not sent the cluster key to this member yet.
    #[must_use]
    pub fn awaits_cluster_key(&self) -> bool {
        let source = self.shared.keys.source();
        source.is_some_and(|source| !source.is_holder(&self.ca_state()))
    }

    /// Waits while [`awaits_cluster_key`](Self::awaits_cluster_key), for at most the timeout of a request. If the key is still
    /// missing then, the request fails where it uses the key.
    pub async fn wait_for_cluster_key(&self) {
        let Some(source) = self.shared.keys.source() else {
            return;
        };

        let mut changes = self.watch_ca_state();
        let received = changes.wait_for(|ca_state| source.is_holder(ca_state));
        let _ = timeout(self.shared.options.request_timeout(), received).await;
    }
}
