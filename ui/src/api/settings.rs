//! Cluster settings requests.

use kvorum_admin_api::settings::{SettingChanges, UpdateConfigRequest};
use kvorum_admin_api::{Empty, endpoints};
use kvorum_ui_logic::api::ApiError;

use super::call;

/// Changes cluster settings atomically.
pub(crate) async fn update_cluster_config(changes: SettingChanges) -> Result<Empty, ApiError> {
    call(endpoints::UpdateConfig, &UpdateConfigRequest { changes }).await
}
