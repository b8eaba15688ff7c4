//! The status of the cluster CA, which the commands `ca`, `cert` and `token` share.

use anyhow::{Context as _, Result};
use kvorum_admin_api::{CaResponse, ClusterCaStatus, endpoints};
use kvorum_core::ca::CaError;

use super::admin::AdminClient;
use super::admin::warn_if_stale;

/// Returns the status of the cluster CA, with a warning if it may be stale. Fails if the cluster has no CA.
pub(crate) fn ca_status(client: &AdminClient) -> Result<ClusterCaStatus> {
    let CaResponse { cluster_ca, .. } = client.get(endpoints::GetCa)?;
    let status = cluster_ca.context(CaError::NotInitialized)?;
    warn_if_stale(status.is_stale);
    Ok(status)
}
