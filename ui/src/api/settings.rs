//! Cluster settings requests.

use kvorum_admin_api::Empty;
use kvorum_admin_api::settings::{ClusterConfig, SettingChanges, UpdateConfigRequest};

use super::{ApiError, get, post};

/// Returns the cluster settings and each member's deviations from them.
pub(crate) async fn cluster_config() -> Result<ClusterConfig, ApiError> {
    get("/admin/v1/config").await
}

/// Changes cluster settings atomically.
pub(crate) async fn update_cluster_config(changes: SettingChanges) -> Result<Empty, ApiError> {
    post("/admin/v1/config", &UpdateConfigRequest { changes }).await
}
