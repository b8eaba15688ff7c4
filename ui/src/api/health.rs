//! Requests that health checks offer.

use kvorum_admin_api::health::{CheckName, DismissAdviceRequest};
use kvorum_admin_api::settings::{SettingChanges, UpdateConfigRequest};
use kvorum_admin_api::{Empty, endpoints};
use kvorum_settings::QUOTA_BACKEND_BYTES;
use kvorum_ui_logic::api::ApiError;

use super::call;

/// Dismisses or restores the advice of a check, for all users.
pub(crate) async fn dismiss_advice(name: CheckName, is_dismissed: bool) -> Result<Empty, ApiError> {
    let request = DismissAdviceRequest { name, is_dismissed };
    call(endpoints::DismissAdvice, &request).await
}

/// Sets the quota of the cluster to a size such as `4GiB`.
pub(crate) async fn set_quota(size: String) -> Result<Empty, ApiError> {
    let changes = SettingChanges::default().set(QUOTA_BACKEND_BYTES, size);
    call(endpoints::UpdateConfig, &UpdateConfigRequest { changes }).await
}
