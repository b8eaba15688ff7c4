//! Application and recovery requests.

use kvorum_admin_api::applications::DeleteApplicationRequest;
use kvorum_admin_api::{Empty, endpoints};

use super::{ApiError, call};

pub(crate) async fn delete_application(name: String) -> Result<Empty, ApiError> {
    call(
        endpoints::DeleteApplication,
        &DeleteApplicationRequest { name },
    )
    .await
}
