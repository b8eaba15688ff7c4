//! Rolling upgrade requests.

use kvorum_admin_api::Empty;
use kvorum_admin_api::upgrade::{FinalizedUpgrade, RestartMemberRequest, UpgradePlan};

use super::{ApiError, get, post};

/// Returns the installed binary and the health of each member, in restart order.
pub(crate) async fn plan() -> Result<UpgradePlan, ApiError> {
    get("/admin/v1/upgrade").await
}

/// Restarts the plan's next member.
pub(crate) async fn restart(request: &RestartMemberRequest) -> Result<Empty, ApiError> {
    post("/admin/v1/upgrade/restart", request).await
}

/// Raises the feature level, after which members cannot be downgraded.
pub(crate) async fn finalize() -> Result<FinalizedUpgrade, ApiError> {
    post("/admin/v1/upgrade/finalize", &Empty {}).await
}
