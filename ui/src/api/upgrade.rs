//! Rolling upgrade requests.

use kvorum_admin_api::upgrade::FinalizedUpgrade;
use kvorum_admin_api::{Empty, endpoints};
use kvorum_ui_logic::api::ApiError;

use super::call;

/// Raises the feature level, after which members cannot be downgraded.
pub(crate) async fn finalize() -> Result<FinalizedUpgrade, ApiError> {
    call(endpoints::FinalizeUpgrade, &Empty {}).await
}
