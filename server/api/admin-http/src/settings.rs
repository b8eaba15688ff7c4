//! Routes of the cluster settings.

use kvorum_admin::{Actor, Admin, settings};
use kvorum_admin_api::Empty;
use kvorum_admin_api::settings::{ClusterConfig, UpdateConfigRequest};
use kvorum_member::AdminError;
use kvorum_settings::VALUE_BYTES_MAX;

use crate::call::Call;

/// Maximum size of a request body, in bytes.
pub(crate) const BODY_BYTES_MAX: usize = 4 * VALUE_BYTES_MAX;

pub(crate) async fn list(
    Call { console, .. }: Call,
    _: Empty,
) -> Result<ClusterConfig, AdminError> {
    Ok(settings::list(&console.admin).await)
}

pub(crate) async fn change(
    admin: Admin,
    actor: Actor,
    request: UpdateConfigRequest,
) -> Result<(), AdminError> {
    settings::update(&admin, &actor, request.changes).await
}
