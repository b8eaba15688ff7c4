//! Application and recovery requests.

use kvorum_admin_api::Empty;
use kvorum_admin_api::applications::{
    ApplicationCredentials, ApplicationsResponse, CreateApplicationRequest,
    DeleteApplicationRequest, ReissueCredentialsRequest, SetupProgress, UpdateAccessRequest,
};
use kvorum_admin_api::recovery::RecoveryPlan;

use super::{ApiError, get, post};

pub(crate) async fn applications() -> Result<ApplicationsResponse, ApiError> {
    get("/admin/v1/applications").await
}

/// Creates an application's user, role and credentials. The credentials are returned only once.
pub(crate) async fn create_application(
    request: &CreateApplicationRequest,
) -> Result<ApplicationCredentials, ApiError> {
    post("/admin/v1/applications", request).await
}

/// Issues a new certificate or password for an application.
pub(crate) async fn reissue_credentials(
    request: &ReissueCredentialsRequest,
) -> Result<ApplicationCredentials, ApiError> {
    post("/admin/v1/applications/credentials", request).await
}

pub(crate) async fn update_application_access(
    request: &UpdateAccessRequest,
) -> Result<Empty, ApiError> {
    post("/admin/v1/applications/access", request).await
}

pub(crate) async fn delete_application(name: String) -> Result<Empty, ApiError> {
    post(
        "/admin/v1/applications/delete",
        &DeleteApplicationRequest { name },
    )
    .await
}

pub(crate) async fn setup_progress() -> Result<SetupProgress, ApiError> {
    get("/admin/v1/setup/progress").await
}

pub(crate) async fn recovery_plan() -> Result<RecoveryPlan, ApiError> {
    get("/admin/v1/recovery").await
}
