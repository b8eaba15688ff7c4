//! User and role requests.

use kvorum_admin_api::{AccessResponse, Empty, UserChange, UsersResponse};

use super::{ApiError, get, post};

/// Returns all users and roles.
pub(crate) async fn users() -> Result<UsersResponse, ApiError> {
    get("/admin/v1/users").await
}

/// Checks a user's access to a key or prefix. `query` is the URL-encoded query string.
pub(crate) async fn user_access(query: &str) -> Result<AccessResponse, ApiError> {
    get(&format!("/admin/v1/users/access?{query}")).await
}

/// Modifies a user or role, or enables or disables authentication.
pub(crate) async fn change_users(change: &UserChange) -> Result<Empty, ApiError> {
    post("/admin/v1/users/change", change).await
}
