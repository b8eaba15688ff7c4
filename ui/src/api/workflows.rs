//! Application and recovery requests.

use kvorum_admin_api::applications::DeleteApplicationRequest;
use kvorum_admin_api::{Empty, endpoints};
use kvorum_ui_logic::api::ApiError;

use super::call;

pub(crate) async fn delete_application(name: String) -> Result<Empty, ApiError> {
    call(
        endpoints::DeleteApplication,
        &DeleteApplicationRequest { name },
    )
    .await
}
